//! Puts the server together.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coffer_runtime::metrics::Registry as MetricsRegistry;
use coffer_store::Storage;
use coffer_store::key::{KeyError, Origin};
use coffer_store::registry::{Registry, ResourceConfig};
use coffer_types::random::Random;
use coffer_types::time::Clock;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::audit_log::AuditLog;
use crate::handlers::objects::StoredObjects;
use crate::health::HealthCheck;
use crate::kubelet::Kubelets;
use crate::metrics::Metrics;
pub use crate::negotiate::Media;
use crate::ports::{AdmissionChain, Authenticator, Authorizer, CreateOnly, Objects, Startup, UserInfo};
use crate::resources::builtin;
use crate::resources::custom::CustomResources;
use crate::resources::printer::Printer;
use crate::resources::row::Built;
use crate::resources::scale::Scale;
use crate::resources::strategy::{self, Strategy};
use crate::resources::{Resource, Resources};
use crate::serve::options::Options;
use crate::serve::pipeline::Pipeline;
use crate::serve::tls::{ServerCertificate, server_config_with};
use crate::serve::{InProcess, listener};
use crate::service_addresses::Range;
use crate::standard_checks;
use crate::state::Server;
pub use crate::state::{Answer, Make, Route};
use crate::wire::{StorageCodec, Wire};

/// The warning of the one deprecated kind that is served.
const ENDPOINTS: &str = "v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice";

/// What a server is made of. What is stored needs only the first three.
pub struct ApiServerConfig {
    /// The stores of all resources.
    pub storage: Arc<Storage>,
    /// Time.
    pub clock: Arc<dyn Clock>,
    /// Randomness.
    pub random: Arc<dyn Random>,
    /// Metrics of the process.
    pub metrics: Arc<MetricsRegistry>,
    /// Addresses of Services.
    pub service_range: Range,
    /// How objects of built-in kinds are written.
    pub writing: Writing,
}

/// How objects of built-in kinds are written to the store.
#[derive(Debug, Clone, Copy)]
pub struct Writing {
    /// `--storage-media-type`. Definitions, APIServices and custom resources are JSON whatever it is.
    pub media: Media,
    /// `--event-ttl`, in whole seconds; with none Events stay.
    pub event_ttl: Duration,
}

impl Default for Writing {
    /// As kube-apiserver.
    fn default() -> Self {
        Self { media: Media::Protobuf, event_ttl: Duration::from_secs(3600) }
    }
}

/// The stored resources, before there is anybody to ask whether a request may reach them.
///
/// Authentication, authorization and admission look at stored objects, so they are
/// made from this, and the server is made from both.
pub struct Foundation {
    config: ApiServerConfig,
    registries: BTreeMap<(String, String), Arc<dyn Registry>>,
    objects: Arc<StoredObjects>,
    stop: CancellationToken,
}

/// Who is asked about a request, and who answers what is not stored.
pub struct Policy {
    /// Finds out who asks.
    pub authenticator: Arc<dyn Authenticator>,
    /// Decides whether they may.
    pub authorizer: Arc<dyn Authorizer>,
    /// Changes and refuses objects.
    pub admission: AdmissionChain,
    /// Answers of what stores nothing, by `resource.group` or `resource/subresource`.
    pub create_only: BTreeMap<String, Arc<dyn CreateOnly>>,
    /// More documents.
    pub routes: Vec<Route>,
    /// More health checks.
    pub health_checks: Vec<Arc<dyn HealthCheck>>,
    /// Who asks kubelets; without it there are no logs of pods, and no streams into them.
    pub kubelets: Option<Kubelets>,
    /// Where requests are recorded.
    pub audit_log: Option<AuditLog>,
}

/// A running API server.
#[derive(Clone)]
pub struct ApiServer {
    pipeline: Arc<Pipeline>,
    server: Arc<Server>,
    storage: Arc<Storage>,
    /// Makes `/readyz` fail. Stopping the server cancels it too.
    draining: CancellationToken,
}

