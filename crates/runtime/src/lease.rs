//! Leader election on a Lease, with client-go's rules.
//!
//! [`judge`] decides what a candidate does, and [`Election::run`] carries it out. A leader that cannot renew within
//! its deadline stops its work before anyone else may start.

mod term;

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use coffer_types::time::{Clock, Timestamp, rfc3339_micro};
use serde_json::{Value as Json, json};
use tokio_util::sync::CancellationToken;

use self::term::Term;
pub use self::term::within_term;
use crate::api::{Api, ApiError, LEASES, ObjectKey};
use crate::metrics::Registry;
use crate::outage::Outages;

/// The Lease of an election, this candidate's identity, and the timing.
#[derive(Debug, Clone)]
pub struct ElectionConfig {
    /// The namespace and name of the Lease.
    pub lease: ObjectKey,
    /// This candidate's `holderIdentity`, which must differ for every process.
    pub identity: String,
    /// How long other candidates wait after they last saw a renewal, before they take the Lease.
    pub lease_duration: Duration,
    /// How long a leader tries to renew before it steps down.
    pub renew_deadline: Duration,
    /// The time between attempts to acquire or renew the Lease.
    pub retry_period: Duration,
}

impl ElectionConfig {
    /// How long one attempt to acquire or renew the Lease may take. As upstream, it is half of the renew deadline,
    /// which leaves time for another.
    fn call_timeout(&self) -> Duration {
        self.renew_deadline / 2
    }

    /// How long after its last renewal a leader may still act. The rest of the Lease's duration allows for
    /// requests that are under way.
    fn term(&self) -> Duration {
        self.lease_duration - self.lease_duration.saturating_sub(self.renew_deadline) / 5
    }

    /// Checks that the three durations fit together, with client-go's rules and messages.
    ///
    /// # Errors
    /// The message of the first rule that is broken.
    pub fn check(&self) -> Result<(), String> {
        if self.lease_duration <= self.renew_deadline {
            return Err("leaseDuration must be greater than renewDeadline".to_owned());
        }
        // The factor leaves time for the jitter of client-go's retries.
        if self.renew_deadline <= self.retry_period.mul_f64(1.2) {
            return Err("renewDeadline must be greater than retryPeriod*JitterFactor".to_owned());
        }
        if self.lease_duration < Duration::from_secs(1) {
            return Err("leaseDuration must be greater than zero".to_owned());
        }
        if self.retry_period.is_zero() {
            return Err("retryPeriod must be greater than zero".to_owned());
        }
        Ok(())
    }
}

/// Upstream's defaults for the lease duration, the renew deadline and the retry period.
pub const DEFAULT_TIMES: (Duration, Duration, Duration) =
    (Duration::from_secs(15), Duration::from_secs(10), Duration::from_secs(2));

/// Why a candidate has stopped taking part in a leader election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ended {
    /// The process was asked to shut down.
    Shutdown,
    /// Leadership was lost; the process should end or run again.
    Lost,
    /// The leader's work ended by itself.
    Finished,
}

/// The state of the Lease when it was last read or written.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct Seen {
    holder: String,
    renewed: String,
    transitions: i64,
    /// The Lease's `leaseDurationSeconds`. Its holder may act for that long, whatever this process's flags say.
    duration: Option<Duration>,
    /// When this state was first seen, on our own clock: others' clocks are not trusted.
    at: Duration,
}

/// What a candidate does next about the Lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    /// There is no Lease, so this candidate creates it.
    Create,
    /// This candidate holds the Lease, and renews it.
    Renew,
    /// The Lease is free, or its holder has not renewed it in time.
    Take,
    /// Another candidate holds the Lease.
    Wait,
}

fn judge(seen: Option<&Seen>, me: &str, lease_duration: Duration, now: Duration) -> Verdict {
    match seen {
        None => Verdict::Create,
        Some(seen) if seen.holder == me => Verdict::Renew,
        Some(seen)
            if seen.holder.is_empty()
                || seen.duration.unwrap_or(lease_duration) <= now.saturating_sub(seen.at) =>
        {
            Verdict::Take
        }
        Some(_) => Verdict::Wait,
    }
}

