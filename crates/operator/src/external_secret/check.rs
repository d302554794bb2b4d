//! The login check: a changed credential is delivered only after its server has accepted it.
//!
//! Each attempt with the new credential is followed by one with the present one. Its rejection makes the change a
//! cut-over, and its success resets the count of failures by which a server locks that account.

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

/// The pause after the first failure. It triples with each further one.
const FIRST_PAUSE: Duration = Duration::from_secs(5);
/// The longest pause while the server is unreachable.
const MAX_OUTAGE_PAUSE: Duration = Duration::from_secs(60);
/// The longest pause while it rejects the login.
pub(super) const MAX_PAUSE: Duration = QUIET_TIME;

impl Controller {
    pub(super) fn login_context<'a>(&'a self, object: &'a ExternalSecret) -> LoginContext<'a> {
        LoginContext::new(&self.shared, object)
    }

    /// The context of the checks before a delivery, whose generators' warnings become events.
    fn delivery_context<'a>(&'a self, object: &'a ExternalSecret) -> LoginContext<'a> {
        let recorder = self.shared.recorder.clone();
        let owner = object.reference();
        let report =
            move |warning: &str| recorder.record(&owner, Severity::Warning, "GeneratorWarning", warning);

        let mut context = self.login_context(object);
        context.provider = context.provider.with_warning_observer(report);
        context
    }

    /// Tries each of `changes`. Returns `None` if none has logged in, or one that a rotation revokes has no check.
    pub(super) async fn check_logins(
        &self,
        (object, spec): (&ExternalSecret, &Spec),
        changes: Vec<Change>,
    ) -> Result<Option<Checked>, End> {
        let (mut checked, mut untried, mut annotated) = (None, 0, 0);
        let delay = delay_of(object, spec, &changes);
        let mut has_working_values = true;
        for Change { new, present, is_revocable, is_repair, .. } in changes {
            let context = self.delivery_context(object);
            let is_annotated = matches!(new, Ok(Probe::Annotated(_)));
            annotated += usize::from(is_annotated);
            let outcome = match &new {
                Ok(probe) => probe.run(&context).await,
                Err(why) => Some(Outcome::Unreachable(why.clone())),
            };
            let before = match (&outcome, &present) {
                (Some(Outcome::Accepted | Outcome::Rejected(_)), Some(probe)) => probe.run(&context).await,
                _ => None,
            };
            has_working_values &= outcome.is_none() || before == Some(Outcome::Accepted);
            match outcome {
                None => untried += usize::from(is_revocable),
                Some(Outcome::Accepted) if matches!(before, Some(Outcome::Rejected(_))) => {
                    checked = Some(Checked::CutOver);
                }
                Some(Outcome::Accepted) => checked = checked.or(Some(Checked::Accepted)),
                Some(Outcome::Rejected(why)) => {
                    let longest =
                        writer::interval(spec).map_or(MAX_PAUSE, |it| it.clamp(MAX_OUTAGE_PAUSE, MAX_PAUSE));
                    let rest = new.ok().and_then(|it| it.rest(&context));
                    self.pause(
                        object,
                        longest.min(rest.unwrap_or(longest).max(FIRST_PAUSE)),
                        present.filter(|_| is_annotated && before == Some(Outcome::Accepted)),
                    );
                    return Err(undelivered(format!("the server has rejected the new values: {why}")));
                }
                Some(Outcome::Unreachable(why)) if is_repair => {
                    let text = format!("the deleted target is written again without a login: {why}");
                    self.event(object, Severity::Warning, "LoginSkipped", text);
                    return Ok(None);
                }
                Some(Outcome::Unreachable(why)) => {
                    self.pause(object, MAX_OUTAGE_PAUSE, None);
                    return Err(undelivered(format!("the new values could not be tried: {why}")));
                }
                Some(_) => return Err(undelivered("the new values have not logged in".to_owned())),
            }
        }
        // Until the delivery, no login succeeds in a cut-over, and no pod starts without its Secret.
        let is_deleted =
            writer::has_synced(object) && self.shared.caches.secrets.get(&object.target()).is_none();
        if let Some(delay) = delay.filter(|_| checked != Some(Checked::CutOver) && !is_deleted)
            && self.pause_for(object, &delay)
        {
            let text =
                format!("the new credential waits for its deliveryDelay of {} s", delay.length.as_secs());
            return Err(End::from(Ending::Delayed { has_working_values }).saying(text));
        }

        // The annotation speaks for one generator.
        let covers_all_revocable = untried <= annotated;
        Ok(checked.filter(|it| *it == Checked::CutOver || covers_all_revocable))
    }

