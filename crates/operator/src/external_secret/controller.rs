//! The shell around [`super::machine`]: the queue, finalizers and deletion.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use coffer_model::secret::Secret;
use coffer_resolver::EXTERNAL_SECRETS;
use coffer_resolver::spec::{DeletionPolicy, ExternalSecret, Spec};
use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_runtime::events::Severity;
use coffer_runtime::informer::Change;
use coffer_runtime::queue::{Outcome, Remark, Urgency, Work, WorkQueue};
use coffer_types::time::Timestamp;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};
use tokio::sync::Semaphore;

use super::provenance::{self, Provenance};
use super::release::Release;
use super::rotation::Visit;
use super::target::Own;
use super::triggers::{Indexes, Writing, counts};
use super::{status, takeover};
use crate::cascade::Propagation;
use crate::cluster;
use crate::generator::{Run, Undelivered};
use crate::generator_state::Holder;
use crate::shared::{FIELD_MANAGER, Shared};
use crate::watches::Watches;

pub(crate) const FINALIZER: &str = "externalsecrets.external-secrets.io/externalsecret-cleanup";

/// The queue of ExternalSecrets; see [`ExternalSecret::lane`].
pub(crate) type Queue = WorkQueue<ObjectKey, u64>;

/// The controller.
pub(crate) struct Controller {
    pub(super) this: Weak<Self>,
    pub(super) shared: Arc<Shared>,
    pub(super) watches: Watches,
    pub(super) queue: Arc<Queue>,
    pub(super) memory: Mutex<HashMap<ObjectKey, Box<Memory>>>,
    pub(super) indexes: Mutex<Indexes>,
    /// The searches for holders that may run at once.
    pub(super) searches: Arc<Semaphore>,
}

/// What is known of an ExternalSecret beyond its object: saves reads and writes, never needed to be right.
#[derive(Default)]
pub(super) struct Memory {
    pub(super) secret: Option<Seen>,
    /// What of the Secret is ours: the rest concerns nobody here.
    pub(super) own: Option<Own>,
    /// The provenance annotation as it was last seen, for a Secret that loses it.
    provenance: Option<Box<str>>,
    /// Whether the Secret was checked for generated values without a record.
    pub(super) is_backfilled: bool,
    /// Whether the Secret was seen with a record that is not from the last refresh, as after a restore.
    pub(super) awaits_acceptance: bool,
    /// The content hash of the generic target as the API server stored it.
    pub(super) generic_hash: Option<Box<str>>,
    /// The fingerprint of the template sources at the last sync.
    pub(super) sources: Option<u64>,
    /// A digest of the version that the last refresh was for.
    pub(super) attempted: Option<u64>,
    /// The monotonic time of the last event that no pass has dealt with. No read from before it is shared.
    pub(super) noticed: Option<Duration>,
    /// The generated values of the last refresh, if it failed.
    pub(super) undelivered: Option<Box<Undelivered>>,
    /// Whether another ExternalSecret has left its target, and may have overwritten a key before.
    pub(super) has_lost_neighbour: bool,
    /// Whether the last refresh failed.
    pub(super) failed: bool,
    /// The exact time of the last refresh; the object holds whole seconds.
    pub(super) refreshed: Option<Timestamp>,
    /// Its Secret is being written: the watch may tell of that before the answer comes.
    pub(super) writing: Option<Writing>,
    /// Whether its Secret may have credentials that the cache does not show yet.
    pub(super) has_credentials: bool,
    /// The restarts and searches of its rotation.
    pub(super) visit: Option<Box<Visit>>,
}

/// The version of the Secret that was last read or written.
#[derive(Debug, Clone, Copy)]
pub(super) struct Seen {
    /// A digest of its key and resourceVersion.
    version: u64,
    pub(super) intact: bool,
    /// The fingerprint of the content that it is known to hold.
    pub(super) content: Option<u64>,
}

impl Memory {
    pub(super) fn saw(&mut self, key: &ObjectKey, version: &str, intact: bool, content: Option<u64>) {
        self.secret = Some(Seen { version: coffer_model::hash::digest(&(key, version)), intact, content });
    }

    pub(super) fn saw_provenance(&mut self, owner: &ExternalSecret, secret: &Secret) {
        if let Some(record) = secret.annotation(&provenance::annotation(owner)) {
            self.provenance = Some(record.into());
        }
    }

    /// The provenance annotation as it was last seen.
    pub(super) fn provenance(&self) -> Option<Provenance> {
        serde_json::from_str(self.provenance.as_deref()?).ok()
    }

    /// `secret` with the annotation that it has lost, as with `kubectl replace`, if it still has the generated values.
    pub(super) fn with_provenance(&self, owner: &ExternalSecret, spec: &Spec, secret: Secret) -> Secret {
        let name = provenance::annotation(owner);
        let Some(record) = self.provenance.as_deref().filter(|_| secret.annotation(&name).is_none()) else {
            return secret;
        };
        let mut restored = secret.clone();
        restored.metadata.annotations.get_or_insert_default().insert(name, record.to_owned());
        let applies =
            |it: Provenance| it.is_by(owner) && it.locates(spec) && it.accounts_for(spec, &restored);
        if Provenance::of(&restored, owner).is_some_and(applies) { restored } else { secret }
    }

