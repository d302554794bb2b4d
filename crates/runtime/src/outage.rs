//! What keeps failing: since when, and why.
//!
//! Code that retries reports each attempt to [`Outages`]. An outage begins with the first failure after a success, and
//! only a success ends it. The log, the metric and readiness all follow from that one record.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use coffer_types::time::{Clock, Timestamp};
use parking_lot::Mutex;

use crate::api::ApiError;
use crate::metrics::{Family, Registry};

/// How long an activity has to keep failing before the process reports that it is not ready. A restart of the API
/// server takes less.
pub const LASTING: Duration = Duration::from_secs(60);
/// An outage logs this many different errors per [`LOG_PERIOD`], because some errors have a new ID each time.
const LOGGED_ERRORS: usize = 3;
const LOG_PERIOD: Duration = Duration::from_secs(600);

/// The kind of a failure, as a metric's label.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// No usable response has arrived.
    Unreachable,
    /// One side has rejected the other's certificate.
    Certificate,
    /// HTTP 401.
    Unauthorized,
    /// HTTP 403.
    Forbidden,
    /// HTTP 429.
    Throttled,
    /// The API server cannot call an admission or conversion webhook.
    Webhook,
    /// Any other HTTP 5xx.
    ServerError,
    /// Any other failure, which only the error's message describes.
    Other,
}

impl Cause {
    /// The cause of a failed request to the API server.
    pub fn of(error: &ApiError) -> Self {
        // rustls and kube-apiserver report these two causes only in their messages.
        match error.code {
            0 if error.message.to_lowercase().contains("certificate") => Self::Certificate,
            500.. if error.message.contains(" webhook ") => Self::Webhook,
            0 => Self::Unreachable,
            401 => Self::Unauthorized,
            403 => Self::Forbidden,
            429 => Self::Throttled,
            500.. => Self::ServerError,
            _ => Self::Other,
        }
    }

    fn label(self) -> &'static str {
        match self {
            Self::Unreachable => "unreachable",
            Self::Certificate => "certificate",
            Self::Unauthorized => "unauthorized",
            Self::Forbidden => "forbidden",
            Self::Throttled => "throttled",
            Self::Webhook => "webhook",
            Self::ServerError => "server-error",
            Self::Other => "other",
        }
    }
}

/// Records what keeps failing, since when and why, for logs, metrics and readiness. It covers one activity, such as
/// `watch`, with an outage for each failing subject, such as `secrets`. Clones share the record.
#[derive(Clone)]
pub struct Outages(Arc<Shared>);

struct Shared {
    activity: &'static str,
    clock: Arc<dyn Clock>,
    ongoing: Mutex<Ongoing>,
    gauge: OnceLock<Arc<Family>>,
}

impl Outages {
    /// Creates an empty record of the failures of `activity`. Each subject, such as one watched resource, logs its
    /// failures separately.
    pub fn new(activity: &'static str, clock: Arc<dyn Clock>) -> Self {
        Self(Arc::new(Shared { activity, clock, ongoing: Mutex::default(), gauge: OnceLock::new() }))
    }

    /// Creates an empty record of failures for subjects, such as watched resources, that use one server. Among subjects
    /// with the same error, only the first logs the start of the outage, and only the last its end.
    pub fn grouped(activity: &'static str, clock: Arc<dyn Clock>) -> Self {
        let outages = Self::new(activity, clock);
        outages.0.ongoing.lock().is_grouped = true;
        outages
    }

    /// Registers `coffer_failing_since_timestamp_seconds`, which has a series for each subject that keeps failing.
    pub fn export(&self, registry: &Registry) {
        let help = "The first failure of an activity that has not succeeded since, with its last cause.";
        let labels = &["activity", "subject", "cause"];
        self.0.gauge.get_or_init(|| registry.gauge("coffer_failing_since_timestamp_seconds", help, labels));
    }

    /// Registers the metric that shows what keeps failing, and returns `self` for chaining.
    #[must_use]
    pub fn exported(self, registry: &Registry) -> Self {
        self.export(registry);
        self
    }