/// One candidate in a leader election.
pub struct Election {
    config: ElectionConfig,
    api: Api,
    clock: Arc<dyn Clock>,
    seen: Option<Seen>,
    outages: Outages,
    /// Whether the API server accepts this candidate's attempts, for [`Self::readiness`].
    usable: Arc<AtomicBool>,
    leads: Arc<AtomicBool>,
}

impl Election {
    /// Creates a candidate. It sends no request before [`Self::run`].
    pub fn new(config: ElectionConfig, api: Api, clock: Arc<dyn Clock>) -> Self {
        let outages = Outages::new("lease", clock.clone());
        Self { config, api, clock, seen: None, outages, usable: Arc::default(), leads: Arc::default() }
    }

    /// Reports `leader_election_master_status`, and the failures of the election.
    pub fn export(&self, registry: &Registry) {
        self.outages.export(registry);
        let help = "1 while this replica holds the Lease, otherwise 0.";
        let gauge = registry.gauge("leader_election_master_status", help, &["name"]);
        let name = self.config.lease.name.clone();
        let leads = self.leads.clone();
        registry.on_render(move || gauge.set(&[&name], f64::from(leads.load(Ordering::Relaxed))));
    }

    /// Makes the election record its failed requests in `outages`, which logs them. It is for a caller that does not
    /// use [`Self::export`].
    #[must_use]
    pub fn reported(self, outages: Outages) -> Self {
        Self { outages, ..self }
    }

    /// Returns a check for the readiness probe. It passes once the API server has accepted a request for the Lease,
    /// whoever leads. It fails when the server rejects one, or the requests have been failing for a minute.
    pub fn readiness(&self) -> impl Fn() -> bool + Send + Sync + use<> {
        let usable = self.usable.clone();
        let outages = self.outages.clone();
        let lease = self.config.lease.to_string();
        move || usable.load(Ordering::Relaxed) && !outages.lasts(&lease)
    }

    /// Waits to become the leader, then runs `work` until it ends, leadership is lost, or `shutdown`.
    ///
    /// The token that `work` gets is cancelled in the last two cases, and it is waited for. After `shutdown`, the
    /// Lease is renewed until `work` has ended. After a loss, `work` is dropped before the Lease can expire.
    /// Tasks that it spawns need [`within_term`].
    pub async fn run<F, Fut>(mut self, shutdown: CancellationToken, work: F) -> Ended
    where
        F: FnOnce(CancellationToken) -> Fut,
        Fut: Future<Output = ()>,
    {
        let Some(acquired) = shutdown.run_until_cancelled(self.acquire()).await else {
            return Ended::Shutdown;
        };
        tracing::info!(lease = %self.config.lease, identity = self.config.identity, "leading");
        self.leads.store(true, Ordering::Relaxed);

        let stop = shutdown.child_token();
        // The term is the time until which this leader may act. Each renewal extends it, and `work` is not polled after
        // it.
        let term = Term::new(self.clock.clone(), acquired.saturating_add(self.config.term()));
        let mut work = std::pin::pin!(term.clone().bind(async { work(stop.clone()).await }));
        // `renew` returns only once leadership is lost, with the time of the last renewal. `None` means that `work`
        // ended.
        let lost_since = tokio::select! {
            biased;
            renewed = self.renew(acquired, &term) => Some(renewed),
            () = &mut work => None,
        };

        let ended = match lost_since {
            _ if shutdown.is_cancelled() => Ended::Shutdown,
            Some(_) => Ended::Lost,
            None => Ended::Finished,
        };
        stop.cancel();
        self.leads.store(false, Ordering::Relaxed);

        let Some(renewed) = lost_since else {
            self.release().await;
            return ended;
        };

        tracing::error!(lease = %self.config.lease, "the lease could not be renewed: stepping down");
        // The cancelled work gets the rest of the term to end.
        let left = renewed.saturating_add(self.config.term()).saturating_sub(self.clock.monotonic());
        tokio::select! {
            biased;
            () = work => {}
            () = self.clock.sleep(left) => tracing::warn!("abandoning unfinished work before the Lease expires"),
        }
        ended
    }

