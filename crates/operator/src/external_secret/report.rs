//! Writes the result of a refresh into the status, the events and the metrics.

use std::time::Duration;

use coffer_model::annotations::login::{REJECTED, WAITING};
use coffer_model::eso::external_secret::{DEFAULT_INTERVAL, Status};
use coffer_providers::budget::Budget;
use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::api::ApiError;
use coffer_runtime::events::Severity;
use coffer_runtime::queue::{Outcome, Urgency};
use coffer_types::time::Timestamp;

use super::controller::Controller;
use super::end::End;
use super::machine::{self, Conclusion, Ending, Next, Snapshot};
use super::status;
use crate::api::conditions::{appended_cause, set_condition};
use crate::api::denial::{is_denial, without_rendered_text};
use crate::credential::act::issue::Delivery;
use crate::credential::ledger::owner::is_annotated;
use crate::credential::plan::failing::Failing;

impl Controller {
    /// Sets Ready to False because a credential has expired. An earlier failure may say more, so it is not
    /// replaced.
    pub(super) async fn report_expiry(&self, object: &ExternalSecret) -> Result<(), ApiError> {
        if object.status.ready() == "False" {
            return Ok(());
        }
        self.write_status(object, &self.status_after(object, &Ending::Expired.into())).await
    }

    /// Returns `result`, after putting a denial in it into the Ready condition.
    ///
    /// This is for the steps that a refresh or a deletion waits for. A denial of a later step gets only an event,
    /// because the condition that the refresh has set is still true.
    pub(super) async fn report_denial<T>(
        &self,
        object: &ExternalSecret,
        result: Result<T, ApiError>,
    ) -> Result<T, ApiError> {
        if let Err(error) = &result
            && is_denial(error)
            && let Some((ready, reason, message)) = conclusion_of(object, Ending::Denied).ready
        {
            let message = format!("{message}: {}", without_rendered_text(&error.message));
            let now = self.shared.clock.now();
            let mut new = object.status.clone();
            new.conditions = set_condition(&new.conditions, "Ready", (ready, reason, &message), now);
            // The caller logs the denial, records its event and retries, also if this write is denied too.
            drop(Box::pin(self.write_status(object, &new)).await);
        }
        result
    }

    /// The status with the Ready condition of `end`. A failure is also logged and recorded as an event.
    pub(super) fn status_after(&self, object: &ExternalSecret, end: &End) -> Status {
        let mut new = object.status.clone();
        if let Some((ready, reason, message)) = conclusion_of(object, end.ending).ready {
            let ready = ready && !end.is_rejected;
            let mut message = format!("{message}{}", explanation(end));
            let limit = Budget::current().exceeded().filter(|_| !ready).map(|limit| limit.to_string());
            // The cause may quote the limit already.
            if let Some(limit) = limit.filter(|limit| !message.contains(limit)) {
                message = format!("{message}: {limit}");
            }
            let (reason, message) = if end.is_rejected {
                (REJECTED, format!("the server rejects the credential in the secret; {message}"))
            } else {
                (reason, message)
            };
            let now = self.shared.clock.now();
            new.conditions = set_condition(&new.conditions, "Ready", (ready, reason, &message), now);

            if !ready && !matches!(end.ending, Ending::Delayed { .. }) {
                let text = if end.detail.is_empty() { &message } else { &end.detail };
                self.failed(object, text);
                // One event for each object is enough for an outage.
                if !end.is_outage || new.conditions != object.status.conditions {
                    self.event(object, Severity::Warning, "UpdateFailed", text);
                }
            } else if end.ending == Ending::ImmutableKept && new.conditions != object.status.conditions {
                self.event(object, Severity::Warning, "ImmutableSecretKept", message);
            } else if reason == WAITING && !machine::has_reason(&object.status, WAITING) {
                self.event(object, Severity::Normal, WAITING, message);
            }
        }
        new
    }

    pub(super) fn export_conditions(&self, object: &ExternalSecret, status: &Status) {
        for condition in &status.conditions {
            self.shared.metrics.external_secret.condition(&object.key.name, &object.key.namespace, condition);
        }
    }

    /// Patches the fields of the status that differ in `new`, and updates the metrics of its conditions.
    pub(super) async fn write_status(&self, object: &ExternalSecret, new: &Status) -> Result<(), ApiError> {
        self.export_conditions(object, new);
        match status::patch(&object.uid, &object.status, new) {
            Some(patch) => self.patch(&object.key, "status", &patch).await,
            None => Ok(()),
        }
    }

