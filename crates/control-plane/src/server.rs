//! Starts and stops an API server with its controllers.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use coffer_admission::{Dependencies, Plugins};
use coffer_auth::ports::Objects;
use coffer_runtime::clock::SystemClock;
use coffer_runtime::metrics::Registry as MetricsRegistry;
use coffer_runtime::random::SystemRandom;
use coffer_server::access::SecurityConfig;
use coffer_server::api::{ApiServer, ApiServerConfig, Foundation};
use coffer_server::audit_log::{AuditLog, Sink};
use coffer_server::controllers::{self, Controller, OptionalController, Selection};
use coffer_server::endpoints::Reconciler;
use coffer_server::health::HealthCheck;
use coffer_server::kubelet::Kubelets;
use coffer_server::security::Security;
use coffer_server::serve::options::Options;
use coffer_store::clusters::Clusters;
use coffer_store::key::{DEFAULT_PREFIX, KeyError};
use coffer_store::stored_resource::StoredResource;
use coffer_store::{Storage, StorageConfig};
use coffer_types::random::Random;
use coffer_types::time::Clock;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::bootstrap::Bootstrap;
use crate::encryption::Configured;
use crate::error::{Error, ErrorKind};
use crate::policy::{self, CheckTimeouts};
use crate::store::StorageSettings;
use crate::takeover::Survey;
use crate::{key_guard, routes};

/// How long the server may take until every cache is filled.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
const READY_POLL: Duration = Duration::from_millis(2);
/// How often the garbage collector and the namespace controller, which wait for all CRDs, check whether unreadable ones
/// have become readable.
const DEFINITIONS_POLL: Duration = Duration::from_secs(1);

/// The stores, keys and settings with which [`ControlPlane::start`] starts an API server.
pub struct ServerOptions {
    clusters: Clusters,
    encryption: Configured,
    security: SecurityConfig,
    /// The prefix of all keys in the store.
    pub prefix: String,
    /// The storage encoding, the compaction interval and the timeouts of the store's health checks.
    pub storage: StorageSettings,
    /// The admission plugins.
    pub admission: Plugins,
    /// Which of kube-controller-manager's loops run in this server. If none does, the server also creates none of
    /// Coffer's own roles.
    pub controllers: Selection,
    /// The limits and other settings of the HTTP server.
    pub serving: Options,
    /// The address to publish in the kubernetes Service.
    pub endpoint: Option<SocketAddr>,
    /// The client that requests logs from kubelets.
    pub kubelets: Option<Kubelets>,
    /// Which requests are logged, and where.
    pub audit_log: Option<(coffer_config::audit::Policy, Sink)>,
    /// Health checks in addition to the server's own.
    pub health_checks: Vec<Arc<dyn HealthCheck>>,
    /// The source of time.
    pub clock: Arc<dyn Clock>,
    /// The source of randomness.
    pub random: Arc<dyn Random>,
}

impl ServerOptions {
    /// Creates options with the prefix `/registry`, the system's clock and randomness, and the default of every other
    /// setting.
    pub fn new(clusters: Clusters, encryption: Configured, security: SecurityConfig) -> Self {
        Self {
            clusters,
            encryption,
            security,
            prefix: DEFAULT_PREFIX.to_owned(),
            storage: StorageSettings::default(),
            admission: Plugins::default(),
            controllers: Selection::default(),
            serving: Options::default(),
            endpoint: None,
            kubelets: None,
            audit_log: None,
            health_checks: Vec::new(),
            clock: Arc::new(SystemClock::new()),
            random: Arc::new(SystemRandom::new()),
        }
    }
}

/// A running API server with its controllers.
pub struct ControlPlane {
    /// The server, which serves a listener or clients in this process.
    pub server: ApiServer,
    /// The registry of the metrics that `/metrics` serves.
    pub metrics: Arc<MetricsRegistry>,
    pub(crate) objects: Arc<dyn Objects>,
    tasks: JoinSet<()>,
    survey: Survey,
    guard: Arc<key_guard::Guard>,
    endpoints: Option<Reconciler>,
    /// The task that keeps this server among the endpoints. It ends before the other tasks do.
    publishing: JoinSet<()>,
    stop: CancellationToken,
    bootstrap: Arc<Bootstrap>,
    pub(crate) clock: Arc<dyn Clock>,
}