    pub(super) fn seen(&self, key: &ObjectKey, version: &str) -> Option<Seen> {
        self.secret.filter(|seen| seen.version == coffer_model::hash::digest(&(key, version)))
    }
}

impl Controller {
    pub(crate) fn new(watches: Watches, queue: Arc<Queue>) -> Arc<Self> {
        Arc::new_cyclic(|this| Self {
            this: this.clone(),
            shared: watches.shared.clone(),
            watches,
            queue,
            memory: Mutex::default(),
            indexes: Mutex::default(),
            searches: Arc::new(Semaphore::new(2)),
        })
    }

    /// Reads or changes what is remembered about `object`.
    pub(super) fn remember<R>(&self, object: &ExternalSecret, access: impl FnOnce(&mut Memory) -> R) -> R {
        let mut all = self.memory.lock();
        match all.get_mut(&object.key) {
            Some(memory) => access(memory),
            None => access(all.entry(object.key.clone()).or_default()),
        }
    }

    /// One reconciliation.
    pub(crate) async fn reconcile(self: Arc<Self>, work: Work<ObjectKey>) -> Outcome {
        let started = self.shared.clock.monotonic();
        // Every failure passes through `failed`. Any other retry only waits.
        Remark::Stale.record();
        let (name, namespace) = (&work.key.name, &work.key.namespace);
        let abandoned = async {
            work.cancelled.cancelled().await;
            self.shared.clock.sleep(crate::shutdown::GRACE).await;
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
        let metrics = &self.shared.metrics;
        if self.shared.caches.external_secrets.get(&work.key).is_some() {
            metrics.synced(name, namespace);
            metrics.external_secret.took(
                name,
                namespace,
                self.shared.clock.monotonic().saturating_sub(started),
            );
        }
        outcome
    }

    async fn pass(&self, work: &Work<ObjectKey>) -> Outcome {
        let key = &work.key;
        let Some(object) = self.shared.caches.external_secrets.get(key) else {
            self.shared.metrics.forget(&key.name, &key.namespace);
            self.memory.lock().remove(key);
            return Outcome::Done;
        };
        let object = Box::pin(self.shared.resolver.with_random_texts(&object)).await.map_or(object, Arc::new);
        let result =
            if object.deleting { self.finalize(&object).await } else { self.maintain(&object, work).await };
        match result {
            Ok(outcome) => outcome,
            Err(error) if error.is_conflict() => Outcome::Retry,
            Err(error) => {
                self.failed(&object, &error.message);
                Outcome::Retry
            }
        }
    }

    async fn maintain(&self, object: &ExternalSecret, work: &Work<ObjectKey>) -> Result<Outcome, ApiError> {
        if !self.shared.manages(object) {
            self.remember(object, |memory| memory.visit = None);
            return Ok(self.ignore(object));
        }
        // That edit queues the object again.
        if Box::pin(self.take_request(object)).await? {
            return Ok(Outcome::Done);
        }
        if self.awaits_release(object) {
            return Ok(Outcome::Retry);
        }
        // Only this policy has anything to clean up. For the others, the finalizer shares a request with the
        // source versions.
        if deleting_spec(object).is_some() {
            self.patch_metadata(object, None).await?;
        }
        let released = Box::pin(self.release(object)).await;
        let mut standing = Box::pin(self.standing(object)).await?;
        let (outcome, has_refreshed) = self.refresh(object, &standing, &work.cancelled).await?;
        released?;
        if let Some(object) = self.alive(object).filter(|_| has_refreshed && !work.cancelled.is_cancelled()) {
            standing = Box::pin(self.standing(&object)).await?;
        }
        let outcome = match (outcome, standing.next_look(self.shared.clock.now())) {
            (Outcome::Done, Some(wait)) => Outcome::After(wait),
            (Outcome::After(other), Some(wait)) => Outcome::After(wait.min(other)),
            (outcome, _) => outcome,
        };
        if !work.cancelled.is_cancelled() {
            self.patch_metadata(object, None).await?;
            Box::pin(self.accept(object)).await?;
            Box::pin(self.anchor(object)).await?;
            Box::pin(self.backfill(object)).await?;
            Box::pin(self.end_restore(object)).await?;
            Box::pin(self.suspend_interval(object)).await?;
        }
        Ok(outcome)
    }

    /// The newest state of `object`, unless its deletion has begun.
    pub(super) fn alive(&self, object: &ExternalSecret) -> Option<Arc<ExternalSecret>> {
        self.shared
            .caches
            .external_secrets
            .get(&object.key)
            .filter(|now| now.uid == object.uid && !now.deleting)
    }

    /// Adds the finalizer and, if given, sets or removes the source versions. Sends at most one request.
    pub(super) async fn patch_metadata(
        &self,
        object: &ExternalSecret,
        source_versions: Option<Option<&str>>,
    ) -> Result<(), ApiError> {
        let Some(object) = self.alive(object) else { return Ok(()) };
        let recorded = object.source_versions.as_deref();
        let annotation =
            source_versions.and_then(|wanted| status::versions_patch(&object.uid, recorded, wanted));
        if !object.finalizers.iter().any(|finalizer| finalizer == FINALIZER) {
            let mut both = annotation.clone().unwrap_or_default();
            both["metadata"]["resourceVersion"] = object.resource_version.as_str().into();
            both["metadata"]["finalizers"] =
                object.finalizers.iter().map(String::as_str).chain([FINALIZER]).collect();
            match self.patch(&object.key, "", &both).await {
                // The annotation alone cannot conflict. The finalizer follows at the end of the pass.
                Err(error) if error.is_conflict() && annotation.is_some() => {}
                result => return result,
            }
        }
        match annotation {
            Some(patch) => self.patch(&object.key, "", &patch).await,
            None => Ok(()),
        }
    }

    /// Patches an ExternalSecret, unless it is gone, and caches the response.
    pub(super) async fn patch(
        &self,
        key: &ObjectKey,
        subresource: &str,
        patch: &Json,
    ) -> Result<(), ApiError> {
        let response = match self
            .shared
            .api
            .merge_patch(&EXTERNAL_SECRETS, key, subresource, patch, FIELD_MANAGER)
            .await
        {
            Err(error) if error.is_not_found() => return Ok(()),
            result => result?,
        };
        let cache = &self.shared.caches.external_secrets;
        let (Some(old), Some(new)) =
            (cache.get(key), self.shared.caches.keep_external_secret(response, &self.shared.resolver.engine))
        else {
            return Ok(());
        };
        let edited = counts(&old, &new.object);
        cache.write_through(new);
        // The cache now ignores the watch event of an edit that the response already contained.
        if edited {
            self.changed(&Change { key, old: Some(old), new: cache.get(key) });
        }
        Ok(())
    }

    /// Deletes the target if the policy says so, then removes the finalizer. No store is called.
    async fn finalize(&self, object: &ExternalSecret) -> Result<Outcome, ApiError> {
        self.remember(object, |memory| memory.visit = None);
        self.discard_undelivered(object).await;
        let left: Vec<&String> =
            object.finalizers.iter().filter(|finalizer| *finalizer != FINALIZER).collect();
        if left.len() == object.finalizers.len() {
            return Ok(Outcome::Done);
        }
        // `kubectl delete --cascade=orphan` asks for the target to stay.
        let orphans = Propagation::shown(&object.finalizers) == Some(Propagation::Orphan);
        // A child can write any other Secret again, so the cache is enough to spare most deletions the requests.
        let is_wanted = self.shared.child_names.lock().values().any(|name| *name == object.key.name);
        if !orphans
            && (is_wanted || takeover::has_generated_values(object, None))
            && cluster::make_way(&self.shared, &EXTERNAL_SECRETS, &object.key, &object.uid, FINALIZER).await?
        {
            return Ok(Outcome::Done);
        }
        let uncopied =
            if orphans { Default::default() } else { Box::pin(self.find_uncopied(object)).await? };
        if self.release(object).await? == Release::Postponed {
            // A change of the successor's status wakes nobody.
            return Ok(Outcome::After(Duration::from_secs(30)));
        }
        match deleting_spec(object).filter(|_| !orphans).map(|spec| &spec.target.manifest) {
            Some(None) => _ = self.delete_own(object, &object.target()).await?,
            Some(Some(kind)) if self.shared.settings.generic_targets => {
                _ = self.delete_generic(object, kind).await?;
            }
            _ => {}
        }
        self.note_uncopied(object, uncopied).await?;
        let patch = json!({"metadata": {"uid": object.uid, "resourceVersion": object.resource_version, "finalizers": left}});
        self.patch(&object.key, "", &patch).await.map(|()| Outcome::Done)
    }

    /// Has the credentials revoked that were issued for `object` and never delivered.
    pub(super) async fn discard_undelivered(&self, object: &ExternalSecret) {
        if let Some(undelivered) = self.remember(object, |memory| memory.undelivered.take()) {
            Run::new(&self.shared, object.reference(), Holder::target_of(object)).give_up(*undelivered).await;
        }
    }

    pub(super) fn failed(&self, object: &ExternalSecret, why: &str) {
        let (name, namespace) = (&object.key.name, &object.key.namespace);
        self.shared.metrics.failed(name, namespace);
        Remark::Failed.record();
        tracing::warn!(name, namespace, why, "reconciling an ExternalSecret failed");
    }

    pub(super) fn event(
        &self,
        object: &ExternalSecret,
        severity: Severity,
        reason: &str,
        message: impl Into<String>,
    ) {
        self.shared.recorder.record(&object.reference(), severity, reason, message);
    }
}

/// The spec, if it has `deletionPolicy: Delete`.
fn deleting_spec(object: &ExternalSecret) -> Option<&Spec> {
    object.spec.as_deref().ok().filter(|spec| spec.target.deletion == DeletionPolicy::Delete)
}
