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

/// Opens each resource's store once and shares what they have in common.
pub struct Storage {
    clusters: Clusters,
    /// One for each of the clusters.
    shared: Vec<Arc<Shared>>,
    reuse: Arc<Reuse>,
    prefix: String,
    in_use: Arc<InUse>,
    stores: Mutex<HashMap<(String, String), Arc<Store>>>,
}

/// What a [`Storage`] is made of.
pub struct StorageConfig<'a> {
    /// Where resources lie.
    pub clusters: Clusters,
    /// Time.
    pub clock: Arc<dyn Clock>,
    /// `--etcd-prefix`.
    pub prefix: &'a str,
    /// What encrypts each resource.
    pub transformers: Transformers,
    /// `--lease-reuse-duration-seconds`.
    pub lease_reuse: Duration,
}

impl Storage {
    /// Over one store, with kube-apiserver's defaults. `prefix` is `--etcd-prefix`.
    pub fn new(
        kv: Arc<dyn Kv>,
        clock: Arc<dyn Clock>,
        prefix: &str,
        transformers: Transformers,
    ) -> Arc<Self> {
        Self::with(StorageConfig {
            clusters: Clusters::one(kv),
            clock,
            prefix,
            transformers,
            lease_reuse: REUSE_DURATION,
        })
    }

    /// As configured.
    pub fn with(config: StorageConfig<'_>) -> Arc<Self> {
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

    /// The store of a resource, opened with `config` at the first call. Needs a tokio runtime.
    pub fn open(&self, config: ResourceConfig) -> Result<Arc<Store>, KeyError> {
        let id = (config.group.clone(), config.resource.clone());
        let mut stores = self.stores.lock();
        if let Some(store) = stores.get(&id) {
            return Ok(store.clone());
        }
        let place = self.clusters.place(StoredResource::of(&config.group, &config.resource), config.origin);
        let shared = self.shared[place].clone();
        let store = Store::open(config, &self.prefix, self.in_use.clone(), shared, self.reuse.clone())?;
        stores.insert(id, store.clone());
        Ok(store)
    }

    /// Closes a resource's store: its watches end, and the next [`Storage::open`] makes a new one.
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

    /// Closes all stores.
    pub fn close_all(&self) {
        for (_, store) in self.stores.lock().drain() {
            store.close();
        }
    }

    /// Uses other transformers from now on, for all resources at the same moment. Objects that could not
    /// be read are tried again when they are next read.
    pub fn set_transformers(&self, transformers: Transformers) {
        self.in_use.replace(transformers);
        // A resource that nobody uses would keep the old keys in memory.
        for store in self.stores.lock().values() {
            store.look_at_transformers();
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

    /// How many stored objects cannot be read, as `resource.group`; resources without any are left out.
    pub fn unreadable(&self) -> Vec<(String, usize)> {
        let stores = self.stores.lock();
        let counts = stores.iter().map(|((group, resource), store)| {
            (coffer_types::status::qualified(group, resource), store.unreadable())
        });
        let mut counts: Vec<_> = counts.filter(|(_, count)| 0 < *count).collect();
        counts.sort_unstable();
        counts
    }

    /// What the caches of all open stores hold and have done, by group and resource.
    pub fn statistics(&self) -> Vec<Statistics> {
        let stores: Vec<_> = self.stores.lock().values().cloned().collect();
        let mut all: Vec<_> = stores.iter().map(|store| store.statistics()).collect();
        all.sort_unstable_by(|one, other| (&one.group, &one.resource).cmp(&(&other.group, &other.resource)));
        all
    }

    /// How many objects shared a lease, each time that one was replaced.
    pub fn lease_objects(&self) -> Observed {
        self.reuse.shared_by.observed()
    }

    /// How many round trips to the store have answered reads that share them.
    pub fn round_trips(&self) -> u64 {
        self.shared.iter().map(|shared| shared.round_trips.made()).sum()
    }

    /// Where resources lie.
    pub fn clusters(&self) -> &Clusters {
        &self.clusters
    }

    /// How often each aesgcm key, by name, has encrypted since the start of the process.
    pub fn key_writes(&self) -> Vec<(String, u64)> {
        self.in_use.key_writes().all()
    }

    /// Why the store takes no writes for now.
    pub async fn alarm(&self) -> Option<String> {
        join_all(self.clusters.all().iter().map(|kv| kv.alarm())).await.into_iter().flatten().next()
    }

    /// The first cluster's history before `revision` is gone: lists as of then are refused, as the store refuses them.
    pub fn note_compacted(&self, revision: Revision) {
        self.shared[0].note_compacted(revision);
    }

    /// Until `stop`: compacts each cluster once in `compaction_interval` (never if that is 0), and checks each cache
    /// once in [`CHECK_PERIOD`].
    pub async fn maintain(self: Arc<Self>, compaction_interval: Duration, stop: CancellationToken) {
        let compactors = self.shared.iter().cloned().map(|shared| {
            let (kv, clock) = (shared.kv.clone(), shared.clock.clone());
            let compacted = Box::new(move |revision| shared.note_compacted(revision));
            Compactor::new(kv, clock, compaction_interval, compacted).run(stop.clone())
        });
        join(join_all(compactors), stop.run_until_cancelled(self.check_caches())).await;
    }

    async fn check_caches(&self) {
        loop {
            self.shared[0].clock.sleep(CHECK_PERIOD).await;
            let stores: Vec<_> = self.stores.lock().values().cloned().collect();
            // One after the other: nobody waits for them.
            for store in stores {
                store.check_cache().await;
            }
        }
    }
}
