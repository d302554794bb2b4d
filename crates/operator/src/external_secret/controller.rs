//! The state of the controller, and its writes to the ExternalSecret itself.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use coffer_model::annotations::history::Trigger;
use coffer_model::annotations::rotation::ConsumerWarning;
use coffer_model::secret::Secret;
use coffer_resolver::EXTERNAL_SECRETS;
use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_runtime::events::Severity;
use coffer_runtime::informer::Change;
use coffer_runtime::queue::{QueueConfig, Remark, WorkQueue};
use coffer_types::time::Timestamp;
use parking_lot::Mutex;
use serde_json::Value as Json;

use super::indexes::Indexes;
use super::status;
use super::target::Own;
use crate::context::shared::{FIELD_MANAGER, Shared};
use crate::context::watches::Watches;
use crate::credential::act::issue::{Run, Undelivered};
use crate::credential::act::searches::Searches;
use crate::credential::act::undo::TargetWriter;
use crate::credential::ledger::record::Destination;
use crate::credential::observe::login::{Accepted, Checks, Pause};
use crate::credential::plan::failing::Failing;
use crate::credential::report::mirror::Mirror;
use crate::outage::StoreOutages;

pub(crate) const FINALIZER: &str = "externalsecrets.external-secrets.io/externalsecret-cleanup";

/// The work queue of ExternalSecrets. Each is queued in its [lane](ExternalSecret::lane), so that a slow store delays
/// only the objects that use it.
pub(crate) type Queue = WorkQueue<ObjectKey, u64>;

/// The state that all reconciles of ExternalSecrets share.
pub(crate) struct Controller {
    pub(super) this: Weak<Self>,
    pub(super) shared: Arc<Shared>,
    pub(super) watches: Watches,
    pub(super) queue: Arc<Queue>,
    /// The queue of Coffer's own Secrets that [`crate::sweeper`] has to check for deletion.
    pub(crate) sweeps: Arc<WorkQueue<ObjectKey, ()>>,
    pub(crate) mirror: Arc<Mirror>,
    pub(super) searches: Searches,
    pub(super) memory: Mutex<HashMap<ObjectKey, Box<Memory>>>,
    pub(super) indexes: Mutex<Indexes>,
    pub(super) outages: StoreOutages,
}

/// What this process caches about one ExternalSecret. It saves reads and writes, and is lost at a restart.
#[derive(Default)]
pub(super) struct Memory {
    /// The version of the target Secret that was last read or written.
    pub(super) secret: Option<Seen>,
    /// The part of the target Secret that this ExternalSecret has written.
    pub(super) own: Option<Own>,
    /// For a target that is not a Secret, the hash of its content as the API server stored it.
    pub(super) generic_hash: Option<Box<str>>,
    /// A digest of the version for which the target's tracking labels and annotations of deployment tools, such as Argo
    /// CD, were last corrected.
    pub(super) marks_corrected: Option<u64>,
    /// The fingerprint of the template sources at the last sync.
    pub(super) sources: Option<u64>,
    /// A digest of the version that the last refresh was for.
    pub(super) attempted: Option<u64>,
    /// Whether somebody has requested a refresh since that attempt.
    pub(super) is_requested: bool,
    /// The monotonic time of the last watch event that no reconcile has handled yet. A refresh does not reuse a
    /// store's response from before that time.
    pub(super) noticed: Option<Duration>,
    /// The generated values of the last refresh, if it failed.
    pub(super) undelivered: Option<Box<Undelivered>>,
    /// Whether another ExternalSecret has stopped writing the same target, and may have overwritten one of its keys
    /// before.
    pub(super) has_lost_neighbour: bool,
    /// Whether the last refresh failed.
    pub(super) failed: bool,
    /// Since when its refreshes have been failing. This is tracked only if it has a rotation.
    pub(super) failing: Option<Box<Failing>>,
    /// The wait after a failed login check.
    pub(super) pause: Option<Box<Pause>>,
    /// The credentials that wait for their `deliveryDelay`.
    pub(super) accepted: Option<Box<Accepted>>,
    /// The periodic checks of its current credentials.
    pub(super) checks: Option<Box<Checks>>,
    /// The exact time of the last refresh; the object holds whole seconds.
    pub(super) refreshed: Option<Timestamp>,
    /// When the last successful refresh ended.
    pub(super) read: Option<Timestamp>,
    /// Whether the server has rejected a value from a store, which has not been read since.
    pub(super) is_rejected: bool,
    /// Whether a change of a password in place may be unfinished, although the cache does not show its record.
    pub(super) is_changing: bool,
    /// Set while its Secret is being written, because the watch event can arrive before the response.
    pub(super) writing: Option<Writing>,
    /// Whether its Secret may have credentials that the cache does not show yet.
    pub(super) has_credentials: bool,
    /// Whether the last step of its rotation could not read or write the companion.
    pub(super) was_blocked: bool,
    /// What caused the last delivery. It is reset once the rotation's history has recorded it.
    pub(super) trigger: Trigger,
    /// The workloads that read only the password of its login and not the user name, if this process has checked them.
    pub(super) password_only: Option<Vec<ConsumerWarning>>,
}

/// What is known about one version of a target Secret.
#[derive(Debug, Clone, Copy)]
pub(super) struct Seen {
    /// A digest of its key and resourceVersion.
    version: u64,
    /// Whether this version still has what the ExternalSecret wrote.
    pub(super) intact: bool,
    /// The fingerprint of the content that it is known to hold.
    pub(super) content: Option<u64>,
}

