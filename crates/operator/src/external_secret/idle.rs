//! Keeps the Ready condition in line with the state of the target while no refresh is due.

use coffer_model::annotations::login::{REJECTED, WAITING};
use coffer_model::annotations::rotation;
use coffer_model::eso::SyncWindows;
use coffer_model::secret::Secret;
use coffer_resolver::spec::{CreationPolicy, ExternalSecret, RefreshPolicy, Spec};
use coffer_runtime::api::{ApiError, SECRETS};

use super::controller::Controller;
use super::end::End;
use super::machine::{self, Ending};
use super::target;
use crate::generated::Stored;
use crate::generated::provenance::{self, Provenance};

const EDITED: &str =
    "; the spec was edited afterwards, which causes no refresh under CreatedOnce or an interval of 0";

impl Controller {
    /// Corrects the Ready condition while no refresh is due. An ExternalSecret that is in order causes no write. This
    /// reports an `Orphan` target that is gone or lacks keys, sync windows that never open, a token that may have been
    /// revoked, and a rejected login. Without any of those, it withdraws a failure that is over.
    pub(super) async fn correct_condition(
        &self,
        object: &ExternalSecret,
        spec: &Spec,
        stored: &Stored,
    ) -> Result<(), ApiError> {
        let status = &object.status;
        let key = object.target();
        let says_missing = machine::says_missing(status);
        let has_failed = status.ready() == "False";
        // The spec was edited after the last sync, and its refresh policy does not react to that.
        let has_ignored_edit = spec.refresh != RefreshPolicy::OnChange
            && !rotation::is_paused(&object.annotations)
            && status.synced_generation().is_some_and(|synced| synced < object.generation);
        let awaits_window = spec.is_periodic()
            && spec.windows.as_ref().is_some_and(|it| it.blocked_for(self.shared.clock.now()).is_some());
        // Only a refresh can show that its failure has passed, so the failure stays while refreshes are held back. A
        // rejected login is the exception, because it is tried again without a refresh.
        let awaits_refresh = (awaits_window || rotation::is_paused(&object.annotations))
            && !machine::has_reason(status, REJECTED);
        // An Orphan target was written once, and the cache no longer has it.
        let seems_deleted = spec.target.creation == CreationPolicy::Orphan
            && spec.target.manifest.is_none()
            && object.is_bound()
            && self.shared.caches.secrets.get(&key).is_none();
        let is_failed_or_waiting =
            matches!(status.ready(), "False" | "Unknown") || machine::has_reason(status, WAITING);

        // The first problem that applies is reported, unless the condition shows it already.
        let end = if seems_deleted {
            // The watch may not have delivered a new Secret yet.
            if (says_missing && has_failed) || self.shared.api.get::<Secret>(&SECRETS, &key).await?.is_some()
            {
                return Ok(());
            }
            End::from(Ending::OrphanMissing).with_message(remedy(spec))
        } else if self
            .edited_orphan(object, spec)
            .await?
            .is_some_and(|secret| target::has_lost_keys(object, &secret))
        {
            // Keys were removed from an Orphan target, which nothing repairs before the next refresh.
            if says_missing && has_failed {
                return Ok(());
            }
            End::from(Ending::OrphanIncomplete).with_message(remedy(spec))
        } else if spec.is_periodic() && spec.windows.as_deref().is_some_and(SyncWindows::never_open) {
            if has_failed && !says_missing {
                return Ok(());
            }
            End::from(Ending::SpecRefused).with_message(
                "syncWindows allows no refresh, because each schedule is invalid or never occurs. Correct the \
                 schedules, or stop refreshes with refreshPolicy OnChange",
            )
        } else if let Some(end) = self.unverified_token(object, stored).await? {
            if machine::has_reason(status, machine::UNVERIFIED) {
                return Ok(());
            }
            end
        } else if let Some(end) = Box::pin(self.rejected_login(object, spec, stored)).await? {
            if end.ending == Ending::LoginRejected && machine::has_reason(status, REJECTED) {
                return Ok(());
            }
            end
        } else if (says_missing || is_failed_or_waiting && !awaits_refresh)
            && (stored.delivered().is_some() || self.is_in_order(object, spec).await?)
        {
            // The reported problem is over: the target has its generated values, or all that was written.
            End::from(Ending::Synced).with_message(if has_ignored_edit { EDITED } else { "" })
        } else if has_ignored_edit && status.ready() == "True" {
            // Nothing is wrong, but the message has to say that the edit causes no refresh.
            let mut new = status.clone();
            let ready_conditions = new.conditions.iter_mut().filter(|it| it.kind == "Ready");
            for ready in ready_conditions.filter(|it| !it.message.ends_with(EDITED)) {
                ready.message += EDITED;
            }
            return self.write_status(object, &new).await;
        } else {
            return Ok(());
        };

        self.write_status(object, &self.status_after(object, &end)).await
    }

    /// Returns the target if its policy is `Orphan`, an annotation describes its last write, and it no longer has what
    /// was written.
    async fn edited_orphan(&self, object: &ExternalSecret, spec: &Spec) -> Result<Option<Secret>, ApiError> {
        let applies = spec.target.creation == CreationPolicy::Orphan
            && spec.target.manifest.is_none()
            && provenance::is_needed(spec)
            && object.is_bound()
            && self.shared.caches.secrets.get(&object.target()).is_some();
        if !applies || self.is_secret_intact(object, spec).await? {
            return Ok(None);
        }
        self.shared.api.get::<Secret>(&SECRETS, &object.target()).await
    }

    /// Whether the target exists and holds what `object` wrote.
    async fn is_in_order(&self, object: &ExternalSecret, spec: &Spec) -> Result<bool, ApiError> {
        if spec.target.creation == CreationPolicy::None {
            return Ok(true);
        }
        if let Some(kind) = &spec.target.manifest {
            return self.is_generic_intact(object, spec, kind).await;
        }
        if !object.is_bound() {
            return Ok(false);
        }
        let Some(secret) = self.shared.api.get::<Secret>(&SECRETS, &object.target()).await? else {
            return Ok(false);
        };

        let own = self.with_memory(object, |memory| memory.own.clone());
        // The hash of a shared Secret also matches if another ExternalSecret has recreated it without our keys.
        let has_own_keys = !spec.target.creation.keeps_foreign_keys()
            || own.as_ref().is_some_and(|own| own.is_in(&secret))
            || Provenance::of(&secret, object).is_some_and(|record| record.is_in(&secret))
            || target::written_hash(object, &secret).is_some();
        Ok(has_own_keys && target::is_intact(object, spec, &secret, own.as_ref()))
    }
}

/// How to get back an `Orphan` target that is gone or incomplete, as the end of the Ready message.
fn remedy(spec: &Spec) -> &'static str {
    if spec.is_periodic() || spec.refresh == RefreshPolicy::OnChange {
        ". Restore it from a backup, or cause a refresh by changing an annotation of the ExternalSecret, such as \
         force-sync"
    } else {
        ". Restore it from a backup, or delete the ExternalSecret and create it again"
    }
}
