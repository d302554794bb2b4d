//! The stores of all resources of one server.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use coffer_types::time::Clock;
use futures::future::{join, join_all};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::cache::CHECK_PERIOD;
use crate::clusters::Clusters;
use crate::compactor::Compactor;
use crate::key::KeyError;
use crate::kv::{Kv, Revision};
use crate::registry::sealing::InUse;
pub use crate::registry::sealing::Transformers;
use crate::registry::{REUSE_DURATION, ResourceConfig, Reuse, Store};
use crate::shared::Shared;
use crate::statistics::{Histogram, LEASE_OBJECTS, Observed, Statistics};
use crate::stored_resource::StoredResource;

/// Opens the [`Store`] of each resource once, and holds what they share: the key-value stores, the encryption
/// configuration and the lease settings.
pub struct Storage {
    clusters: Clusters,
    /// The state that the resources of one etcd cluster share, in the order of `clusters`.
    shared: Vec<Arc<Shared>>,
    reuse: Arc<Reuse>,
    prefix: String,
    in_use: Arc<InUse>,
    stores: Mutex<HashMap<(String, String), Arc<Store>>>,
}

/// The settings for [`Storage::new`].
pub struct StorageConfig<'a> {
    /// The key-value stores, and which resources each one holds.
    pub clusters: Clusters,
    /// The source of time.
    pub clock: Arc<dyn Clock>,
    /// The prefix of all keys, as in `--etcd-prefix`.
    pub prefix: &'a str,
    /// Provides the transformer that encrypts each resource.
    pub transformers: Transformers,
    /// For how long new expiring objects share a lease, as in `--lease-reuse-duration-seconds`.
    pub lease_reuse: Duration,
}

impl<'a> StorageConfig<'a> {
    /// Returns the settings for a single key-value store, with kube-apiserver's defaults.
    pub fn single(
        kv: Arc<dyn Kv>,
        clock: Arc<dyn Clock>,
        prefix: &'a str,
        transformers: Transformers,
    ) -> Self {
        Self { clusters: Clusters::one(kv), clock, prefix, transformers, lease_reuse: REUSE_DURATION }
    }
}

impl Storage {
    /// Creates the storage from `config`. It opens no resource yet.
    pub fn new(config: StorageConfig<'_>) -> Arc<Self> {
        let StorageConfig { clusters, clock, prefix, transformers, lease_reuse } = config;
        let shared =
            |kv: &Arc<dyn Kv>| Shared::new(kv.clone(), clock.clone(), crate::health::probe_key(prefix));
        Arc::new(Self {
            shared: clusters.all().iter().map(shared).map(Arc::new).collect(),
            clusters,
            reuse: Arc::new(Reuse { duration: lease_reuse, shared_by: Histogram::new(LEASE_OBJECTS) }),
            prefix: prefix.to_owned(),
            in_use: InUse::new(transformers),
            stores: Mutex::default(),
        })
    }

    /// Returns the store of a resource. The first call opens it with `config`, which needs a tokio runtime.
    pub fn open(&self, config: ResourceConfig) -> Result<Arc<Store>, KeyError> {
        let id = (config.group.clone(), config.resource.clone());
        let mut stores = self.stores.lock();
        if let Some(store) = stores.get(&id) {
            return Ok(store.clone());
        }

        let cluster =
            self.clusters.index_of(StoredResource::of(&config.group, &config.resource), config.origin);
        let shared = self.shared[cluster].clone();
        let store = Store::open(config, &self.prefix, self.in_use.clone(), shared, self.reuse.clone())?;
        stores.insert(id, store.clone());
        Ok(store)
    }

    /// Closes a resource's store. Its watches end, and the next [`Storage::open`] creates a new store.
    pub fn close(&self, group: &str, resource: &str) {
        let store = self.stores.lock().remove(&(group.to_owned(), resource.to_owned()));
        if let Some(store) = store {
            store.close();
        }
    }

    /// Makes the next [`Storage::open`] of a resource create a new store. The present one serves the requests that
    /// hold it, and closes when the last of them drops it.
    pub fn detach(&self, group: &str, resource: &str) {
        let store = self.stores.lock().remove(&(group.to_owned(), resource.to_owned()));
        drop(store);
    }

