//! Puts the parts together: what `up`, `apiserver` and `demo` start.

pub(crate) mod access;
pub(crate) mod at_rest;
pub(crate) mod audit;
pub(crate) mod audit_log;
pub(crate) mod backup;
pub(crate) mod certificate;
pub(crate) mod customization;
pub(crate) mod data_dir;
pub(crate) mod encryption;
pub(crate) mod identity;
pub(crate) mod in_use;
mod key_guard;
pub(crate) mod listen;
pub(crate) mod policy;
#[cfg(test)]
mod slow_store;
pub(crate) mod store;
pub(crate) mod stored;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use coffer_runtime::metrics::Registry as MetricsRegistry;
use coffer_server::access::Access;
use coffer_server::admission::Dependencies;
use coffer_server::api::{ApiServer, ApiServerConfig, Foundation};
use coffer_server::audit_log::{AuditLog, Sink};
use coffer_server::controllers;
use coffer_server::endpoints::Reconciler;
use coffer_server::kubelet::Kubelets;
use coffer_server::ports::Objects;
use coffer_server::security::{Security, SecurityConfig, SecurityError};
use coffer_store::clusters::Clusters;
use coffer_store::stored_resource::StoredResource;
use coffer_store::{Storage, StorageConfig};
use coffer_types::random::Random;
use coffer_types::time::Clock;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::exit::Failure;
use customization::Customization;
use encryption::Configured;

/// How long the server may take until every cache is filled.
const READY_LIMIT: Duration = Duration::from_secs(60);

/// What an API server is started with.
pub(crate) struct ServerOptions {
    pub(crate) clusters: Clusters,
    /// `--etcd-prefix`.
    pub(crate) prefix: String,
    pub(crate) encryption: Configured,
    pub(crate) security: SecurityConfig,
    pub(crate) access: Access,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) random: Arc<dyn Random>,
    pub(crate) settings: store::Settings,
    /// Who asks kubelets for logs.
    pub(crate) kubelets: Option<Kubelets>,
    /// Which requests are logged, and where.
    pub(crate) audit_log: Option<(coffer_config::audit::Policy, Sink)>,
}

/// Why an API server cannot be started; whoever named the files knows which one it is.
pub(crate) enum StartError {
    /// `--etcd-prefix` cannot be one.
    Prefix(String),
    /// Keys, certificates or tokens that cannot be used.
    Security(SecurityError),
}

/// A running API server with its controllers.
pub(crate) struct ControlPlane {
    pub(crate) server: ApiServer,
    /// What `/metrics` shows.
    pub(crate) metrics: Arc<MetricsRegistry>,
    objects: Arc<dyn Objects>,
    tasks: JoinSet<()>,
    guard: Arc<key_guard::Guard>,
    endpoints: Option<Reconciler>,
    stop: CancellationToken,
    /// Set when the policy is known to the authorizer, and when the bootstrap policy is stored.
    policy: [Arc<AtomicBool>; 2],
    clock: Arc<dyn Clock>,
}

impl ControlPlane {
    /// Opens the stored resources and starts the controllers. Serves nobody yet.
    pub(crate) fn start(options: ServerOptions) -> Result<Self, StartError> {
        Self::start_with(options, Customization::default())
    }