    /// Retries until the Lease is acquired. Returns the time at which the successful attempt began, since no other
    /// candidate can have seen its write earlier.
    async fn acquire(&mut self) -> Duration {
        loop {
            let began = self.clock.monotonic();
            if self.attempt(self.config.call_timeout()).await {
                return began;
            }
            self.clock.sleep(self.config.retry_period).await;
        }
    }

    /// Renews the Lease until the deadline is missed. Returns when the last successful attempt began.
    async fn renew(&mut self, mut renewed: Duration, term: &Term) -> Duration {
        let mut began = renewed;
        loop {
            let deadline = renewed.saturating_add(self.config.renew_deadline);
            // Attempts begin one period apart, so that a slow one does not use up the time for the next.
            let next = began.saturating_add(self.config.retry_period).min(deadline);
            self.clock.sleep(next.saturating_sub(self.clock.monotonic())).await;
            began = self.clock.monotonic();
            if deadline <= began {
                return renewed;
            }
            if self.attempt((deadline - began).min(self.config.call_timeout())).await
                && term.extend(began.saturating_add(self.config.term()))
            {
                renewed = began;
            }
        }
    }

    /// Tries once to acquire or renew the Lease, and returns whether this candidate holds it. The result also updates
    /// the readiness check and the record of outages.
    async fn attempt(&mut self, timeout: Duration) -> bool {
        let clock = self.clock.clone();
        let result = tokio::select! {
            result = self.try_acquire() => result,
            () = clock.sleep(timeout) => Err(ApiError::unreachable("the request timed out")),
        };

        match result.as_ref().map_err(|error| error.code) {
            Ok(_) | Err(409) => self.usable.store(true, Ordering::Relaxed),
            Err(400..=407 | 422) => self.usable.store(false, Ordering::Relaxed),
            Err(_) => {}
        }

        let lease = self.config.lease.to_string();
        match &result {
            // A conflict only means that another candidate was faster.
            Err(error) if error.code != 409 => self.outages.failed(&lease, error),
            _ => self.outages.succeeded(&lease),
        }
        result.unwrap_or(false)
    }

    async fn try_acquire(&mut self) -> Result<bool, ApiError> {
        let lease: Option<Json> = self.api.get(&LEASES, &self.config.lease).await?;
        self.observe(lease.as_ref());
        let now = self.clock.now();
        let config = &self.config;
        let verdict =
            judge(self.seen.as_ref(), &config.identity, config.lease_duration, self.clock.monotonic());

        let written: Json = match (verdict, lease) {
            (Verdict::Wait, _) => return Ok(false),
            (Verdict::Create, _) | (_, None) => {
                let body = json!({
                    "apiVersion": "coordination.k8s.io/v1",
                    "kind": "Lease",
                    "metadata": {"name": config.lease.name, "namespace": config.lease.namespace},
                    "spec": self.spec(now, Some(now), 0),
                });
                self.api.create(&LEASES, &config.lease, "", &body, "").await?
            }
            (Verdict::Renew | Verdict::Take, Some(mut lease)) => {
                let before = self.seen.as_ref().map_or(0, |seen| seen.transitions);
                let (acquired, transitions) = match verdict {
                    Verdict::Take => (Some(now), before + 1),
                    _ => (None, before),
                };
                let spec = self.spec(now, acquired, transitions);
                if let (Some(target), Some(new)) = (lease["spec"].as_object_mut(), spec.as_object()) {
                    target.extend(new.clone());
                } else {
                    lease["spec"] = spec;
                }
                self.api.update(&LEASES, &config.lease, &lease, "").await?
            }
        };

        self.observe(Some(&written));
        Ok(true)
    }

    /// Records the Lease's state, if its holder or its renewal time has changed.
    fn observe(&mut self, lease: Option<&Json>) {
        let Some(lease) = lease else {
            self.seen = None;
            return;
        };
        let text = |field: &str| lease["spec"][field].as_str().unwrap_or_default().to_owned();
        let new = Seen {
            holder: text("holderIdentity"),
            renewed: text("renewTime"),
            transitions: lease["spec"]["leaseTransitions"].as_i64().unwrap_or_default(),
            duration: lease["spec"]["leaseDurationSeconds"].as_u64().map(Duration::from_secs),
            at: self.clock.monotonic(),
        };
        let same =
            self.seen.as_ref().is_some_and(|seen| seen.holder == new.holder && seen.renewed == new.renewed);
        if !same {
            self.seen = Some(new);
        }
    }