impl Memory {
    /// Caches what is known about the Secret `key` at the resourceVersion `version`.
    pub(super) fn saw(&mut self, key: &ObjectKey, version: &str, intact: bool, content: Option<u64>) {
        self.secret = Some(Seen { version: coffer_model::hash::digest(&(key, version)), intact, content });
    }

    /// What is cached about the Secret `key`, if it is about the resourceVersion `version`.
    pub(super) fn seen(&self, key: &ObjectKey, version: &str) -> Option<Seen> {
        self.secret.filter(|seen| seen.version == coffer_model::hash::digest(&(key, version)))
    }
}

impl Controller {
    pub(crate) fn new(watches: Watches, queue: Arc<Queue>) -> Arc<Self> {
        Arc::new_cyclic(|this| Self {
            this: this.clone(),
            sweeps: Arc::new(
                WorkQueue::new(QueueConfig::default(), watches.shared.clock.clone())
                    .with_pause(watches.shared.idle.subscribe()),
            ),
            mirror: Mirror::new(watches.shared.clone()),
            searches: Searches::new(queue.clone(), watches.stop.clone()),
            shared: watches.shared.clone(),
            watches,
            queue,
            memory: Mutex::default(),
            indexes: Mutex::default(),
            outages: StoreOutages::default(),
        })
    }

    /// Reads or changes the [`Memory`] of `object` under its lock, and creates it if there is none.
    pub(super) fn with_memory<R>(&self, object: &ExternalSecret, access: impl FnOnce(&mut Memory) -> R) -> R {
        let mut all = self.memory.lock();
        match all.get_mut(&object.key) {
            Some(memory) => access(memory),
            None => access(all.entry(object.key.clone()).or_default()),
        }
    }

    /// The newest cached version of `object`, or `None` if it is gone, recreated or being deleted.
    pub(super) fn alive(&self, object: &ExternalSecret) -> Option<Arc<ExternalSecret>> {
        self.shared
            .caches
            .external_secrets
            .get(&object.key)
            .filter(|now| now.uid == object.uid && !now.deleting)
    }

    /// Adds the finalizer if it is missing, and updates the annotation with the source versions, in one patch.
    ///
    /// `None` leaves the annotation alone, and `Some(None)` removes it. If nothing would change, no request is
    /// sent.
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
        let api = &self.shared.api;
        let response = match api.merge_patch(&EXTERNAL_SECRETS, key, subresource, patch, FIELD_MANAGER).await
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
        let edited = needs_reconcile(&old, &new.object);
        cache.write_through(new);
        // The cache now ignores the watch event of an edit that the response already contained.
        if edited {
            self.changed(&Change { key, old: Some(old), new: cache.get(key) });
        }
        Ok(())
    }

    /// Gives up the credentials that were issued for `object` but never delivered, so that they get revoked.
    pub(super) async fn discard_undelivered(&self, object: &ExternalSecret) {
        if let Some(undelivered) = self.with_memory(object, |memory| memory.undelivered.take()) {
            Run::new(&self.shared, object.reference(), Destination::target_of(object))
                .give_up(*undelivered)
                .await;
        }
    }

    /// Counts a failed reconcile in the metrics and the probes, and logs `why` unless the probes suppress it.
    pub(super) fn failed(&self, object: &ExternalSecret, why: &str) {
        let (name, namespace) = (&object.key.name, &object.key.namespace);
        self.shared.metrics.failed(name, namespace);
        Remark::Failed.record();
        if self.shared.probes.sync_failed(EXTERNAL_SECRETS.kind, &object.key, why) {
            tracing::warn!(name, namespace, why, "reconciling an ExternalSecret failed");
        }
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

#[async_trait]
impl TargetWriter for Controller {
    async fn before_undo(&self, object: &ExternalSecret) {
        self.discard_undelivered(object).await;
        self.with_memory(object, |memory| (memory.own, memory.secret) = (None, None));
    }

    fn before_change_in_place(&self, object: &ExternalSecret) {
        self.with_memory(object, |memory| memory.is_changing = true);
    }

    fn after_undo(&self, object: &ExternalSecret, target: &Secret, keys: Box<[String]>) {
        self.with_memory(object, |memory| memory.own = Some(Own::of(target, keys)));
    }
}

/// A write of the target Secret that is waiting for its response.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Writing {
    /// Whether the watch has reported a change of the Secret in the meantime.
    pub(super) saw_change: bool,
}

/// Whether the change from `old` to `new` calls for a reconcile. A change of the status does not, and neither does
/// the addition of this controller's finalizer.
pub(super) fn needs_reconcile(old: &ExternalSecret, new: &ExternalSecret) -> bool {
    let foreign = |object: &ExternalSecret| -> Vec<String> {
        object.finalizers.iter().filter(|finalizer| *finalizer != FINALIZER).cloned().collect()
    };
    let ours = |object: &ExternalSecret| object.finalizers.iter().any(|finalizer| finalizer == FINALIZER);
    old.uid != new.uid
        || old.generation != new.generation
        || old.labels != new.labels
        || old.annotations != new.annotations
        || foreign(old) != foreign(new)
        || (ours(old) && !ours(new))
        || old.deleting != new.deleting
}
