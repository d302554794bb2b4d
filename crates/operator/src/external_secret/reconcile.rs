//! One pass over an ExternalSecret: its finalizer, its rotation, its refresh and its deletion.

use std::sync::Arc;

use coffer_resolver::EXTERNAL_SECRETS;
use coffer_resolver::spec::{CreationPolicy, DeletionPolicy, ExternalSecret, Spec};
use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_runtime::queue::{Outcome, Remark, Urgency, Work};
use serde_json::json;

use super::controller::{Controller, FINALIZER};
use crate::api::cascade::Propagation;
use crate::api::denial;
use crate::generated::{Stored, writer};
use crate::{cluster, credential};

/// The pause before the deletion of an ExternalSecret is tried again, if it has to wait for a stale cache.
const STALE_PAUSE: std::time::Duration = std::time::Duration::from_secs(5);

impl Controller {
    /// Reconciles one ExternalSecret within its namespace's resource limits, and updates its metrics. Cancelled work is
    /// abandoned after a grace period, unless it is a deletion.
    pub(crate) async fn reconcile(self: Arc<Self>, work: Work<ObjectKey>) -> Outcome {
        let started = self.shared.clock.monotonic();
        // Every failure records its own remark. A retry without one only waits for a cache or a conflict.
        Remark::Stale.record();
        let (name, namespace) = (&work.key.name, &work.key.namespace);

        let abandoned = async {
            work.cancelled.cancelled().await;
            self.shared.clock.sleep(crate::context::shutdown::GRACE).await;
        };
        let outcome = tokio::select! {
            biased;
            outcome = self.shared.resolver.pool.budget(namespace).scope(self.pass(&work)) => outcome,
            () = abandoned, if work.urgency != Urgency::Deletion => Outcome::Done,
        };

        if !matches!(outcome, Outcome::Retry)
            && let Some(memory) = self.memory.lock().get_mut(&work.key)
        {
            memory.noticed.take_if(|noticed| *noticed <= started);
        }

        self.mirror.update(&work.key);
        let metrics = &self.shared.metrics;
        if self.shared.caches.external_secrets.get(&work.key).is_some() {
            metrics.synced(name, namespace);
            let duration = self.shared.clock.monotonic().saturating_sub(started);
            metrics.external_secret.took(name, namespace, duration);
        }
        outcome
    }

    /// Finalizes or maintains the cached object, and reports an error. If the object is gone, drops what is cached
    /// about it.
    async fn pass(&self, work: &Work<ObjectKey>) -> Outcome {
        let key = &work.key;
        let Some(object) = self.shared.caches.external_secrets.get(key) else {
            self.shared.metrics.forget(&key.name, &key.namespace);
            self.shared.probes.forget(EXTERNAL_SECRETS.kind, key);
            self.memory.lock().remove(key);
            self.outages.remove(key);
            self.searches.end(key);
            return Outcome::Done;
        };

        let object = Box::pin(self.shared.resolver.with_random_texts(&object)).await.map_or(object, Arc::new);
        let result = if object.deleting {
            let finalized = self.finalize(&object).await;
            self.report_denial(&object, finalized).await
        } else {
            self.maintain(&object, work).await
        };

        match result {
            Ok(outcome) if object.deleting => {
                self.shared.probes.forget(EXTERNAL_SECRETS.kind, key);
                outcome
            }
            Ok(outcome) => {
                crate::api::object::updated(&self.shared, EXTERNAL_SECRETS.kind, key);
                outcome
            }
            Err(error) if error.is_conflict() => Outcome::Retry,
            Err(error) => {
                self.shared.metrics.failed(&key.name, &key.namespace);
                Remark::Failed.record();
                let subject = crate::context::probes::subject(EXTERNAL_SECRETS.kind, key);
                self.shared.probes.updates.failed(&subject, &error);
                denial::report(&self.shared.recorder, &object.reference(), &error);
                Outcome::Retry
            }
        }
    }

    /// Reconciles an ExternalSecret that is not being deleted: its finalizer, its rotation and its refresh.
    async fn maintain(&self, object: &ExternalSecret, work: &Work<ObjectKey>) -> Result<Outcome, ApiError> {
        if !self.shared.manages(object) {
            self.searches.end(&object.key);
            return Ok(self.ignore(object));
        }

        // A password that may have changed on its server is delivered first, whatever else has happened since.
        if let Some(pause) = Box::pin(self.finish_change(object)).await? {
            return Ok(Outcome::After(pause));
        }

        // Accepting or rejecting a request of `coffer rotate` edits the object, which queues it again.
        let was_requested = Box::pin(self.take_request(object)).await;
        if self.report_denial(object, was_requested).await? {
            return Ok(Outcome::Done);
        }

        self.add_early_finalizer(object).await?;

        // These two steps remove an outdated owner reference and the tracking labels of deployment tools from the
        // target. Their failure must not hold up the refresh, so their results are checked after it.
        let released = Box::pin(self.release(object)).await;
        let corrected = Box::pin(self.correct_marks(object)).await;

        // Take the next step of the rotation, and refresh if that is due. A denied request is shown in Ready.
        let credentials = Box::pin(self.credential_status(object)).await;
        let mut credentials = self.report_denial(object, credentials).await?;
        let (outcome, has_refreshed) = self.refresh(object, &credentials, &work.cancelled).await?;
        // After a rename of the target, queue the old one's record of generated values for deletion. The status has
        // kept it alive until now, and a later writer must not find its passwords.
        if let Some(earlier) = object.previous_target() {
            self.review_record(&earlier);
        }

        // Now report the failures of the two steps before the refresh.
        released?;
        match corrected {
            // A back-off for a write that is denied would delay the values too.
            Err(error) if denial::is_denial(&error) => {
                denial::report(&self.shared.recorder, &object.reference(), &error)
            }
            result => result?,
        }

        // Read the credentials again, because a refresh may have delivered others, with other deadlines. Then requeue
        // no later than the next deadline or periodic login check.
        if let Some(object) = self.alive(object).filter(|_| has_refreshed && !work.cancelled.is_cancelled()) {
            credentials = Box::pin(self.credential_status(&object)).await?;
        }
        let credential_wait =
            credentials.next_look(self.shared.clock.now()).into_iter().chain(self.next_check(object)).min();
        let outcome = match (outcome, credential_wait) {
            (Outcome::Done, Some(wait)) => Outcome::After(wait),
            (Outcome::After(other), Some(wait)) => Outcome::After(wait.min(other)),
            (outcome, _) => outcome,
        };

        // Add the finalizer if it is still missing, and end the wait of an ExternalSecret that was restored from a
        // backup once it has its Secret.
        if !work.cancelled.is_cancelled() {
            self.patch_metadata(object, None).await?;
            Box::pin(self.end_restore(object)).await?;
        }
        Ok(outcome)
    }

