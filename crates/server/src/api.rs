//! Assembles the API server from its storage and its policy.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coffer_auth::ports::{AdmissionChain, Authenticator, Authorizer, CreateOnly, Objects, Startup, UserInfo};
use coffer_runtime::metrics::Registry as MetricsRegistry;
use coffer_runtime::serve::Certificate;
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
use crate::resources::custom::CustomResources;
use crate::resources::printer::Printer;
use crate::resources::row::BuiltInResource;
use crate::resources::scale::Scale;
use crate::resources::strategy::{self, Strategy};
use crate::resources::{Resource, Resources, builtin};
use crate::serve::options::Options;
use crate::serve::pipeline::Pipeline;
use crate::serve::tls::server_config;
use crate::serve::{InProcess, listener};
use crate::service_addresses::{InUse, Range};
use crate::standard_checks;
use crate::state::Server;
pub use crate::state::{Answer, Make, Route};
use crate::wire::{StorageCodec, Wire};

/// The deprecation warning of Endpoints, the only deprecated built-in kind that is served.
const ENDPOINTS_DEPRECATION: &str =
    "v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice";

/// The dependencies and storage settings from which [`Foundation::open`] builds a server.
pub struct ApiServerConfig {
    /// The stores of all resources.
    pub storage: Arc<Storage>,
    /// The source of timestamps and timers.
    pub clock: Arc<dyn Clock>,
    /// The source of UIDs, generated names and other random values.
    pub random: Arc<dyn Random>,
    /// The registry in which the server records its metrics, and which `/metrics` renders.
    pub metrics: Arc<MetricsRegistry>,
    /// The range from which Services get their cluster IPs.
    pub service_range: Range,
    /// The storage format of built-in kinds, and the lifetime of Events.
    pub writing: Writing,
}

/// How objects of built-in kinds are written to the store.
#[derive(Debug, Clone, Copy)]
pub struct Writing {
    /// `--storage-media-type`. CRDs, APIServices and custom resources are always stored as JSON.
    pub media: Media,
    /// `--event-ttl`: how long Events are kept, in whole seconds. With zero they never expire.
    pub event_ttl: Duration,
}

impl Default for Writing {
    /// Returns kube-apiserver's defaults.
    fn default() -> Self {
        Self { media: Media::Protobuf, event_ttl: Duration::from_secs(3600) }
    }
}

/// The first stage of a server: the open stores of the built-in resources, without any access control.
///
/// Authentication, authorization and admission read stored objects. They are therefore built from a `Foundation`, and
/// [`Foundation::build`] then combines both into the server.
pub struct Foundation {
    config: ApiServerConfig,
    registries: BTreeMap<(String, String), Arc<dyn Registry>>,
    objects: Arc<StoredObjects>,
    stop: CancellationToken,
}

/// The parts that the caller plugs into a server: access control, limits, extra endpoints and the audit log.
pub struct Policy {
    /// Identifies the user of a request.
    pub authenticator: Arc<dyn Authenticator>,
    /// Decides whether the user may make the request.
    pub authorizer: Arc<dyn Authorizer>,
    /// The plugins that mutate and validate the objects of writes.
    pub admission: AdmissionChain,
    /// The handlers of resources that store nothing, such as TokenReviews, by `resource.group` or
    /// `resource/subresource`.
    pub create_only: BTreeMap<String, Arc<dyn CreateOnly>>,
    /// Additional non-resource endpoints.
    pub routes: Vec<Route>,
    /// Health checks in addition to the standard ones.
    pub health_checks: Vec<Arc<dyn HealthCheck>>,
    /// The client for kubelets. Without it, `pods/log`, `exec`, `attach` and `portforward` are not served.
    pub kubelets: Option<Kubelets>,
    /// The audit log, if there is one.
    pub audit_log: Option<AuditLog>,
    /// The TLS settings and the limits of requests.
    pub serving: Options,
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
    /// When the store's prefix is not a valid key.
    pub fn open(config: ApiServerConfig) -> Result<Self, KeyError> {
        let mut registries: BTreeMap<(String, String), Arc<dyn Registry>> = BTreeMap::new();
        for row in builtin::all().filter(|row| row.stored.is_some()) {
            // The versions of a resource share one store, which is opened for the newest because it is listed first.
            if registries.contains_key(&(row.group.to_owned(), row.plural.to_owned())) {
                continue;
            }
            let Some(codec) = StorageCodec::built_in(row.group, row.version, row.kind, config.writing.media)
            else {
                continue;
            };

            let is_extension = matches!(row.group, "apiextensions.k8s.io" | "apiregistration.k8s.io");
            let origin = if is_extension { Origin::Extension } else { Origin::BuiltIn };
            let store = config.storage.open(ResourceConfig {
                group: row.group.to_owned(),
                resource: row.plural.to_owned(),
                origin,
                namespaced: row.namespaced,
                codec: Arc::new(codec),
                ttl_seconds: if row.kind == "Event" { config.writing.event_ttl.as_secs() } else { 0 },
            })?;
            registries.insert((row.group.to_owned(), row.plural.to_owned()), store);
        }

        let objects = Arc::new(StoredObjects::new());
        Ok(Self { config, registries, objects, stop: CancellationToken::new() })
    }