impl Foundation {
    /// Opens the store of every built-in resource. Needs a tokio runtime.
    ///
    /// # Errors
    /// When the store's prefix is no possible key.
    pub fn open(config: ApiServerConfig) -> Result<Self, KeyError> {
        let mut registries: BTreeMap<(String, String), Arc<dyn Registry>> = BTreeMap::new();
        for built in builtin::all().filter(|built| built.stored.is_some()) {
            // The versions of a resource share what is stored; the newest comes first.
            if registries.contains_key(&(built.group.to_owned(), built.plural.to_owned())) {
                continue;
            }
            let Some(codec) =
                StorageCodec::built_in(built.group, built.version, built.kind, config.writing.media)
            else {
                continue;
            };
            let extension = matches!(built.group, "apiextensions.k8s.io" | "apiregistration.k8s.io");
            let origin = if extension { Origin::Extension } else { Origin::BuiltIn };
            let store = config.storage.open(ResourceConfig {
                group: built.group.to_owned(),
                resource: built.plural.to_owned(),
                origin,
                namespaced: built.namespaced,
                codec: Arc::new(codec),
                ttl_seconds: if built.kind == "Event" { config.writing.event_ttl.as_secs() } else { 0 },
            })?;
            registries.insert((built.group.to_owned(), built.plural.to_owned()), store);
        }
        let objects = Arc::new(StoredObjects::new());
        Ok(Self { config, registries, objects, stop: CancellationToken::new() })
    }

    /// Stored objects, for authenticators, admission and controllers. They can be used once the
    /// server has been built.
    pub fn objects(&self) -> Arc<dyn Objects> {
        Arc::clone(&self.objects) as Arc<dyn Objects>
    }

    /// Builds the server and starts to serve custom resources as their definitions come and go.
    #[deprecated(note = "use `Foundation::build_with`")]
    pub fn build(self, policy: Policy) -> ApiServer {
        self.build_with(policy, Options::default())
    }

    /// Builds the server with the TLS settings and request limits of `options`, and starts to serve custom
    /// resources as their definitions come and go.
    pub fn build_with(self, policy: Policy, options: Options) -> ApiServer {
        let Self { config, registries, objects, stop } = self;
        let resources: Vec<Arc<Resource>> = builtin::all()
            .filter_map(|built| built_in(built, &registries, &policy.create_only, policy.kubelets.is_some()))
            .map(Arc::new)
            .collect();
        let resources = Arc::new(Resources::new(resources));
        let storage = Arc::clone(&config.storage);
        let draining = stop.child_token();
        let mut health_checks = standard_checks::all(&storage, Arc::clone(&resources), &draining);
        health_checks.extend(policy.health_checks);
        let startup = Startup { metrics: Arc::clone(&config.metrics), stop: stop.clone() };
        for plugin in &policy.admission {
            Arc::clone(plugin).start(&startup);
        }
        let server = Arc::new(Server {
            resources,
            authenticator: policy.authenticator,
            authorizer: policy.authorizer,
            admission: policy.admission,
            routes: policy.routes,
            kubelets: policy.kubelets,
            health_checks,
            metrics: Metrics::new(config.metrics, Arc::clone(&storage), Arc::clone(&config.clock)),
            clock: config.clock,
            random: config.random,
            service_range: config.service_range,
            stop: stop.clone(),
        });
        objects.connect(Arc::clone(&server));
        CustomResources::start(Arc::clone(&server), Arc::clone(&storage), objects);
        let pipeline = Arc::new(Pipeline::new(Arc::clone(&server), policy.audit_log, options));
        ApiServer { pipeline, server, storage, draining }
    }
}

