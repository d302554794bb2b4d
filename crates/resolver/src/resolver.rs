//! The resolver and its settings.

use std::sync::Arc;

use coffer_providers::budget::Pool;
use coffer_providers::contract::{Ambient, Calls, Provider};
use coffer_runtime::api::Api;
use coffer_template::Engine;
use coffer_types::random::Random;
use coffer_types::time::Clock;

use crate::stores::Connections;
use crate::stores::access::Credentials;
use crate::stores::reads::Reads;
use crate::{Lookup, TrustedNamespaces};

/// The settings of a [`Resolver`].
#[derive(Clone)]
pub struct Config {
    /// Reads the stores' credentials and the sources of templates.
    pub api: Api,
    /// The clock for timeouts and for the age of logins and shared reads.
    pub clock: Arc<dyn Clock>,
    /// The source of randomness for providers.
    pub random: Arc<dyn Random>,
    /// The kinds of store that can be read.
    pub providers: Vec<Arc<dyn Provider>>,
    /// The network, variables and files that providers may use.
    pub ambient: Ambient,
    /// Counts the calls to stores.
    pub calls: Arc<dyn Calls>,
    /// Renders templates.
    pub engine: Engine,
    /// Stores of another controller class are not used. With `None`, the class is ignored.
    pub controller_class: Option<String>,
    /// Whether a store is used only while its Ready condition is True.
    pub requires_ready_stores: bool,
    /// Whether a store may log in with the token of the pod that this process runs in.
    pub pod_token: bool,
    /// The namespaces whose stores and generators may use the pod's token, and the cloud identity in `ambient`.
    pub trusted_namespaces: TrustedNamespaces,
    /// Whether nothing may change in a store: no write is sent, and no read that could issue a credential.
    pub is_read_only: bool,
}

impl Config {
    /// Returns the defaults for a command, which reads any store and changes none, without ambient credentials or a
    /// pod's token.
    pub fn new(api: Api, clock: Arc<dyn Clock>, random: Arc<dyn Random>) -> Self {
        Self {
            api,
            providers: coffer_providers::all(),
            ambient: Ambient::direct(clock.clone()),
            calls: Arc::new(Uncounted),
            engine: Engine::new(clock.clone(), random.clone()),
            clock,
            random,
            controller_class: None,
            requires_ready_stores: false,
            pod_token: false,
            trusted_namespaces: TrustedNamespaces::default(),
            is_read_only: true,
        }
    }
}

/// Reads stores and renders templates. It holds logins, so end it with [`Connections::close`].
pub struct Resolver {
    /// The logins to stores.
    pub connections: Connections,
    /// Renders templates.
    pub engine: Engine,
    /// Limits the computation and memory of each refresh, so that one tenant cannot starve the others.
    pub pool: Arc<Pool>,
    pub(crate) api: Api,
    pub(crate) lookup: Arc<dyn Lookup>,
    pub(crate) reads: Arc<Reads>,
    pub(crate) controller_class: Option<String>,
    pub(crate) requires_ready_stores: bool,
}

impl Resolver {
    /// Creates a resolver. It contacts no server until it is used.
    pub fn new(config: Config, lookup: Arc<dyn Lookup>) -> Self {
        let reads = Arc::new(Reads::new(config.clock.clone()));
        let credentials = Credentials::new(config.api.clone(), lookup.clone(), config.pod_token);
        let pool = Arc::new(Pool::new(config.clock.clone()));
        Self {
            connections: Connections::new(&config, Arc::new(credentials), reads.clone(), pool.clone()),
            engine: config.engine,
            pool,
            api: config.api,
            lookup,
            reads,
            controller_class: config.controller_class,
            requires_ready_stores: config.requires_ready_stores,
        }
    }

    /// Returns a task that evicts the cached results of store reads as they become too old. It never ends, and a
    /// long-lived process must run it.
    pub fn expire_reads(&self) -> impl Future<Output = ()> + Send + use<> {
        self.reads.clone().expire()
    }
}

/// Ignores the calls to stores, for commands, which have no metrics.
pub(crate) struct Uncounted;

impl Calls for Uncounted {
    fn observe(&self, _: &'static str, _: &'static str, _: bool) {}
}