    /// Adds the finalizer before the first write, if a deletion takes the target or has to be noted in the record of
    /// generated values. Otherwise it is added later, in one request with the source versions.
    async fn add_early_finalizer(&self, object: &ExternalSecret) -> Result<(), ApiError> {
        if deleting_spec(object).is_some() {
            let patched = self.patch_metadata(object, None).await;
            self.report_denial(object, patched).await?;
        } else if object.spec.as_deref().is_ok_and(writer::generates) {
            match self.patch_metadata(object, None).await {
                // A denial lasts until a person acts, and the values must not wait for that.
                Err(error) if denial::is_denial(&error) => {
                    denial::report(&self.shared.recorder, &object.reference(), &error);
                }
                result => result?,
            }
        }
        Ok(())
    }

    /// Deletes the target if the policy says so, then removes the finalizer. No store is called.
    async fn finalize(&self, object: &ExternalSecret) -> Result<Outcome, ApiError> {
        // Stop searching for holders, and discard the generated values that never reached the target.
        self.searches.end(&object.key);
        self.discard_undelivered(object).await;
        let other_finalizers: Vec<&String> =
            object.finalizers.iter().filter(|finalizer| *finalizer != FINALIZER).collect();
        if other_finalizers.len() == object.finalizers.len() {
            return Ok(Outcome::Done);
        }

        // If this fails, the deletion continues, and the record of the change outlasts it.
        Box::pin(self.finish_change(object)).await?;

        // `kubectl delete --cascade=orphan` asks for the target to stay.
        let orphans = Propagation::shown(&object.finalizers) == Some(Propagation::Orphan);
        // Wait while the caches are stale, because they say whether another ExternalSecret needs the target.
        if !orphans
            && may_lose_target(object)
            && let Err(stale) = self.shared.caches.require_current_writers()
        {
            let message =
                format!("{stale}; kubectl delete --cascade=orphan does not wait, and keeps the target");
            self.event(object, coffer_runtime::events::Severity::Warning, "DeletionPostponed", message);
            return Ok(Outcome::After(STALE_PAUSE));
        }

        // If a ClusterExternalSecret wants a child of this name, or the parent's policy leaves values, `make_way`
        // spares the target and removes the finalizer. A Secret without generated values can be written again, so for
        // it the cached child names are trusted, which saves most deletions the requests.
        let is_wanted_as_child = self.shared.child_names.lock().values().any(|name| *name == object.key.name);
        let may_have_generated_values =
            || object.spec.as_deref().ok().is_none_or(|spec| Stored::is_needed(&self.shared, object, spec));
        if !orphans
            && (is_wanted_as_child || may_have_generated_values())
            && cluster::make_way(&self.shared, &EXTERNAL_SECRETS, &object.key, &object.uid, FINALIZER).await?
        {
            return Ok(Outcome::Done);
        }

        // Record what is needed after the deletion: who has copies of the target, for the revocation of its
        // credentials, and how `object` was deleted, for a successor that may get its passwords.
        if !orphans {
            Box::pin(credential::act::notes::note_copies(&self.shared, object)).await?;
        }
        Box::pin(self.record_deletion(object)).await?;

        // Remove the owner reference from a target that stays or passes to a successor. Then apply `deletionPolicy:
        // Delete`.
        self.release(object).await?;
        if let Some(spec) = deleting_spec(object).filter(|_| !orphans)
            && (spec.target.manifest.is_none() || self.shared.settings.generic_targets)
        {
            self.delete_target(object, spec).await?;
        }

        let patch = json!({"metadata": {
            "uid": object.uid, "resourceVersion": object.resource_version, "finalizers": other_finalizers,
        }});
        self.patch(&object.key, "", &patch).await.map(|()| Outcome::Done)
    }
}

/// The spec, if it has `deletionPolicy: Delete`.
fn deleting_spec(object: &ExternalSecret) -> Option<&Spec> {
    object.spec.as_deref().ok().filter(|spec| spec.target.deletion == DeletionPolicy::Delete)
}

/// Whether deleting `object` can delete its target. Until an edit has synced, the target may still have the owner
/// reference of an earlier policy.
fn may_lose_target(object: &ExternalSecret) -> bool {
    let is_owner = object.creation().is_none_or(|it| it == CreationPolicy::Owner);
    is_owner
        || deleting_spec(object).is_some()
        || object.status.synced_generation() != Some(object.generation)
}