    /// Writes the `end` of a refresh into the status, and returns when to reconcile again. `has_expired` says
    /// whether a credential that the target had before the refresh has expired.
    pub(super) async fn end(
        &self,
        object: &ExternalSecret,
        end: End,
        started: Timestamp,
        has_expired: bool,
    ) -> Result<Outcome, ApiError> {
        let spec = object.spec.as_deref().ok();
        let started = end.since.unwrap_or(started);
        let conclusion = conclusion_of(object, end.ending);

        // Build the new status. An ending that would be Ready reports the expiry instead if the expired credential is
        // still in the target. The binding names the Secret that was written.
        let keeps_expired_values = has_expired
            && end.delivery != Delivery::Complete
            && matches!(
                end.ending,
                Ending::Synced
                    | Ending::ImmutableKept
                    | Ending::Retained
                    | Ending::AwaitsRotation
                    | Ending::AwaitsHolders { .. }
            );
        let mut new = if keeps_expired_values {
            self.status_after(object, &Ending::Expired.into())
        } else {
            self.status_after(object, &end)
        };
        if let Some(binding) = &end.binding {
            new.binding.clone_from(binding);
        }

        if end.is_outage {
            self.outages.add(&object.key, object.lane());
        } else if conclusion.refreshed {
            for key in self.outages.end(&object.key, object.lane()) {
                if let Some(waiting) = self.shared.caches.external_secrets.get(&key) {
                    self.queue.add(key, waiting.lane(), Urgency::Periodic);
                }
            }
        }
        let login_pause = self.remember_end(object, &end, conclusion);

        // If the attempt counts as a refresh, record its time and the version of the object that it has synced.
        if conclusion.refreshed {
            // The status holds only whole seconds.
            new.refresh_time = Timestamp::from_second(started.as_second()).ok();
            let newest = self.alive(object);
            new.synced =
                object.synced_version(newest.as_deref().unwrap_or(object).source_versions.as_deref());
            self.with_memory(object, |memory| memory.refreshed = Some(started));
        }
        self.write_status(object, &new).await?;
        if conclusion.refreshed && new.ready() == "True" {
            let subject = crate::context::probes::subject("ExternalSecret", &object.key);
            self.shared.probes.syncs.succeeded(&subject);
        }

        // Requeue with a back-off, at the next scheduled refresh, or after a lasting failure within one interval.
        Ok(match (conclusion.next, spec) {
            (Next::BackOff, _) => login_pause.map_or(Outcome::Retry, Outcome::After),
            (Next::AtInterval, Some(spec)) => {
                let snapshot = Snapshot::new(spec, &new, &new.synced, self.shared.clock.now());
                let snapshot = Snapshot { refresh_time: Some(started), ..snapshot }.spread(&object.key);
                machine::next_look(&snapshot).map_or(Outcome::Done, Outcome::After)
            }
            (_, Some(spec)) if !spec.interval.is_zero() => {
                // A refresh that failed ahead of its schedule may succeed once it is due.
                let snapshot = Snapshot::new(spec, &new, &new.synced, self.shared.clock.now());
                let due = machine::next_look(&snapshot).filter(|wait| Duration::from_secs(1) < *wait);
                Outcome::After(due.unwrap_or(spec.interval).min(spec.interval))
            }
            _ => Outcome::After(DEFAULT_INTERVAL),
        })
    }

    /// Remembers whether the refresh has failed and, for a rotation, since when. A success ends the waits of the login
    /// check. After a failed or delayed login check, returns the time until the next reconcile.
    fn remember_end(&self, object: &ExternalSecret, end: &End, conclusion: Conclusion) -> Option<Duration> {
        let is_delayed = matches!(end.ending, Ending::Delayed { .. } | Ending::AwaitsHolders { .. });
        // A holder can need a person, so a lasting wait for one stalls the rotation as a failure does.
        let only_waits = matches!(end.ending, Ending::Delayed { .. } | Ending::Held | Ending::AwaitsRotation);
        self.with_memory(object, |memory| {
            memory.failed = !conclusion.refreshed;
            if conclusion.refreshed {
                memory.read = Some(self.shared.clock.now());
            }
            let earlier = memory.failing.take();
            if memory.failed && !only_waits && is_annotated(object) {
                memory.failing = Some(Failing::after(
                    earlier,
                    object.synced_version(None),
                    &end.detail,
                    self.shared.clock.now(),
                ));
            }
            memory.pause.take_if(|_| conclusion.refreshed);
            memory.accepted.take_if(|_| conclusion.refreshed);
            let pause = memory.pause.as_ref().filter(|_| is_delayed || end.ending == Ending::LoginFailed);
            pause.map(|it| it.next_look(self.shared.clock.monotonic()))
        })
    }
}

/// What follows ESO's text in the Ready message. ESO has the cause only in an event, which expires.
fn explanation(end: &End) -> String {
    if end.message.is_empty() && !end.detail.is_empty() {
        return appended_cause(&end.detail);
    }
    end.message.clone()
}

fn conclusion_of(object: &ExternalSecret, ending: Ending) -> Conclusion {
    let is_generic = object.spec.as_deref().is_ok_and(|spec| spec.target.manifest.is_some());
    if is_generic { machine::conclude_generic(ending) } else { machine::conclude(ending) }
}
