//! The login check: a changed credential is delivered only after its server has accepted it.
//!
//! Each attempt with the new credential is followed by one with the present one. If the server rejects the present
//! one, the change is a cut-over. If it accepts it, that resets the count of failures by which it locks the
//! account.

use std::time::Duration;

use coffer_model::annotations::login::Checked;
use coffer_model::hash;
use coffer_providers::login::Outcome;
use coffer_resolver::spec::{ExternalSecret, Spec};
use coffer_runtime::events::Severity;

use super::controller::Controller;
use super::end::{End, failed};
use super::machine::Ending;
use crate::context::lockouts::QUIET_TIME;
use crate::credential::ledger;
use crate::credential::observe::login::{Accepted, Change, LoginContext, Pause, Probe};
use crate::generated::writer;

/// The pause after the first failed login check. It triples with each further failure.
const FIRST_PAUSE: Duration = Duration::from_secs(5);
/// The longest pause between two login checks while the server is unreachable.
pub(super) const MAX_OUTAGE_PAUSE: Duration = Duration::from_secs(60);
/// The longest pause between two login checks while the server rejects the login.
pub(super) const MAX_PAUSE: Duration = QUIET_TIME;

impl Controller {
    pub(super) fn login_context<'a>(&'a self, object: &'a ExternalSecret) -> LoginContext<'a> {
        LoginContext::new(&self.shared, object)
    }

    /// The context for the login checks before a delivery. It records the warnings of generators as events.
    fn delivery_context<'a>(&'a self, object: &'a ExternalSecret) -> LoginContext<'a> {
        let recorder = self.shared.recorder.clone();
        let owner = object.reference();
        let report =
            move |warning: &str| recorder.record(&owner, Severity::Warning, "GeneratorWarning", warning);

        let mut context = self.login_context(object);
        context.provider = context.provider.with_warning_observer(report);
        context
    }

    /// Logs in with each new credential in `changes`, and then applies their `deliveryDelay`. An error ends the refresh
    /// before anything is written.
    ///
    /// Returns the result to record on the target. That is `None` if no login was made, or if a credential that a
    /// rotation will revoke has no check.
    pub(super) async fn check_logins(
        &self,
        (object, spec): (&ExternalSecret, &Spec),
        changes: Vec<Change>,
    ) -> Result<Option<Checked>, End> {
        // `annotated_logins` counts the logins that the annotation `coffer.dev/check-login` describes, and
        // `untried_revocable` the credentials that Coffer will revoke but whose generator has no check.
        let mut checked = None;
        let mut untried_revocable = 0;
        let mut annotated_logins = 0;
        let delay = delay_of(object, spec, &changes);
        let mut has_working_values = true;

        for Change { new, present, is_revocable, is_repair, .. } in changes {
            let context = self.delivery_context(object);
            let is_annotated = matches!(new, Ok(Probe::Annotated(_)));
            annotated_logins += usize::from(is_annotated);

            // Try the new credential. The outcome is `None` if its generator has no login check.
            let outcome = match &new {
                Ok(probe) => probe.run(&context).await,
                Err(why) => Some(Outcome::Unreachable(why.clone())),
            };
            // The target's present credential is tried too. If the server rejects it, the change is a cut-over.
            let present_outcome = match (&outcome, &present) {
                (Some(Outcome::Accepted | Outcome::Rejected(_)), Some(probe)) => probe.run(&context).await,
                _ => None,
            };
            has_working_values &= outcome.is_none() || present_outcome == Some(Outcome::Accepted);

            match outcome {
                None => untried_revocable += usize::from(is_revocable),
                Some(Outcome::Accepted) if matches!(present_outcome, Some(Outcome::Rejected(_))) => {
                    checked = Some(Checked::CutOver);
                }
                Some(Outcome::Accepted) => checked = checked.or(Some(Checked::Accepted)),
                Some(Outcome::Rejected(why)) => {
                    // Pause the refreshes. The pause is capped by the refresh interval, and by the time for which the
                    // account is left alone to avoid a lockout. If the present login of the annotation still works, it
                    // is tried during the pause, which ends once the server rejects it.
                    let longest_pause =
                        writer::interval(spec).map_or(MAX_PAUSE, |it| it.clamp(MAX_OUTAGE_PAUSE, MAX_PAUSE));
                    let lockout_wait = new.ok().and_then(|probe| probe.rest(&context));
                    let longest_pause =
                        longest_pause.min(lockout_wait.unwrap_or(longest_pause).max(FIRST_PAUSE));
                    let watched_login =
                        present.filter(|_| is_annotated && present_outcome == Some(Outcome::Accepted));
                    self.pause(object, longest_pause, watched_login);
                    return Err(undelivered(format!("the server has rejected the new values: {why}")));
                }
                // A deleted target is written again without the login, because the server may need it to start.
                Some(Outcome::Unreachable(why)) if is_repair => {
                    let text = format!("the deleted target is written again without a login: {why}");
                    self.event(object, Severity::Warning, "LoginSkipped", text);
                    return Ok(None);
                }
                Some(Outcome::Unreachable(why)) => {
                    self.pause(object, MAX_OUTAGE_PAUSE, None);
                    return Err(undelivered(format!("the new values could not be tried: {why}")));
                }
            }
        }

        // Hold the delivery until the delay has passed. A delay would be an outage in a cut-over, where the present
        // credential no longer works, and after a deletion of the Secret, without which no pod starts.
        let is_deleted =
            writer::has_synced(object) && self.shared.caches.secrets.get(&object.target()).is_none();
        if let Some(delay) = delay.filter(|_| checked != Some(Checked::CutOver) && !is_deleted)
            && self.pause_for(object, &delay)
        {
            let text =
                format!("the new credential waits for its deliveryDelay of {} s", delay.length.as_secs());
            return Err(End::from(Ending::Delayed { has_working_values }).with_message(text));
        }

        // Report success only if every revocable credential was tried. The check that the annotation describes stands
        // in for that of one generator.
        let covers_all_revocable = untried_revocable <= annotated_logins;
        Ok(checked.filter(|it| *it == Checked::CutOver || covers_all_revocable))
    }