/// A row of the table with its store, rules and answerers; `None` where it has none of them.
fn built_in(
    built: &Built,
    registries: &BTreeMap<(String, String), Arc<dyn Registry>>,
    create_only: &BTreeMap<String, Arc<dyn CreateOnly>>,
    kubelets: bool,
) -> Option<Resource> {
    let strategy: Arc<dyn Strategy> = if built.group == "apiextensions.k8s.io" {
        Arc::new(crate::resources::custom::DefinitionStrategy)
    } else {
        strategy::of(built.group, built.version, built.kind)
    };
    let wire = Wire::built_in(built.group, built.version, built.kind, Some(Arc::clone(&strategy)))?;
    let mut info = built.info();
    let registry = registries.get(&(info.group.clone(), info.plural.clone())).cloned();
    let answerer = create_only.get(&coffer_types::status::qualified(&info.group, &info.plural)).cloned();
    if registry.is_none() && answerer.is_none() {
        return None;
    }
    let mut create_only_subresources = BTreeMap::new();
    info.subresources.retain(|subresource| {
        if matches!(
            subresource.name.as_str(),
            "status" | "finalize" | "binding" | "eviction" | "approval" | "scale"
        ) {
            return true;
        }
        if matches!(subresource.name.as_str(), "log" | "attach" | "exec" | "portforward") {
            return kubelets;
        }
        // What nobody answers is not listed.
        let key = format!("{}/{}", built.plural, subresource.name);
        create_only.get(&key).is_some_and(|answerer| {
            create_only_subresources.insert(subresource.name.clone(), Arc::clone(answerer));
            true
        })
    });
    Some(Resource {
        scale: Scale::built_in(&info).map(Box::new),
        info,
        registry,
        wire,
        strategy,
        create_only: answerer,
        create_only_subresources,
        printer: Printer::BuiltIn(built.group, built.kind),
        terminating: false,
        deprecation: (built.kind == "Endpoints").then(|| ENDPOINTS.to_owned()),
        definition_version: String::new(),
        retired: None,
    })
}

impl ApiServer {
    /// Serves HTTPS until [`ApiServer::shutdown`], then lets open requests end.
    ///
    /// # Errors
    /// When the TLS settings cannot be made.
    pub async fn serve(
        &self,
        listener: TcpListener,
        certificate: Arc<ServerCertificate>,
    ) -> Result<(), rustls::Error> {
        let tls = server_config_with(certificate, &self.pipeline.options)?;
        let (pipeline, clock) = (Arc::clone(&self.pipeline), Arc::clone(&self.server.clock));
        listener::serve(listener, tls, pipeline, clock, self.server.stop.clone()).await;
        Ok(())
    }

    /// A connection without a socket, as `user`.
    pub fn in_process(&self, user: UserInfo) -> InProcess {
        InProcess::new(Arc::clone(&self.pipeline), user)
    }

    /// The stored objects, with deletions that pass admission as a ServiceAccount of `kube-system`.
    ///
    /// A policy that protects an object from kube-controller-manager then protects it from this server's loops too.
    pub fn objects_deleting_as(&self, account: &str) -> Arc<dyn Objects> {
        let groups = ["system:serviceaccounts", "system:serviceaccounts:kube-system", "system:authenticated"];
        let user = UserInfo {
            name: crate::authn::service_account_username("kube-system", account),
            groups: groups.map(str::to_owned).into(),
            ..UserInfo::default()
        };
        Arc::new(StoredObjects::deleting_as(Arc::clone(&self.server), user))
    }

    /// Whether the stored CRDs have been read. One that cannot be read prevents that.
    pub fn has_definitions(&self) -> bool {
        self.server.resources.load().has_definitions
    }

    /// Whether every cache is filled, and the CRDs are loaded or cannot be read.
    pub fn ready(&self) -> bool {
        standard_checks::not_loaded(&self.storage, &self.server.resources).is_empty()
    }

    /// Makes `/readyz` fail and waits for [`Options::shutdown_delay`], so that load balancers can stop sending
    /// requests. The server keeps serving until [`ApiServer::shutdown`].
    pub async fn drain(&self) {
        self.draining.cancel();
        let delay = self.pipeline.options.shutdown_delay;
        if !delay.is_zero() {
            self.server.clock.sleep(delay).await;
        }
    }

    /// Ends watches, refuses new connections and makes `/readyz` fail.
    pub fn shutdown(&self) {
        self.server.stop.cancel();
    }
}