    /// Replaces the encryption configuration of all resources atomically. An object that was unreadable is tried again
    /// at its next read.
    pub fn set_transformers(&self, transformers: Transformers) {
        self.in_use.replace(transformers);
        // An idle resource would otherwise keep the old keys in memory.
        for store in self.stores.lock().values() {
            store.refresh_transformer();
        }
    }

    /// Whether the caches of all open stores are filled.
    pub fn ready(&self) -> bool {
        self.not_ready().is_empty()
    }

    /// The open resources whose caches are not filled, as `resource.group`.
    pub fn not_ready(&self) -> Vec<String> {
        let stores = self.stores.lock();
        let unready = stores.iter().filter(|(_, store)| !crate::registry::Registry::ready(&***store));
        let mut names: Vec<_> =
            unready.map(|((group, resource), _)| coffer_types::status::qualified(group, resource)).collect();
        names.sort_unstable();
        names
    }

    /// Returns the number of unreadable objects for each `resource.group` that has any.
    pub fn unreadable(&self) -> Vec<(String, usize)> {
        let stores = self.stores.lock();
        let counts = stores.iter().map(|((group, resource), store)| {
            (coffer_types::status::qualified(group, resource), store.unreadable())
        });
        let mut counts: Vec<_> = counts.filter(|(_, count)| 0 < *count).collect();
        counts.sort_unstable();
        counts
    }

    /// Returns the size and counters of each open store's cache, sorted by group and resource.
    pub fn statistics(&self) -> Vec<Statistics> {
        let stores: Vec<_> = self.stores.lock().values().cloned().collect();
        let mut all: Vec<_> = stores.iter().map(|store| store.statistics()).collect();
        all.sort_unstable_by(|one, other| (&one.group, &one.resource).cmp(&(&other.group, &other.resource)));
        all
    }

    /// Returns the histogram of how many objects have shared each lease, observed when the lease is replaced.
    pub fn lease_objects(&self) -> Observed {
        self.reuse.shared_by.observed()
    }

    /// Returns how many requests for current revisions were sent to the stores. Concurrent consistent reads share one.
    pub fn round_trips(&self) -> u64 {
        self.shared.iter().map(|shared| shared.round_trips.made()).sum()
    }

    /// The key-value stores, and which resources each one holds.
    pub fn clusters(&self) -> &Clusters {
        &self.clusters
    }

    /// How often each aesgcm key, by name, has encrypted since the start of the process.
    pub fn key_writes(&self) -> Vec<(String, u64)> {
        self.in_use.key_writes().all()
    }

    /// Returns the reason why one of the key-value stores currently rejects writes, if one does.
    pub async fn alarm(&self) -> Option<String> {
        join_all(self.clusters.all().iter().map(|kv| kv.alarm())).await.into_iter().flatten().next()
    }

    /// Records that the main store was compacted up to `revision`, so that the caches reject older lists as the store
    /// does.
    pub fn note_compacted(&self, revision: Revision) {
        self.shared[0].note_compacted(revision);
    }

    /// Until `stop`, compacts each key-value store every `compaction_interval` (never if that is zero), and compares
    /// each cache with its store every [`CHECK_PERIOD`].
    pub async fn maintain(self: Arc<Self>, compaction_interval: Duration, stop: CancellationToken) {
        let compactors = self.shared.iter().cloned().map(|shared| {
            let kv = shared.kv.clone();
            let clock = shared.clock.clone();
            let compacted = Box::new(move |revision| shared.note_compacted(revision));
            Compactor::new(kv, clock, compaction_interval, compacted).run(stop.clone())
        });
        join(join_all(compactors), stop.run_until_cancelled(self.check_caches())).await;
    }

    async fn check_caches(&self) {
        loop {
            self.shared[0].clock.sleep(CHECK_PERIOD).await;
            let stores: Vec<_> = self.stores.lock().values().cloned().collect();
            // The checks run one at a time, since no request waits for them.
            for store in stores {
                store.check_cache().await;
            }
        }
    }
}