impl ControlPlane {
    /// Builds an API server on its stores, and starts its controllers and background tasks. It does not listen yet.
    pub fn start(options: ServerOptions) -> Result<Self, Error> {
        let ServerOptions { clusters, prefix, security: mut config, clock, random, .. } = options;
        let settings = options.storage;
        let selection = options.controllers;

        // Open the storage. `watched` is the file of the encryption configuration, if there is one. The guard blocks
        // writes of Secrets while stored ones use a different key under the name of the key for new writes.
        let Configured { encryption, watched, metrics } = options.encryption;
        let (guard, transformers) =
            key_guard::Guard::new(&clusters, &prefix, encryption.current().transformers(), &clock);
        let storage = Storage::new(StorageConfig {
            clusters: clusters.clone(),
            clock: clock.clone(),
            prefix: &prefix,
            transformers,
            lease_reuse: settings.lease_reuse,
        });
        // The foundation is the server without its request policy. It already gives access to the stored objects, which
        // authentication and admission need.
        let foundation = Foundation::open(ApiServerConfig {
            storage: storage.clone(),
            clock: clock.clone(),
            random: random.clone(),
            metrics: metrics.clone(),
            service_range: config.service_range,
            writing: settings.writing,
        })
        .map_err(invalid_prefix)?;
        let objects = foundation.objects();

        // Set up authentication and authorization.
        adjust_access(&mut config, &clusters, &selection);
        let security = Security::new(&config, objects.clone(), clock.clone(), random.clone())
            .map_err(|error| Error::from_source(ErrorKind::Security, error))?;

        // `policy` is what the server applies to each request. Add admission, the audit log and Coffer's own routes.
        let mut policy = policy::policy(&security, options.serving);
        policy.kubelets = options.kubelets;
        policy.admission = options.admission.chain(Dependencies {
            objects: objects.clone(),
            clock: clock.clone(),
            random,
            rbac: security.rbac.clone(),
            authorizer: security.authorizer.clone(),
        });
        policy.audit_log =
            options.audit_log.map(|(rules, sink)| AuditLog::new(rules, sink, clock.clone(), &metrics));
        policy.routes.extend(routes::all(&clusters, &prefix, &encryption, watched.as_ref(), &clock));

        // Add the health checks, and build the server.
        if watched.is_some() {
            policy.health_checks.push(guard.clone());
        }
        // `policy_fed` is set once the RBAC authorizer has read the stored roles and bindings.
        let policy_fed = Arc::new(AtomicBool::new(false));
        let bootstrap =
            Arc::new(Bootstrap::new(objects.clone(), [policy_fed.clone(), security.policy_ready]));
        policy.health_checks.push(bootstrap.clone());
        let timeouts = CheckTimeouts::new(settings.health_timeout, settings.ready_timeout);
        policy.health_checks.extend(policy::store_checks(&clusters, &clock, &prefix, timeouts));
        policy.health_checks.extend(encryption.health_checks());
        policy.health_checks.extend(options.health_checks);
        let server = foundation.build(policy);

        // Each server keeps a key under `masterleases`, from which the endpoints of the Service `kubernetes` follow.
        let leases = clusters.of(StoredResource::of("", "masterleases")).clone();
        let reconciler = |address| Reconciler::new(address, leases, &prefix, objects.clone(), clock.clone());
        let endpoints = options.endpoint.map(reconciler).transpose().map_err(invalid_prefix)?;

        // Start the background tasks: the reloading of the encryption and access settings, the watches that keep the
        // RBAC and Node authorizers up to date, and the selected controllers.
        let stop = CancellationToken::new();
        let mut tasks = JoinSet::new();
        if let Some(watched) = watched {
            tasks.spawn(watched.reloader(encryption, storage.clone(), guard.clone()).run());
            tasks.spawn(guard.clone().run());
        }
        tasks.spawn(config.run(objects.clone(), clock.clone()));
        tasks.spawn(controllers::feed_policy(security.rbac, objects.clone(), policy_fed));
        tasks.spawn(controllers::feed_node_graph(security.node, objects.clone()));
        let selected = security.controllers.into_iter().filter(|controller| selection.runs(&**controller));
        spawn_controllers(&mut tasks, selected, &server, &objects, &clock);

        let runs_controllers = !selection.is_empty();
        // The survey later reports what the stored cluster uses and this server does not support.
        let survey =
            Survey { objects: objects.clone(), storage: storage.clone(), clusters, prefix, runs_controllers };
        tasks.spawn(storage.maintain(settings.compaction_interval, stop.clone()));

        // This will hold the task that keeps the server among the endpoints of the Service `kubernetes`.
        let publishing = JoinSet::new();
        Ok(Self {
            server,
            metrics,
            objects,
            tasks,
            survey,
            guard,
            endpoints,
            publishing,
            stop,
            bootstrap,
            clock,
        })
    }