    /// Returns access to the stored objects, for authenticators, admission and controllers. It works only once the
    /// server has been built.
    pub fn objects(&self) -> Arc<dyn Objects> {
        Arc::clone(&self.objects) as Arc<dyn Objects>
    }

    /// Builds the server, and starts to serve the custom resources of established CRDs.
    pub fn build(self, policy: Policy) -> ApiServer {
        let Self { config, registries, objects, stop } = self;
        let resources: Vec<Arc<Resource>> = builtin::all()
            .filter_map(|row| built_in(row, &registries, &policy.create_only, policy.kubelets.is_some()))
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
            services_in_use: InUse::default(),
            stop: stop.clone(),
        });

        objects.connect(Arc::clone(&server));
        CustomResources::start(Arc::clone(&server), Arc::clone(&storage), objects);
        let pipeline = Arc::new(Pipeline::new(Arc::clone(&server), policy.audit_log, policy.serving));
        ApiServer { pipeline, server, storage, draining }
    }
}

/// Builds a served resource from its row in the table of built-in resources. Returns `None` if the kind has no
/// schema, or has neither a store nor a create-only handler.
fn built_in(
    row: &BuiltInResource,
    registries: &BTreeMap<(String, String), Arc<dyn Registry>>,
    create_only: &BTreeMap<String, Arc<dyn CreateOnly>>,
    has_kubelets: bool,
) -> Option<Resource> {
    // `strategy` has the kind's own rules, such as its validation, and `wire` encodes and decodes its objects.
    let strategy: Arc<dyn Strategy> = if row.group == "apiextensions.k8s.io" {
        Arc::new(crate::resources::custom::DefinitionStrategy)
    } else {
        strategy::of(row.group, row.version, row.kind)
    };
    let wire = Wire::built_in(row.group, row.version, row.kind, Some(Arc::clone(&strategy)))?;

    // Find what serves the resource: a store (`registry`), or a handler that takes a POST and stores nothing.
    let mut info = row.info();
    let registry = registries.get(&(info.group.clone(), info.plural.clone())).cloned();
    let handler = create_only.get(&coffer_types::status::qualified(&info.group, &info.plural)).cloned();
    if registry.is_none() && handler.is_none() {
        return None;
    }

    // Keep only the subresources that this server can serve. Some have a create-only handler of their own, such as
    // `serviceaccounts/token`.
    let mut create_only_subresources = BTreeMap::new();
    info.subresources.retain(|subresource| {
        if matches!(
            subresource.name.as_str(),
            "status" | "finalize" | "binding" | "eviction" | "approval" | "scale"
        ) {
            return true;
        }
        if matches!(subresource.name.as_str(), "log" | "attach" | "exec" | "portforward") {
            return has_kubelets;
        }
        // Any other subresource is listed only if a create-only handler serves it.
        let key = format!("{}/{}", row.plural, subresource.name);
        create_only.get(&key).is_some_and(|handler| {
            create_only_subresources.insert(subresource.name.clone(), Arc::clone(handler));
            true
        })
    });

    Some(Resource {
        scale: Scale::built_in(&info).map(Box::new),
        info,
        registry,
        wire,
        strategy,
        create_only: handler,
        create_only_subresources,
        printer: Printer::BuiltIn(row.group, row.kind),
        terminating: false,
        deprecation: (row.kind == "Endpoints").then(|| ENDPOINTS_DEPRECATION.to_owned()),
        definition_digest: Vec::new(),
        retired: None,
    })
}

impl ApiServer {
    /// Serves HTTPS until [`ApiServer::shutdown`], and then lets open requests finish.
    ///
    /// # Errors
    /// When the TLS configuration cannot be built from the options.
    pub async fn serve(
        &self,
        listener: TcpListener,
        certificate: Arc<Certificate>,
    ) -> Result<(), rustls::Error> {
        let tls = server_config(certificate, &self.pipeline.options)?;
        let pipeline = Arc::clone(&self.pipeline);
        let clock = Arc::clone(&self.server.clock);
        listener::serve(listener, tls, pipeline, clock, self.server.stop.clone()).await;
        Ok(())
    }

    /// Returns an in-process connection to the server, whose requests are made as `user`.
    pub fn in_process(&self, user: UserInfo) -> InProcess {
        InProcess::new(Arc::clone(&self.pipeline), user)
    }

    /// Returns access to the stored objects, whose deletions pass admission as the ServiceAccount `account` of
    /// `kube-system`.
    ///
    /// A policy that protects an object from kube-controller-manager then protects it from this server's loops too.
    pub fn objects_deleting_as(&self, account: &str) -> Arc<dyn Objects> {
        let groups = ["system:serviceaccounts", "system:serviceaccounts:kube-system", "system:authenticated"];
        let user = UserInfo {
            name: coffer_auth::authn::service_account_username("kube-system", account),
            groups: groups.map(str::to_owned).into(),
            ..UserInfo::default()
        };
        Arc::new(StoredObjects::deleting_as(Arc::clone(&self.server), user))
    }

    /// Whether the stored CRDs have been loaded. This stays false while one of them cannot be read.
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

    /// Ends watches, stops accepting connections and makes `/readyz` fail.
    pub fn shutdown(&self) {
        self.server.stop.cancel();
    }
}