    /// Pauses the refresh for what is left of `delay` since the first successful check. Returns whether any is.
    fn pause_for(&self, object: &ExternalSecret, delay: &Delay) -> bool {
        let version = self.pause_version(object);
        let now = self.shared.clock.monotonic();
        self.remember(object, |memory| {
            memory.accepted.take_if(|it| it.digest != delay.digest);
            let since =
                memory.accepted.get_or_insert(Box::new(Accepted { digest: delay.digest, since: now })).since;
            let until = since + delay.length;
            memory.pause =
                Some(Box::new(Pause { version, since, length: FIRST_PAUSE, until, watched: None }));
            now < until
        })
    }

    fn pause_version(&self, object: &ExternalSecret) -> (String, bool) {
        (object.synced_version(None), self.shared.caches.secrets.get(&object.target()).is_some())
    }

    fn pause(&self, object: &ExternalSecret, longest: Duration, watched: Option<Probe>) {
        let (version, now) = (self.pause_version(object), self.shared.clock.monotonic());
        self.remember(object, |memory| {
            let earlier = memory.pause.take().filter(|it| it.version == version);
            let (since, length) =
                earlier.map_or((now, FIRST_PAUSE), |it| (it.since, longest.min(it.length * 3)));
            memory.pause = Some(Box::new(Pause { version, since, length, until: now + length, watched }));
        });
    }

    /// The time until the next look, if a refresh has to wait after a failed check.
    pub(super) async fn paused(&self, object: &ExternalSecret) -> Option<Duration> {
        let pause = self.remember(object, |memory| memory.pause.clone())?;
        if pause.version != self.pause_version(object) || pause.until <= self.shared.clock.monotonic() {
            return None;
        }
        if let Some(probe) = &pause.watched
            && let Some(Outcome::Rejected(_)) = probe.run(&self.login_context(object)).await
        {
            probe.end_rest(&self.login_context(object));
            self.remember(object, |memory| memory.pause = None);
            return None;
        }
        Some(pause.next_look(self.shared.clock.monotonic()))
    }
}

struct Delay {
    /// That of the credentials which wait.
    digest: u64,
    length: Duration,
}

/// The longest `deliveryDelay` of the `changes`. An emergency has none, because it would delay the revocation.
fn delay_of(object: &ExternalSecret, spec: &Spec, changes: &[Change]) -> Option<Delay> {
    if changes.iter().flat_map(|it| &it.present_state).any(|it| ledger::leaked(object).any(|name| name == it))
    {
        return None;
    }
    let mut delayed = Vec::new();
    for change in changes {
        if let Ok(Probe::Generated(by, values)) = &change.new {
            // By default, its predecessor has a third of its lifetime left.
            let limit = change.lifetime.map_or(Duration::MAX, |it| it / 4);
            let length = by.generator().delivery_delay(by.spec()).min(limit);
            delayed.extend((!length.is_zero()).then(|| (length, hash::data_hash(values))));
        }
    }

    // A credential that has waited for a whole interval is replaced before its delivery.
    let limit = writer::interval(spec).map_or(Duration::MAX, |it| it / 2);
    Some(Delay { length: delayed.iter().max()?.0.min(limit), digest: hash::digest(&delayed) })
}

fn undelivered(why: String) -> End {
    failed(Ending::LoginFailed, &why).saying(why)
}