    /// Waits until every cache is filled, the default roles and namespaces exist, and Secrets can be written.
    pub async fn wait_ready(&self) -> Result<(), Error> {
        let deadline = self.clock.monotonic() + READY_TIMEOUT;
        while !(self.server.ready() && self.bootstrap.check().await.is_ok()) {
            if deadline < self.clock.monotonic() {
                let message = format!("the store did not respond within {} s", READY_TIMEOUT.as_secs());
                return Err(Error::new(ErrorKind::NotReady, message));
            }
            self.clock.sleep(READY_POLL).await;
        }
        self.guard.cleared().await;
        Ok(())
    }

    /// Describes what the stored cluster uses and this server cannot serve. Call it once the server is ready.
    pub async fn unsupported(&self) -> Vec<String> {
        self.survey.findings().await
    }

    /// Keeps this server in the endpoints of the kubernetes Service until it stops.
    pub fn publish_endpoint(&mut self) {
        if let Some(endpoints) = self.endpoints.clone() {
            self.publishing.spawn(endpoints.run());
        }
    }

    /// Shuts the server down gracefully.
    ///
    /// It first leaves the endpoints and waits for the shutdown delay, during which everything still runs. It then
    /// stops the controllers, and only then ends the watches, which a running controller would start again.
    pub async fn stop(mut self) {
        self.publishing.shutdown().await;
        let withdraw = async {
            if let Some(endpoints) = &self.endpoints {
                endpoints.withdraw().await;
            }
        };
        tokio::join!(self.server.drain(), withdraw);

        self.stop.cancel();
        self.tasks.shutdown().await;
        self.server.shutdown();
    }
}

/// Adapts the server's settings: deleted namespaces wait for other servers if the store is etcd, Coffer's own roles are
/// omitted if no optional controller runs, and old tokens are cleaned up only if that controller runs.
fn adjust_access(config: &mut SecurityConfig, clusters: &Clusters, selection: &Selection) {
    if clusters.all().iter().any(|kv| kv.embedded().is_none()) {
        config.share_store();
    }
    if selection.is_empty() {
        config.omit_own_roles();
    }
    if !selection.contains(OptionalController::LegacyTokenCleaner) {
        // A period of zero still tracks the use of tokens, which is kube-apiserver's part.
        config.legacy_token_period = config.legacy_token_period.and(Some(Duration::ZERO));
    }
}

fn invalid_prefix(error: KeyError) -> Error {
    Error::from_source(ErrorKind::InvalidPrefix, error)
}

fn spawn_controllers(
    tasks: &mut JoinSet<()>,
    selected: impl Iterator<Item = Box<dyn Controller>>,
    server: &ApiServer,
    objects: &Arc<dyn Objects>,
    clock: &Arc<dyn Clock>,
) {
    for controller in selected {
        match controller.optional().and_then(OptionalController::deletes_as) {
            Some(account) => tasks.spawn(run_deleter(controller, account, server.clone(), clock.clone())),
            None => tasks.spawn(controllers::run(controller, objects.clone(), clock.clone())),
        };
    }
}

/// Runs a controller that deletes objects of every kind as the ServiceAccount `account`, once all CRDs are loaded.
///
/// Without the CRDs, it would consider a namespace empty, or release an owner whose custom dependents it has not
/// orphaned yet.
async fn run_deleter(
    controller: Box<dyn Controller>,
    account: &str,
    server: ApiServer,
    clock: Arc<dyn Clock>,
) {
    while !server.ready() {
        clock.sleep(READY_POLL).await;
    }
    if !server.has_definitions() {
        tracing::warn!(controller = controller.name(), "this controller waits until every CRD can be read");
    }
    while !server.has_definitions() {
        clock.sleep(DEFINITIONS_POLL).await;
    }
    controllers::run(controller, server.objects_deleting_as(account), clock).await;
}
