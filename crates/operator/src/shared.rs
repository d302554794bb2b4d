//! What all controllers see: the caches, the API, the connections.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use coffer_model::eso::store::StoreKey;
use coffer_providers::budget::Pool;
use coffer_runtime::api::{Api, ObjectKey, Resource};
use coffer_runtime::events::Recorder;
use coffer_runtime::informer::Informer;
use coffer_runtime::queue::{QueueConfig, WorkQueue};
use coffer_template::Engine;
use coffer_types::time::Clock;

use crate::access::SecretMeta;
use crate::external_secret::generic::Kinds;
use crate::external_secret::spec::ExternalSecret;
use crate::generator::state::State;
use crate::metrics::Metrics;
use crate::options::Options;
use crate::probes::Probes;
use crate::reads::Reads;
use crate::store::manager::Manager;
use crate::store::spec::Store;

pub(crate) const EXTERNAL_SECRETS: Resource =
    Resource::namespaced("external-secrets.io", "v1", "externalsecrets", "ExternalSecret");
pub(crate) const SECRET_STORES: Resource =
    Resource::namespaced("external-secrets.io", "v1", "secretstores", "SecretStore");
pub(crate) const CLUSTER_SECRET_STORES: Resource =
    Resource::cluster("external-secrets.io", "v1", "clustersecretstores", "ClusterSecretStore");

/// ESO's field manager for everything but target Secrets.
pub(crate) const FIELD_MANAGER: &str = "external-secrets";

/// What the flags set.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    pub(crate) controller_class: String,
    pub(crate) concurrent: usize,
    pub(crate) store_requeue_interval: Duration,
    pub(crate) flood_gate: bool,
    pub(crate) cluster_stores: bool,
    pub(crate) secret_stores: bool,
    pub(crate) refuse_foreign_keys: bool,
    pub(crate) record_source_versions: bool,
}

/// The caches.
#[derive(Default)]
pub(crate) struct Caches {
    pub(crate) external_secrets: Arc<Informer<ExternalSecret>>,
    pub(crate) secret_stores: Arc<Informer<Store>>,
    pub(crate) cluster_stores: Arc<Informer<Store>>,
    /// Metadata of every Secret, never a value.
    pub(crate) secrets: Arc<Informer<SecretMeta>>,
    /// Stays empty while the CRD is not installed.
    pub(crate) generator_states: Arc<Informer<State>>,
    /// Labels of every namespace.
    pub(crate) namespaces: Arc<Informer<BTreeMap<String, String>>>,
}

/// Everything that is shared.
pub(crate) struct Shared {
    pub(crate) api: Api,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) caches: Caches,
    pub(crate) manager: Manager,
    pub(crate) reads: Arc<Reads>,
    pub(crate) pool: Arc<Pool>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) probes: Probes,
    pub(crate) recorder: Recorder,
    pub(crate) settings: Settings,
    pub(crate) options: Options,
    pub(crate) engine: Engine,
    pub(crate) kinds: Kinds,
    /// Pauses every queue.
    pub(crate) idle: tokio::sync::watch::Sender<bool>,
}

impl Shared {
    /// The queue of the controller `name`. `tenant` returns a digest of a key's namespace.
    pub(crate) fn queue<K, L>(&self, name: &'static str, tenant: fn(&K) -> u64) -> Arc<WorkQueue<K, L>>
    where
        K: Clone + Eq + Hash + Ord + Debug + Send + 'static,
        L: Clone + Eq + Hash + Debug + Send + 'static,
    {
        // Half of the slots are shared, and each of the two reserves has a quarter.
        let all = self.options.concurrent_total.max(4);
        let reserve = all / 4;
        let per_lane = self.settings.concurrent.max(1);
        let config = QueueConfig { per_lane, total: all - 2 * reserve, ..QueueConfig::default() };
        let queue = WorkQueue::new(config, self.clock.clone()).with_reserves(reserve, tenant);
        let queue = Arc::new(queue.with_pause(self.idle.subscribe()));
        self.probes.queue(name, &queue);
        queue
    }

    /// A store by its key.
    pub(crate) fn store(&self, key: &StoreKey) -> Option<Arc<Store>> {
        let stores = if key.cluster { &self.caches.cluster_stores } else { &self.caches.secret_stores };
        stores.get(&ObjectKey::new(key.namespace.clone(), key.name.clone()))
    }

    /// Whether every store that `object` names leaves it to this operator. A missing store does not count.
    pub(crate) fn manages(&self, object: &ExternalSecret) -> bool {
        let top = object.spec.as_ref().ok().and_then(|spec| spec.store.as_ref());
        if top.is_some_and(|store| store.kind == "ClusterSecretStore") && !self.settings.cluster_stores {
            return false;
        }
        object.stores().iter().all(|key| self.store(key).is_none_or(|store| self.is_ours(&store)))
    }

    /// Whether a store's class lets this controller act.
    pub(crate) fn is_ours(&self, store: &Store) -> bool {
        store.class.is_empty() || store.class == self.settings.controller_class
    }
}
