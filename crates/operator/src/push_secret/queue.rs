//! The cache of PushSecrets, and which change queues which of them.

use std::sync::Arc;

use coffer_model::eso::store::StoreKey;
use coffer_model::hash;
use coffer_resolver::stores::Store;
use coffer_runtime::api::ObjectKey;
use coffer_runtime::events::Severity;
use coffer_runtime::informer::{Change, Informer};
use coffer_runtime::queue::{Urgency, WorkQueue};
use serde_json::Value as Json;

use super::follow::SourceChanges;
use super::locks::Locks;
use super::orphaning::Deletions;
use crate::api::object::{Meta, kept};
use crate::context::caches::SecretMeta;
use crate::context::shared::Shared;
use crate::outage::StoreOutages;
use crate::push_record::address::Location;
use crate::push_record::ledger::Ownership;
use crate::push_record::object::{PUSH_SECRETS, PushSecret};

/// One item in the queue of the PushSecret controller.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) enum Task {
    Push(ObjectKey),
    StoreFinalizer(StoreKey),
}

impl Task {
    fn tenant(&self) -> u64 {
        hash::digest(match self {
            Self::Push(key) => &key.namespace,
            Self::StoreFinalizer(key) => &key.namespace,
        })
    }
}

/// What the reconciles of all PushSecrets share.
pub(super) struct PushSecrets {
    pub(super) shared: Arc<Shared>,
    /// PushSecrets with the same stores share a lane, so a slow store delays only those that use it.
    pub(super) queue: Arc<WorkQueue<Task, Vec<StoreKey>>>,
    pub(super) cache: Informer<PushSecret>,
    pub(super) locks: Locks,
    pub(super) source_changes: SourceChanges,
    pub(super) deletions: Deletions,
    pub(super) outages: StoreOutages,
}

