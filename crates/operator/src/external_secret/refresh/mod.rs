//! One refresh: observe, produce, decide, act.

mod attempt;
mod deliver;
mod write;

use std::time::Duration;

use coffer_model::hash;
use coffer_resolver::EXTERNAL_SECRETS;
use coffer_resolver::spec::{ExternalSecret, Spec};
use coffer_resolver::stores::{Freshness, WINDOW};
use coffer_runtime::api::ApiError;
use coffer_runtime::events::Severity;
use coffer_runtime::queue::Outcome;
use futures::FutureExt as _;
use tokio_util::sync::CancellationToken;

use super::controller::Controller;
use super::due::Due;
use super::end::{End, failed, refused};
use super::machine::{Ending, Why};
use super::observe;
use super::refusal::named;
use super::standing::CredentialStatus;
use super::{act, generic, restored, target};
use crate::api::denial::is_denial;
use crate::generated::{NextGeneration, Stored, Trigger, writer};
use crate::generator;
use crate::internal;
use crate::internal::retention::{Note, Origin};

/// A refresh that is due.
#[derive(Clone, Copy)]
struct Refresh<'a> {
    controller: &'a Controller,
    object: &'a ExternalSecret,
    spec: &'a Spec,
    why: Why,
    credential_status: &'a CredentialStatus,
    cancelled: &'a CancellationToken,
}

impl Controller {
    /// Refreshes `object` if that is due, and writes the result into its status. Returns when to reconcile again, and
    /// whether it tried. `cancelled` ends the wait for a store, but not the writes.
    pub(super) async fn refresh(
        &self,
        object: &ExternalSecret,
        credential_status: &CredentialStatus,
        cancelled: &CancellationToken,
    ) -> Result<(Outcome, bool), ApiError> {
        let now = self.shared.clock.now();
        // This is the object with its new status, if a slow refresh has set Ready to Unknown.
        let mut with_unknown_ready = None;
        let end = match &object.spec {
            Err(why) => failed(Ending::SpecRefused, why.to_string()).with_message(why.to_string()),
            Ok(_) if let Some(why) = &credential_status.invalid => {
                failed(Ending::SpecRefused, why).with_message(why)
            }
            Ok(spec) if spec.target.manifest.is_some() && !self.shared.settings.generic_targets => {
                failed(Ending::GenericDisabled, generic::DISABLED)
            }
            // Read the generated values, and refresh if that is due. Otherwise only the status and the metadata are
            // corrected.
            Ok(spec) => match self.import(object, spec).boxed().await {
                Err(error) => End::from(error),
                Ok(mut stored) => {
                    let why = match self.due(object, spec, (credential_status, &stored), now).await? {
                        Due::Now(why) => why,
                        Due::Later(time) => {
                            self.export_conditions(object, &object.status);
                            if credential_status.expires.is_some_and(|expires| expires <= now) {
                                self.report_expiry(object).boxed().await?;
                            } else {
                                self.correct_condition(object, spec, &stored).boxed().await?;
                            }
                            self.tidy(object, spec, &stored).boxed().await?;
                            return Ok((time.map_or(Outcome::Done, Outcome::After), false));
                        }
                    };
                    // After a failed or delayed login check, the refresh waits for a while.
                    if let Some(wait) = self.paused(object).boxed().await {
                        return Ok((Outcome::After(wait), false));
                    }

                    // Run the refresh. `pending` sets Ready to Unknown meanwhile if an edit is slow to sync.
                    let refresh =
                        Refresh { controller: self, object, spec, why, credential_status, cancelled };
                    let end;
                    (end, with_unknown_ready) =
                        self.pending(object, refresh.run(&mut stored).boxed()).boxed().await;
                    let Some(end) = end? else { return Ok((Outcome::Done, false)) };
                    self.with_credential_checks(object, spec, &stored, end).await?
                }
            },
        };

        // Write the status.
        let has_expired = credential_status.expires.is_some_and(|expires| expires <= self.shared.clock.now());
        let values_wait = matches!(
            end.ending,
            Ending::LoginFailed
                | Ending::Delayed { .. }
                | Ending::AwaitsRotation
                | Ending::AwaitsHolders { .. }
        ) || end.ending == Ending::Held && credential_status.hold.is_some();
        let outcome =
            self.end(with_unknown_ready.as_deref().unwrap_or(object), end, now, has_expired).await?;

        // While new values wait, edits of labels and annotations still reach the target.
        if let Some(spec) = object.spec.as_deref().ok().filter(|_| values_wait) {
            match self.apply_metadata(object, spec).boxed().await {
                // A back-off for a write that is denied would delay the values too.
                Err(error) if is_denial(&error) => self.failed(object, &error.message),
                result => result?,
            }
        }
        Ok((outcome, true))
    }

