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

        // Accepting or rejecting a request of `coffer rotate` edits the object, which queues it again.
        let was_requested = Box::pin(self.take_request(object)).await;
        if self.report_denial(object, was_requested).await? {
            return Ok(Outcome::Done);
        }

        // The finalizer has to precede the first write if a deletion takes the target, or has to be noted in the
        // record of generated values. Otherwise it shares a request with the source versions.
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

        // These two steps remove an outdated owner reference and the tracking labels of deployment tools from the
        // target. Their failure must not hold up the refresh, so their results are checked after it.
        let released = Box::pin(self.release(object)).await;
        let corrected = Box::pin(self.correct_marks(object)).await;
        let credentials = Box::pin(self.credential_status(object)).await;
        let mut credentials = self.report_denial(object, credentials).await?;
        let (outcome, has_refreshed) = self.refresh(object, &credentials, &work.cancelled).await?;
        // The status has kept the record of an earlier target until now. A later writer must not find its passwords.
        if let Some(earlier) = object.previous_target() {
            self.review_record(&earlier);
        }

        released?;
        match corrected {
            // A back-off for a write that is denied would delay the values too.
            Err(error) if denial::is_denial(&error) => {
                denial::report(&self.shared.recorder, &object.reference(), &error)
            }
            result => result?,
        }

        // A refresh may have delivered other credentials, with other deadlines.
        if let Some(object) = self.alive(object).filter(|_| has_refreshed && !work.cancelled.is_cancelled()) {
            credentials = Box::pin(self.credential_status(&object)).await?;
        }
        let next_look =
            credentials.next_look(self.shared.clock.now()).into_iter().chain(self.next_check(object)).min();
        let outcome = match (outcome, next_look) {
            (Outcome::Done, Some(wait)) => Outcome::After(wait),
            (Outcome::After(other), Some(wait)) => Outcome::After(wait.min(other)),
            (outcome, _) => outcome,
        };

        if !work.cancelled.is_cancelled() {
            self.patch_metadata(object, None).await?;
            Box::pin(self.end_restore(object)).await?;
        }
        Ok(outcome)
    }

    /// Deletes the target if the policy says so, then removes the finalizer. No store is called.
    async fn finalize(&self, object: &ExternalSecret) -> Result<Outcome, ApiError> {
        self.searches.end(&object.key);
        self.discard_undelivered(object).await;
        let other_finalizers: Vec<&String> =
            object.finalizers.iter().filter(|finalizer| *finalizer != FINALIZER).collect();
        if other_finalizers.len() == object.finalizers.len() {
            return Ok(Outcome::Done);
        }

        // `kubectl delete --cascade=orphan` asks for the target to stay.
        let orphans = Propagation::shown(&object.finalizers) == Some(Propagation::Orphan);
        // The caches say whether a successor needs the target.
        if !orphans
            && may_lose_target(object)
            && let Err(stale) = self.shared.caches.require_current_writers()
        {
            let message =
                format!("{stale}; kubectl delete --cascade=orphan does not wait, and keeps the target");
            self.event(object, coffer_runtime::events::Severity::Warning, "DeletionPostponed", message);
            return Ok(Outcome::After(STALE_PAUSE));
        }

        // The child of a ClusterExternalSecret may have to make way for a successor. That can write any Secret without
        // generated values again, so the cache is enough to spare most deletions the requests.
        let is_wanted = self.shared.child_names.lock().values().any(|name| *name == object.key.name);
        let may_have_generated_values =
            || object.spec.as_deref().ok().is_none_or(|spec| Stored::is_needed(&self.shared, object, spec));
        if !orphans
            && (is_wanted || may_have_generated_values())
            && cluster::make_way(&self.shared, &EXTERNAL_SECRETS, &object.key, &object.uid, FINALIZER).await?
        {
            return Ok(Outcome::Done);
        }

        if !orphans {
            Box::pin(credential::act::notes::note_copies(&self.shared, object)).await?;
        }
        Box::pin(self.record_deletion(object)).await?;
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