    /// As [`ControlPlane::start`], with other admission and serving settings.
    pub(crate) fn start_with(options: ServerOptions, custom: Customization) -> Result<Self, StartError> {
        let ServerOptions {
            clusters,
            prefix,
            encryption,
            security,
            access,
            clock,
            random,
            settings,
            kubelets,
            audit_log,
        } = options;
        let Configured { encryption, watched, metrics } = encryption;
        let (guard, transformers) =
            key_guard::Guard::new(&clusters, &prefix, encryption.current().transformers(), &clock);
        let storage = Storage::with(StorageConfig {
            clusters: clusters.clone(),
            clock: clock.clone(),
            prefix: &prefix,
            transformers,
            lease_reuse: settings.lease_reuse,
        });
        let foundation = Foundation::open(ApiServerConfig {
            storage: storage.clone(),
            clock: clock.clone(),
            random: random.clone(),
            metrics: metrics.clone(),
            service_range: security.service_range,
            writing: settings.writing,
        })
        .map_err(|error| StartError::Prefix(error.to_string()))?;
        let objects = foundation.objects();
        let security = Security::with(security, &access, objects.clone(), clock.clone(), random.clone())
            .map_err(StartError::Security)?;
        let mut policy = policy::policy(&security);
        policy.kubelets = kubelets;
        policy.admission = custom.admission.chain(Dependencies {
            objects: objects.clone(),
            clock: clock.clone(),
            random,
            rbac: security.rbac.clone(),
            authorizer: security.authorizer.clone(),
            enabled: Default::default(),
        });
        policy.audit_log = audit_log.map(|(rules, sink)| AuditLog::new(rules, sink, clock.clone(), &metrics));
        policy.routes.push(at_rest::route(
            clusters.of(StoredResource::SECRETS).clone(),
            &prefix,
            encryption.clone(),
            watched.as_ref(),
        ));
        policy.routes.extend(backup::routes(&clusters));
        policy.routes.push(audit::route(&clusters, &prefix, &encryption, &clock));
        policy.routes.push(stored::route(&clusters, &prefix, &encryption));
        if let Some(watched) = &watched {
            policy.routes.push(in_use::route(encryption.clone(), watched));
            policy.health_checks.push(guard.clone());
        }
        policy.health_checks.extend(policy::store_checks(&clusters, &clock, &prefix, settings.timeouts));
        policy.health_checks.extend(encryption.health_checks());
        let server = foundation.build_with(policy, custom.serving);
        let leases = clusters.of(StoredResource::of("", "masterleases")).clone();
        let endpoints = custom
            .endpoint
            .map(|address| Reconciler::new(address, leases, &prefix, objects.clone(), clock.clone()));
        let endpoints = endpoints.transpose().map_err(|error| StartError::Prefix(error.to_string()))?;

        let stop = CancellationToken::new();
        let mut tasks = JoinSet::new();
        if let Some(watched) = watched {
            tasks.spawn(watched.reloader(encryption, storage.clone(), guard.clone()).run());
            tasks.spawn(guard.clone().run());
        }
        tasks.spawn(access.run(objects.clone(), clock.clone()));
        let policy_fed = Arc::new(AtomicBool::new(false));
        tasks.spawn(controllers::feed_policy(security.rbac, objects.clone(), policy_fed.clone()));
        tasks.spawn(controllers::feed_node_graph(security.node, objects.clone()));
        for controller in security.controllers {
            tasks.spawn(controllers::run(controller, objects.clone(), clock.clone()));
        }
        tasks.spawn(storage.maintain(settings.compaction_interval, stop.clone()));
        Ok(Self {
            server,
            metrics,
            objects,
            tasks,
            guard,
            endpoints,
            stop,
            policy: [policy_fed, security.policy_ready],
            clock,
        })
    }

    /// Waits until every cache is filled and the policy is known.
    pub(crate) async fn wait_ready(&self) -> Result<(), Failure> {
        let until = self.clock.monotonic() + READY_LIMIT;
        let policy = || self.policy.iter().all(|ready| ready.load(Ordering::Acquire));
        while !(self.server.ready() && policy()) {
            if self.clock.monotonic() > until {
                return Err(Failure::timed_out(format!(
                    "the store did not respond within {} s",
                    READY_LIMIT.as_secs()
                ))
                .next("see its log; run this command with -v for details"));
            }
            self.clock.sleep(Duration::from_millis(2)).await;
        }
        self.guard.cleared().await;
        Ok(())
    }

    /// Keeps this server in the endpoints of the kubernetes Service until it stops.
    pub(crate) fn publish_endpoint(&mut self) {
        if let Some(endpoints) = self.endpoints.clone() {
            self.tasks.spawn(endpoints.run());
        }
    }

    /// Ends controllers, then watches: a controller whose watches end would only start them again.
    pub(crate) async fn stop(mut self) {
        self.stop.cancel();
        self.tasks.shutdown().await;
        if let Some(endpoints) = &self.endpoints {
            endpoints.withdraw().await;
        }
        self.server.shutdown();
    }
}