    /// Amends the `end` of a refresh with the state of the credentials that the target has afterwards. Also turns a
    /// conflict with a deleted predecessor into a plain retry.
    async fn with_credential_checks(
        &self,
        object: &ExternalSecret,
        spec: &Spec,
        stored: &Stored,
        end: End,
    ) -> Result<End, ApiError> {
        Ok(match end.ending {
            Ending::Synced | Ending::ImmutableKept => {
                let unverified = self.unverified_token(object, stored).boxed().await?;
                match self.rejected_login(object, spec, stored).boxed().await? {
                    Some(End { ending, message, .. }) => End { ending, message, ..end },
                    None => unverified.unwrap_or(end),
                }
            }
            Ending::FetchFailed
            | Ending::Held
            | Ending::ConsumerWouldFail
            | Ending::AwaitsRotation
            | Ending::AwaitsHolders { .. }
            | Ending::TemplateFailed => {
                let rejection = self.rejected_login(object, spec, stored).boxed().await;
                End {
                    is_rejected: matches!(rejection, Ok(Some(End { ending: Ending::LoginRejected, .. }))),
                    ..end
                }
            }
            // Like a concurrent write, this is tried again and changes no status.
            Ending::OwnedByExternalSecret if self.awaits_hand_over(object) => Ending::Conflict.into(),
            _ => end,
        })
    }

    /// Reads the generated values, and records those that only the target has. Values that were edited by hand, or
    /// that a deleted ExternalSecret has left behind, are backed up first.
    async fn import(&self, object: &ExternalSecret, spec: &Spec) -> Result<Box<Stored>, internal::Error> {
        let mut stored = observe::stored(&self.shared, object, spec).await?;
        if !stored.overwritten.is_empty() {
            let names = named(&Vec::from_iter(stored.overwritten.keys().cloned()));
            let what = format!("the generated {names} was edited by hand, and stays so until it is due");
            let event = (Severity::Warning, "GeneratedValueEdited", what.as_str());
            let note = act::note(object, Origin::GENERATED);
            self.keep_copy(object, (&writer::subject(object), &stored.overwritten, note), event).await?;
        }
        if !stored.left_behind.is_empty() {
            let names = named(&Vec::from_iter(stored.left_behind.keys().cloned()));
            let what = format!("the generated {names} of a deleted ExternalSecret is not used again");
            let event = (Severity::Warning, "Regenerated", what.as_str());
            let note = Note { writer_uid: String::new(), ..act::note(object, Origin::GENERATED) };
            self.keep_copy(object, (&writer::subject(object), &stored.left_behind, note), event).await?;
        }

        if stored.delivered().is_some() || !stored.left_behind.is_empty() {
            stored.save(&self.shared, object).await?;
        }
        Ok(Box::new(stored))
    }

    /// Whether `object` still exists and is not being deleted. This queries the API server, because the watch of
    /// Secrets can be ahead of that of ExternalSecrets.
    async fn is_alive_now(&self, object: &ExternalSecret) -> Result<bool, ApiError> {
        let found = self.shared.look_up(&EXTERNAL_SECRETS, &object.key).await?.map(|it| it.metadata);
        Ok(found.is_some_and(|it| it.uid.as_ref() == Some(&object.uid) && it.deletion_timestamp.is_none()))
    }
}