    /// Pauses the refresh until `delay` has passed since these credentials first logged in. Returns whether that
    /// time is still ahead.
    fn pause_for(&self, object: &ExternalSecret, delay: &Delay) -> bool {
        let version = self.pause_version(object);
        let now = self.shared.clock.monotonic();
        self.with_memory(object, |memory| {
            memory.accepted.take_if(|it| it.digest != delay.digest);
            let since =
                memory.accepted.get_or_insert(Box::new(Accepted { digest: delay.digest, since: now })).since;
            let until = since + delay.length;
            memory.pause =
                Some(Box::new(Pause { version, since, length: FIRST_PAUSE, until, watched: None }));
            now < until
        })
    }

    /// The generation and metadata hash of `object`, and whether its target exists. Refreshes wait after a failed or
    /// delayed login check only while both stay the same.
    fn pause_version(&self, object: &ExternalSecret) -> (String, bool) {
        (object.synced_version(None), self.shared.caches.secrets.get(&object.target()).is_some())
    }

    /// Makes refreshes wait after a failed login check, longer after each failure and up to `longest`. `watched` is the
    /// present credential. The wait ends early once the server rejects it.
    pub(super) fn pause(&self, object: &ExternalSecret, longest: Duration, watched: Option<Probe>) {
        let version = self.pause_version(object);
        let now = self.shared.clock.monotonic();
        self.with_memory(object, |memory| {
            let earlier = memory.pause.take().filter(|it| it.version == version);
            let (since, length) =
                earlier.map_or((now, FIRST_PAUSE), |it| (it.since, longest.min(it.length * 3)));
            memory.pause = Some(Box::new(Pause { version, since, length, until: now + length, watched }));
        });
    }

    /// Returns `None` if the refresh may run. During the pause after a failed or delayed login check, it returns the
    /// time until the next reconcile, which can come before that pause ends.
    pub(super) async fn paused(&self, object: &ExternalSecret) -> Option<Duration> {
        let pause = self.with_memory(object, |memory| memory.pause.clone())?;
        if pause.version != self.pause_version(object) || pause.until <= self.shared.clock.monotonic() {
            return None;
        }

        if let Some(probe) = &pause.watched
            && let Some(Outcome::Rejected(_)) = probe.run(&self.login_context(object)).await
        {
            probe.end_rest(&self.login_context(object));
            self.with_memory(object, |memory| memory.pause = None);
            return None;
        }
        Some(pause.next_look(self.shared.clock.monotonic()))
    }
}

/// The `deliveryDelay` for which new credentials wait after their first successful login.
struct Delay {
    /// A digest of the credentials that wait.
    digest: u64,
    length: Duration,
}

/// The longest `deliveryDelay` of the `changes`. There is none if a present credential has leaked, because it would
/// delay the revocation.
fn delay_of(object: &ExternalSecret, spec: &Spec, changes: &[Change]) -> Option<Delay> {
    let mut present_states = changes.iter().flat_map(|change| &change.present_state);
    if present_states.any(|state| ledger::leaked(object).any(|leaked| leaked == state)) {
        return None;
    }

    let mut delayed = Vec::new();
    for change in changes {
        if let Ok(Probe::Generated(resolved, values)) = &change.new {
            // By default, the credential that this one replaces has only a third of its lifetime left.
            let limit = change.lifetime.map_or(Duration::MAX, |it| it / 4);
            let length = resolved.properties().delivery_delay.min(limit);
            if !length.is_zero() {
                delayed.push((length, hash::data_hash(values)));
            }
        }
    }

    // A credential that waited for a whole interval would be replaced before its delivery.
    let limit = writer::interval(spec).map_or(Duration::MAX, |it| it / 2);
    Some(Delay { length: delayed.iter().max()?.0.min(limit), digest: hash::digest(&delayed) })
}

pub(super) fn undelivered(why: String) -> End {
    failed(Ending::LoginFailed, &why).with_message(why)
}