    /// Records the result of a request to the API server about `subject`. A failure begins or continues its outage, and
    /// a success ends it.
    pub fn record<T>(&self, subject: &str, result: &Result<T, ApiError>) {
        match result {
            Ok(_) => self.succeeded(subject),
            Err(error) => self.failed(subject, error),
        }
    }

    /// Records a failed request to the API server, and logs it unless the error was logged recently.
    pub fn failed(&self, subject: &str, error: &ApiError) {
        self.failed_with(subject, Cause::of(error), &error.message);
    }

    /// Records a failure of any kind for `subject`, and logs it unless the error was logged recently.
    pub fn failed_with(&self, subject: &str, cause: Cause, error: &str) {
        if self.record_failure(subject, cause, error) {
            tracing::warn!(activity = self.0.activity, subject, error, "failing; retrying");
        }
    }

    /// Records a failure for a caller that has its own log message. Returns whether to log it.
    #[must_use]
    pub fn record_failure(&self, subject: &str, cause: Cause, error: &str) -> bool {
        let Shared { activity, clock, gauge, .. } = &*self.0;
        let mut ongoing = self.0.ongoing.lock();
        let earlier = ongoing.by_subject.get(subject).map(|outage| outage.cause);
        let is_news = ongoing.fail(subject, cause, error, &**clock);

        if let Some(gauge) = gauge.get() {
            let since = ongoing.by_subject[subject].since;
            gauge.set(&[activity, subject, cause.label()], since.as_second() as f64);
            if let Some(earlier) = earlier.filter(|earlier| *earlier != cause) {
                gauge.remove_starting_with(&[activity, subject, earlier.label()]);
            }
        }
        if !is_news {
            tracing::debug!(activity, subject, error, "still failing");
        }
        is_news
    }

    /// Records a success for `subject`. If it was failing, this ends the outage and logs the recovery.
    pub fn succeeded(&self, subject: &str) {
        if let Some(began) = self.end(subject) {
            let seconds = self.0.clock.monotonic().saturating_sub(began).as_secs();
            // The end has the level of the start, so that no log shows only one of them.
            tracing::warn!(activity = self.0.activity, subject, seconds, "recovered");
        }
    }

    /// Drops the outage of a subject that is no longer tried.
    pub fn forget(&self, subject: &str) {
        self.end(subject);
    }

    /// Drops the outages of the subjects that `is_gone` accepts.
    pub fn forget_if(&self, is_gone: impl Fn(&str) -> bool) {
        let gone = Vec::from_iter(self.0.ongoing.lock().by_subject.keys().filter(|it| is_gone(it)).cloned());
        gone.iter().for_each(|subject| self.forget(subject));
    }

    /// Whether `subject` has been failing for at least [`LASTING`], which is long enough to fail a readiness check.
    pub fn lasts(&self, subject: &str) -> bool {
        let began = self.0.ongoing.lock().by_subject.get(subject).map(|outage| outage.began);
        began.is_some_and(|began| began + LASTING <= self.0.clock.monotonic())
    }

    fn end(&self, subject: &str) -> Option<Duration> {
        let mut ongoing = self.0.ongoing.lock();
        self.0.remove_series(subject);
        ongoing.end(subject)
    }
}

impl Shared {
    fn remove_series(&self, subject: &str) {
        if let Some(gauge) = self.gauge.get() {
            gauge.remove_starting_with(&[self.activity, subject]);
        }
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.ongoing.lock().by_subject.keys().for_each(|subject| self.remove_series(subject));
    }
}

#[derive(Default)]
struct Ongoing {
    is_grouped: bool,
    by_subject: BTreeMap<String, Outage>,
}

struct Outage {
    since: Timestamp,
    /// The start of the outage on the monotonic clock.
    began: Duration,
    cause: Cause,
    /// The last errors that were logged for this outage, with their times, so that a repeated one is not logged again.
    logged: VecDeque<(Duration, String)>,
}