impl Refresh<'_> {
    /// Runs the refresh. Returns `None` if it was cancelled, or if the object is being deleted or has a generator
    /// of another controller class.
    async fn run(self, stored: &mut Stored) -> Result<Option<End>, ApiError> {
        let Self { controller, object, spec, credential_status, .. } = self;
        let now = controller.shared.clock.now();
        let is_open = spec.windows.as_ref().is_none_or(|it| it.blocked_for(now).is_none());
        let mut next =
            NextGeneration::new((object, spec), stored, &credential_status.expiring(now), is_open, now);

        // In a foreground deletion, the target goes first.
        if next.trigger == Some(Trigger::TargetDeleted) && !controller.is_alive_now(object).await? {
            return Ok(None);
        }
        if self.why != Why::Drifted && !next.generation.entries.is_empty() {
            let generators =
                generator::resolve_all(&controller.shared, object, spec).await.unwrap_or_default();
            next.follow_edits(spec, &generators);
        }

        if let Some(end) = self.obstacle(stored, &next).await? {
            return Ok(Some(end));
        }

        let freshness = self.freshness();
        loop {
            match self.attempt(stored, next.clone(), freshness).boxed().await {
                // Opaque values are known only in their rendered form. If they may be given up, the next attempt
                // generates new ones.
                Some(Err(_)) if next.give_up_opaque(writer::is_adopted(object)) => {}
                Some(Err(hold)) => return Ok(Some(refused(&object.target().name, &hold.into()))),
                Some(Ok(end)) => return Ok(Some(end)),
                None => return Ok(None),
            }
        }
    }

    /// Finds a reason to end the refresh before any generator has run: an unfinished rotation, a foreign controller
    /// of the target, a pending restore, or a consumer that would fail.
    async fn obstacle(self, stored: &Stored, next: &NextGeneration) -> Result<Option<End>, ApiError> {
        let Self { controller, object, spec, why, credential_status, .. } = self;
        let is_urgent =
            why == Why::Drifted || !credential_status.expiring(controller.shared.clock.now()).is_empty();
        let is_affected = || next.issues(spec) || credential_status.is_blocked && spec.reads_stores();
        if let Some(why) = credential_status.hold.as_ref().filter(|_| !is_urgent && is_affected()) {
            let ending = if credential_status.is_blocked { Ending::Held } else { Ending::AwaitsRotation };
            return Ok(Some(failed(ending, why).with_message(format!(": {why}"))));
        }

        let refusal = match &stored.target {
            Some(secret) => target::check_controller(object, spec, secret).err(),
            None => {
                restored::obstacle(&controller.shared, object, spec, stored).boxed().await?.map(Into::into)
            }
        };
        if refusal.is_none()
            && next.issues(spec)
            && credential_status.reach.is_cluster()
            && let Some(hold) = controller.check_consumers(object, spec, stored, next).boxed().await
        {
            return Ok(Some(refused(&object.target().name, &hold.into())));
        }
        Ok(refusal.map(|it| refused(&object.target().name, &it)))
    }

    /// How old a store's response may be for this refresh to reuse it. Also notes the attempt in the memory.
    fn freshness(self) -> Freshness {
        let Self { controller, object, spec, why, .. } = self;
        let attempt = hash::digest(&object.synced_version(None));
        let edited = controller
            .with_memory(object, |memory| memory.attempted.replace(attempt))
            .is_some_and(|last| last != attempt);
        let is_rejected = controller.with_memory(object, |memory| std::mem::take(&mut memory.is_rejected));
        if controller.with_memory(object, |memory| std::mem::take(&mut memory.is_requested)) {
            return Freshness::requested();
        }

        let max_age = match why {
            // Somebody changed it and expects what is there now.
            Why::Changed | Why::Expiring | Why::Rejected => Duration::ZERO,
            _ if is_rejected => Duration::ZERO,
            Why::NeverSynced | Why::Drifted if edited => Duration::ZERO,
            Why::Due => WINDOW.min(spec.interval / 2),
            Why::NeverSynced | Why::Drifted => WINDOW,
        };
        let since = controller.with_memory(object, |memory| match why {
            // A reconcile can find drift before the watch reports it.
            Why::NeverSynced | Why::Drifted => {
                *memory.noticed.get_or_insert(controller.shared.clock.monotonic())
            }
            _ => memory.noticed.unwrap_or_default(),
        });
        Freshness::within(max_age).since(since)
    }
}