impl PushSecrets {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self {
            queue: shared.queue("pushsecret", Task::tenant),
            shared,
            cache: Informer::default(),
            locks: Locks::default(),
            source_changes: SourceChanges::default(),
            deletions: Deletions::default(),
            outages: StoreOutages::default(),
        }
    }

    /// Queues a PushSecret that was edited, its rivals, and the stores whose finalizers may have to change.
    pub(super) fn changed(&self, old: Option<&PushSecret>, new: Option<&PushSecret>) {
        let orphaned = self.deletions.observe(old.map(|old| &old.meta), new.map(|new| &new.meta));
        let edited = orphaned || old.zip(new).is_none_or(|(old, new)| old.meta.differs(&new.meta));
        if edited && let Some(object) = new.or(old) {
            self.enqueue(object);
        }
        if let Some(old) = old {
            self.wake_rivals(old, new);
        }
        let same_stores = old.zip(new).is_some_and(|(old, new)| {
            old.status.synced_push_secrets.stores().eq(new.status.synced_push_secrets.stores())
        });
        if edited || !same_stores {
            let deleting = old.into_iter().chain(new).filter(|object| object.deletes());
            for store in deleting.flat_map(|object| self.stores_of(object)) {
                self.queue.add(Task::StoreFinalizer(store), Vec::new(), Urgency::Fresh);
            }
        }
    }

    /// Queues the other PushSecrets at the addresses whose value `old` may have overwritten, if they can now restore it
    /// or have not noticed.
    fn wake_rivals(&self, old: &PushSecret, new: Option<&PushSecret>) {
        let mut changed = Vec::new();
        for receipt in old.ledger.receipts().filter(|receipt| receipt.ownership.is_written()) {
            let now = new.and_then(|new| new.ledger.get(&receipt.key()));
            if now.is_none_or(|now| now.input != receipt.input) {
                changed.extend(receipt.location.as_ref().map(|at| (at, now.is_none())));
            }
        }
        if changed.is_empty() {
            return;
        }
        let rivals = self.cache.select("", |_, other| {
            let wants = |(at, is_given_up): &(&Location, bool)| {
                // Two PushSecrets that have both written there would wake each other forever.
                let mut receipts =
                    other.ledger.near(at).filter(|it| *is_given_up || it.ownership == Ownership::Equal);
                receipts.any(|it| !it.stale && it.overlaps(at))
            };
            (old.lives_beside(other) && changed.iter().any(wants)).then(|| other.clone())
        });
        for rival in rivals {
            self.push_again(&rival);
        }
    }

    /// Queues the finalizer of a store that has changed, and the PushSecrets that use it if the change matters to
    /// them.
    pub(super) fn store_changed(&self, change: &Change<'_, Store>) {
        let Some(store) = &change.new else { return };
        self.queue.add(Task::StoreFinalizer(store.key.clone()), Vec::new(), Urgency::Fresh);
        let is_same = |old: &Arc<Store>| {
            (old.generation, old.deleting, &old.labels, old.is_ready())
                == (store.generation, store.deleting, &store.labels, store.is_ready())
        };
        if !change.old.as_ref().is_some_and(is_same) {
            self.users_of(store).iter().for_each(|object| self.enqueue(object));
        }
    }

    /// Queues the PushSecrets whose source may be the changed Secret. The initial list queues none. A deleted
    /// source waits for the interval, because it may be recreated.
    pub(super) fn secret_changed(&self, change: &Change<'_, SecretMeta>) {
        if change.new.is_some() && self.shared.caches.secrets.has_synced() {
            let now = self.shared.clock.monotonic();
            let follows = |_: &ObjectKey, object: &Arc<PushSecret>| {
                self.source_changes.notice(object, &change.key.name, now).then(|| object.clone())
            };
            self.cache.select(&change.key.namespace, follows).iter().for_each(|object| self.enqueue(object));
        }
    }

    pub(super) fn users_of(&self, store: &Store) -> Vec<Arc<PushSecret>> {
        self.cache.select(&store.key.namespace, |_, object| object.uses(store).then(|| object.clone()))
    }

    fn stores_of(&self, object: &PushSecret) -> Vec<StoreKey> {
        let caches = &self.shared.caches;
        let used = |_: &ObjectKey, store: &Arc<Store>| object.uses(store).then(|| store.key.clone());
        [caches.secret_stores.select(&object.meta.namespace, used), caches.cluster_stores.select("", used)]
            .concat()
    }

    /// Notes that `object` has failed in an outage of one of its stores.
    pub(super) fn note_outage(&self, object: &PushSecret) {
        self.outages.add(&object.meta.key(), hash::digest(&self.stores_of(object)));
    }

    /// Notes that `object` has been pushed, and ends the back-off of the others that an outage of its stores has failed.
    pub(super) fn end_outage(&self, object: &PushSecret) {
        let stores = self.stores_of(object);
        for key in self.outages.end(&object.meta.key(), hash::digest(&stores)) {
            // An earlier attempt would only meet the rate limit of pushes, and back off again.
            self.source_changes.mark_changed(&key);
            let wait = self.source_changes.wait(&key, self.shared.clock.monotonic()).unwrap_or_default();
            self.queue.add_after(Task::Push(key), stores.clone(), wait);
        }
    }

    /// Requests a push, even if none is due.
    pub(super) fn push_again(&self, object: &PushSecret) {
        self.source_changes.mark_changed(&object.meta.key());
        self.enqueue(object);
    }

    fn enqueue(&self, object: &PushSecret) {
        let urgency = if object.meta.is_deleting() { Urgency::Deletion } else { Urgency::Fresh };
        self.queue.add(Task::Push(object.meta.key()), self.stores_of(object), urgency);
    }

    pub(super) fn event(&self, meta: &Meta, severity: Severity, reason: &str, message: &str) {
        let recorder = self.shared.recorder.with_source("pushsecret");
        recorder.record(&meta.reference(&PUSH_SECRETS), severity, reason, message);
    }

    /// Caches a response of the API server. With an outdated status, the next reconcile would run a generator again.
    pub(super) fn write_through(&self, old: &PushSecret, response: &Json) -> Option<Arc<PushSecret>> {
        let kept = kept(response, PushSecret::parse)?;
        let object = Arc::new(kept.object.clone());
        self.cache.write_through(kept);
        // The watch now skips all events up to this version, including edits by others.
        self.changed(Some(old), self.cache.get(&old.meta.key()).as_deref());
        Some(object)
    }
}