impl Ongoing {
    /// Records a failure, and returns whether its error should be logged.
    fn fail(&mut self, subject: &str, cause: Cause, error: &str, clock: &dyn Clock) -> bool {
        let now = clock.monotonic();
        let is_shared = self.group_has(error);
        let begin = || Outage { since: clock.now(), began: now, cause, logged: VecDeque::new() };
        let outage = self.by_subject.entry(subject.to_owned()).or_insert_with(begin);
        outage.cause = cause;

        let is_full = outage.logged.len() == LOGGED_ERRORS;
        if outage.has_logged(error) || (is_full && now < outage.logged[0].0 + LOG_PERIOD) {
            return false;
        }
        if is_full {
            outage.logged.pop_front();
        }
        outage.logged.push_back((now, error.to_owned()));
        !is_shared
    }

    /// Ends an outage. Returns when it began, if its end should be logged.
    fn end(&mut self, subject: &str) -> Option<Duration> {
        let outage = self.by_subject.remove(subject)?;
        let continues_in_group = outage.logged.iter().all(|(_, error)| self.group_has(error));
        (!continues_in_group).then_some(outage.began)
    }

    fn group_has(&self, error: &str) -> bool {
        self.is_grouped && self.by_subject.values().any(|outage| outage.has_logged(error))
    }
}

impl Outage {
    fn has_logged(&self, error: &str) -> bool {
        self.logged.iter().any(|(_, logged)| logged == error)
    }
}

#[cfg(test)]
mod tests {
    use coffer_sim::clock::SimClock;

    use super::*;

    #[test]
    fn an_outage_keeps_its_first_time_and_its_last_cause_until_a_success() {
        let clock = SimClock::new(Timestamp::from_second(1000).unwrap());
        let registry = Registry::default();
        let outages = Outages::new("watch", Arc::new(clock.clone()));
        outages.export(&registry);

        outages.failed("secrets", &ApiError::unreachable("refused"));
        clock.advance(LASTING - Duration::from_secs(1));
        outages.failed("secrets", &ApiError { code: 429, ..ApiError::unreachable("busy") });
        assert!(!outages.lasts("secrets"));
        clock.advance(Duration::from_secs(1));
        assert!(outages.lasts("secrets") && !outages.lasts("pods"));
        let series = r#"coffer_failing_since_timestamp_seconds{activity="watch",subject="secrets",cause="throttled"} 1000"#;
        assert_eq!(Vec::from_iter(registry.render().lines().skip(2)), [series]);

        clock.advance(LOG_PERIOD);
        assert!(outages.lasts("secrets"), "silence is no success");
        outages.succeeded("secrets");
        assert!(!outages.lasts("secrets"));
        assert_eq!(registry.render(), "");

        outages.failed("secrets", &ApiError::unreachable("refused"));
        drop(outages);
        assert_eq!(registry.render(), "");
    }

    #[test]
    fn an_error_is_logged_once_and_changing_errors_are_limited() {
        let clock = SimClock::default();
        let outages = Outages::new("sync", Arc::new(clock.clone()));
        let logs = |error| outages.record_failure("a", Cause::Other, error);
        assert_eq!(["1", "1", "2", "1", "3", "4"].map(logs), [true, false, true, false, true, false]);
        assert!(outages.record_failure("b", Cause::Other, "1"));
        clock.advance(LOG_PERIOD);
        assert_eq!(["3", "4"].map(logs), [false, true]);
        assert_eq!([outages.end("a"), outages.end("a")], [Some(Duration::ZERO), None]);
        assert!(logs("4"));
    }

    #[test]
    fn a_group_logs_one_start_and_one_end_for_each_error() {
        let outages = Outages::grouped("watch", Arc::new(SimClock::default()));
        let failures = [("pods", "refused"), ("secrets", "refused"), ("nodes", "denied")];
        let starts = failures.map(|(subject, error)| outages.record_failure(subject, Cause::Other, error));
        assert_eq!(starts, [true, false, true]);
        assert_eq!(failures.map(|(subject, _)| outages.end(subject).is_some()), [false, true, true]);
    }
}