    fn spec(&self, now: Timestamp, acquired: Option<Timestamp>, transitions: i64) -> Json {
        let mut spec = json!({
            "holderIdentity": self.config.identity,
            "leaseDurationSeconds": self.config.lease_duration.as_millis().div_ceil(1000),
            "renewTime": rfc3339_micro(now),
            "leaseTransitions": transitions,
        });
        if let Some(acquired) = acquired {
            spec["acquireTime"] = rfc3339_micro(acquired).into();
        }
        spec
    }

    /// Gives the Lease up, so that the next leader need not wait.
    async fn release(&mut self) {
        let now = rfc3339_micro(self.clock.now());
        let body = json!({"spec": {
            "holderIdentity": "", "leaseDurationSeconds": 1, "renewTime": now, "acquireTime": now,
        }});

        let write = || async {
            // Another candidate may have taken the Lease meanwhile.
            let lease: Option<Json> = self.api.get(&LEASES, &self.config.lease).await?;
            let Some(lease) = lease else { return Ok(()) };
            if lease["spec"]["holderIdentity"] != self.config.identity.as_str() {
                return Ok(());
            }
            let mut body = body.clone();
            body["metadata"]["resourceVersion"] = lease["metadata"]["resourceVersion"].clone();
            self.api.merge_patch::<Json>(&LEASES, &self.config.lease, "", &body, "").await.map(|_| ())
        };
        let write = async {
            match write().await {
                // A renewal was still under way when the work ended.
                Err(error) if error.is_conflict() => write().await,
                result => result,
            }
        };

        tokio::select! {
            result = write => if let Err(error) = result {
                tracing::debug!(code = error.code, "the lease could not be released");
            },
            () = self.clock.sleep(self.config.retry_period) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_must_fit_together() {
        let config = |lease, renew, retry| ElectionConfig {
            lease: ObjectKey::new("ns", "l"),
            identity: "me".to_owned(),
            lease_duration: Duration::from_secs(lease),
            renew_deadline: Duration::from_secs(renew),
            retry_period: Duration::from_secs(retry),
        };
        let cases = [
            ((15, 10, 2), Ok(())),
            ((10, 10, 2), Err("leaseDuration must be greater than renewDeadline")),
            ((15, 10, 9), Err("renewDeadline must be greater than retryPeriod*JitterFactor")),
            ((15, 10, 8), Ok(())),
            ((15, 10, 0), Err("retryPeriod must be greater than zero")),
            ((1, 0, 0), Err("renewDeadline must be greater than retryPeriod*JitterFactor")),
        ];
        for ((lease, renew, retry), expected) in cases {
            let found = config(lease, renew, retry).check();
            assert_eq!(found.as_ref().copied().map_err(String::as_str), expected, "{lease} {renew} {retry}");
        }
    }

    #[test]
    fn who_may_lead() {
        let seen = |holder: &str, at| Some(Seen { holder: holder.to_owned(), at, ..Seen::default() });
        let seconds = Duration::from_secs;
        let lasting = |duration| {
            seen("other", seconds(0)).map(|seen| Seen { duration: Some(seconds(duration)), ..seen })
        };
        let cases = [
            ("longer than ours", lasting(137), 136, Verdict::Wait),
            ("longer than ours, expired", lasting(137), 137, Verdict::Take),
            ("shorter than ours, expired", lasting(5), 5, Verdict::Take),
            ("no lease", None, 0, Verdict::Create),
            ("ours", seen("me", seconds(0)), 5, Verdict::Renew),
            ("ours, even when it is old", seen("me", seconds(0)), 500, Verdict::Renew),
            ("given up", seen("", seconds(0)), 1, Verdict::Take),
            ("another's", seen("other", seconds(0)), 14, Verdict::Wait),
            ("another's, silent", seen("other", seconds(0)), 15, Verdict::Take),
        ];
        for (name, seen, now, expected) in cases {
            assert_eq!(judge(seen.as_ref(), "me", seconds(15), seconds(now)), expected, "{name}");
        }
    }
}
