//! The operator's configuration.
//!
//! Each reconcile occupies a slot while it runs, including the time that it waits for a store.
//!
//! - ExternalSecrets, PushSecrets, store validations and GeneratorStates each have `--concurrent-total` slots.
//! - Objects that are being deleted have as many again, which are counted separately. When half of those are in use,
//!   only a namespace with no running deletion can start one.
//! - An object that names several stores counts against that combination, as if it were one store.
//! - The objects of one store are retried at most 10 times a second, in bursts of up to 100. Namespaces that share a
//!   ClusterSecretStore get equal shares of its retries.
//! - With the defaults, a namespace's healthy stores wait only if more than 96 of its stores start to hang at once, and
//!   then until those calls time out, usually after 30 seconds. Other namespaces wait only if the hanging stores are
//!   spread over 32 namespaces or more.
//!
//! All reconciles and events share the limit of `--client-qps`, whose defaults are ESO's. It does not apply to watches
//! and their lists, the leader's Lease, the restarts of `--enable-restarts`, `coffer operator plan`, or during a
//! shutdown.
//!
//! Events that have not been written yet wait in a backlog of 16 MiB, which is enough for more than 30,000 of the usual
//! size.

use std::sync::Arc;
use std::time::Duration;

use coffer_inventory::consumers::settings::KUBELET_SYNC_PERIOD;
use coffer_providers::contract::{Ambient, Calls, GeneratorKind, Provider};
use coffer_providers::registry;
use coffer_resolver::{Resolver, TrustedNamespaces};
use coffer_runtime::api::Api;
use coffer_runtime::client::RateLimit;
use coffer_runtime::health::Health;
use coffer_runtime::lease::ElectionConfig;
use coffer_runtime::metrics::Registry;
use coffer_trace::holders::nearby::Nearby;
use coffer_types::random::Random;
use coffer_types::time::Clock;
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use crate::api::kinds::Kinds;
use crate::context::caches::Caches;
use crate::context::reliant::ReliantObjects;
use crate::context::server_clock::ServerClock;
use crate::context::view::{Settings, View};
use crate::crd::unknown_fields::UnknownFields;
use crate::credential::holders::Rotations;
use crate::store;

/// What the operator is started with; the fields are named after upstream's flags.
#[derive(Clone)]
pub struct OperatorConfig {
    /// The API server, over HTTPS or in the same process.
    pub client: kube::Client,
    /// The source of time for schedules, timeouts and timestamps.
    pub clock: Arc<dyn Clock>,
    /// The source of randomness for generators, templates and keys.
    pub random: Arc<dyn Random>,
    /// The registry in which the operator creates its metrics.
    pub metrics: Arc<Registry>,
    /// The external stores; [`coffer_providers::all`] for every one that is built in.
    pub providers: Vec<Arc<dyn Provider>>,
    /// `--namespace`: the only namespace to serve, or "" for all.
    pub namespace: String,
    /// `--controller-class`: a store that names another class is left to another operator.
    pub controller_class: String,
    /// `--concurrent`: how many ExternalSecrets of one store run at once.
    pub concurrent: usize,
    /// `--store-requeue-interval`: the time between two validations of a store that sets no interval of its own.
    pub store_requeue_interval: Duration,
    /// `--enable-flood-gate`: whether a store is used only while it is Ready.
    pub enable_flood_gate: bool,
    /// `--enable-cluster-store-reconciler`: whether ClusterSecretStores are validated and served.
    pub enable_cluster_store_reconciler: bool,
    /// `--enable-secret-store-reconciler`: whether SecretStores are validated.
    pub enable_secret_store_reconciler: bool,
    /// `--refuse-foreign-keys`: never drop keys of others from a Secret, even with the annotation `coffer.dev/adopt`.
    pub refuse_foreign_keys: bool,
    /// `--record-source-versions`: write the version of each remote value that the last sync used into the annotation
    /// `coffer.dev/source-versions` of the ExternalSecret. Upstream writes none.
    pub record_source_versions: bool,
    /// `--enable-leader-election` and its times.
    pub leader_election: Option<ElectionConfig>,
    /// Cancelled, as a signal, once the caches are filled.
    pub synced: CancellationToken,
    /// The network, variables and files that providers may use. `None` gives direct connections and no
    /// ambient credentials.
    pub ambient: Option<Ambient>,
    /// The generators; by default, all that are built in.
    pub generators: Vec<GeneratorKind>,
    /// `--enable-push-secret-reconciler`: whether PushSecrets are served.
    pub push_secrets: bool,
    /// `--enable-cluster-push-secret-reconciler`: whether ClusterPushSecrets are served.
    pub cluster_push_secrets: bool,
    /// `--enable-cluster-external-secret-reconciler`: whether ClusterExternalSecrets are served.
    pub cluster_external_secrets: bool,
    /// `--unsafe-allow-generic-targets`: let `spec.target.manifest` write objects of any kind.
    pub generic_targets: bool,
    /// `--enable-generator-state`: whether generated credentials are tracked in GeneratorStates, so that they can
    /// be revoked.
    pub generator_state: bool,
    /// `--generator-gc-grace-period`: how long a superseded generated credential stays valid.
    pub generator_gc_grace_period: Duration,
    /// `--template-left-delimiter`: the text that opens an action in a template.
    pub template_left_delimiter: String,
    /// `--template-right-delimiter`: the text that closes an action in a template.
    pub template_right_delimiter: String,
    /// Whether updates of a Secret record when each key changed; see [`coffer_model::annotations::key_changes`].
    pub record_key_changes: bool,
    /// A further controller, which runs while this operator is the leader.
    pub leader_task: Option<LeaderTask>,
    /// The notification endpoint that this operator serves, whether or not it is the leader.
    pub notifications: Option<Arc<crate::notify::Endpoint>>,
    /// `--concurrent-total`: how many reconciles of one kind run at once over all stores; at least 4.
    pub concurrent_total: usize,
    /// `--client-qps` and `--client-burst`. Watches and the Lease are exempt.
    pub rate_limit: Option<RateLimit>,
    /// Receives the operator's liveness and readiness checks.
    pub health: Option<Arc<Health>>,
    /// Whether the built-in controllers idle while the ConfigMap `kube-public/etcd-sync` exists.
    pub idle_on_standby: bool,
    /// The settings of rotations. With `None`, an ExternalSecret with `coffer.dev/retire` has nothing restarted or
    /// retired.
    pub rotations: Option<Rotations>,
    /// `--rotation-kubelet-sync-period`. The [`Rotations::holders`] need the same setting.
    pub kubelet_sync_period: Duration,
    /// `--login-check-interval`: the time between two checks of a current credential. Zero turns them off.
    pub login_check_interval: Duration,
    /// The namespace that gets the events about namespaces which are being deleted, and the signing key.
    pub own_namespace: String,
    /// `--internal-secret-labels`: the names of the labels that the operator's own Secrets take from their owner.
    pub internal_secret_labels: Vec<String>,
    /// `--optional-copies`: whether a write goes ahead if the API server denies the copy of what it replaces.
    pub optional_copies: bool,
    /// `--trusted-namespaces`. The [`Rotations::holders`] need the same setting.
    pub trusted_namespaces: TrustedNamespaces,
    /// `--login-check-hosts`: the further hosts for the login checks of isolated namespaces, as `HOST` or `*.DOMAIN`.
    pub login_check_hosts: Vec<String>,
    /// Whether an object that works only in a trusted namespace gets a warning event.
    pub warn_about_trust: bool,
}

impl OperatorConfig {
    /// Creates a configuration with upstream's defaults and every built-in provider and generator.
    pub fn new(client: kube::Client, clock: Arc<dyn Clock>, random: Arc<dyn Random>) -> Self {
        Self {
            client,
            clock,
            random,
            metrics: Arc::default(),
            providers: coffer_providers::all(),
            namespace: String::new(),
            controller_class: "default".to_owned(),
            concurrent: 1,
            store_requeue_interval: store::controller::DEFAULT_REQUEUE,
            enable_flood_gate: true,
            enable_cluster_store_reconciler: true,
            enable_secret_store_reconciler: true,
            refuse_foreign_keys: false,
            record_source_versions: true,
            leader_election: None,
            synced: CancellationToken::new(),
            ambient: None,
            generators: registry::generators(),
            push_secrets: true,
            cluster_push_secrets: true,
            cluster_external_secrets: true,
            generic_targets: false,
            generator_state: true,
            generator_gc_grace_period: Duration::from_secs(120),
            template_left_delimiter: "{{".to_owned(),
            template_right_delimiter: "}}".to_owned(),
            record_key_changes: false,
            leader_task: None,
            notifications: None,
            concurrent_total: 128,
            rate_limit: None,
            health: None,
            idle_on_standby: false,
            rotations: None,
            kubelet_sync_period: KUBELET_SYNC_PERIOD,
            login_check_interval: Duration::from_secs(300),
            own_namespace: "kube-system".to_owned(),
            internal_secret_labels: Vec::new(),
            optional_copies: false,
            trusted_namespaces: TrustedNamespaces::default(),
            login_check_hosts: Vec::new(),
            warn_about_trust: false,
        }
    }

    /// Corrects [`Self::clock`] by the times in the API server's responses to [`Self::client`]. Call this before either
    /// is passed on.
    pub fn follow_server_clock(&mut self) {
        (self.client, self.clock) = ServerClock::follow(self.client.clone(), self.clock.clone());
    }
}

/// Starts work that ends when the token is cancelled.
pub type LeaderTask = Arc<dyn Fn(CancellationToken) -> BoxFuture<'static, ()> + Send + Sync>;

/// Who uses a [`View`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Operator,
    /// A command, which changes nothing in a store.
    Command,
}

/// Builds the [`View`] for a configuration, with empty caches. `calls` counts the calls to stores.
pub(crate) fn view(config: &OperatorConfig, api: Api, calls: Arc<dyn Calls>, role: Role) -> View {
    // Configure the resolver, which reads values from stores and renders templates.
    let mut resolver = coffer_resolver::Config::new(api.clone(), config.clock.clone(), config.random.clone());
    resolver.providers.clone_from(&config.providers);
    resolver.ambient = config.ambient.clone().unwrap_or(resolver.ambient);
    resolver.calls = calls;
    resolver.engine =
        resolver.engine.with_delimiters(&config.template_left_delimiter, &config.template_right_delimiter);
    resolver.controller_class = Some(config.controller_class.clone());
    resolver.requires_ready_stores = config.enable_flood_gate;
    resolver.pod_token = true;
    resolver.is_read_only = role == Role::Command;
    resolver.trusted_namespaces = config.trusted_namespaces.clone();

    // Collect the settings of the controllers. An empty `config.namespace` means that the operator serves all
    // namespaces.
    let settings = Settings {
        concurrent: config.concurrent,
        concurrent_total: config.concurrent_total,
        store_requeue_interval: config.store_requeue_interval,
        cluster_stores: config.enable_cluster_store_reconciler && config.namespace.is_empty(),
        namespace_hides_cluster_stores: config.enable_cluster_store_reconciler
            && !config.namespace.is_empty(),
        secret_stores: config.enable_secret_store_reconciler,
        push_secrets: config.push_secrets,
        cluster_push_secrets: config.cluster_push_secrets,
        cluster_external_secrets: config.cluster_external_secrets,
        generic_targets: config.generic_targets,
        refuse_foreign_keys: config.refuse_foreign_keys,
        record_source_versions: config.record_source_versions,
        record_key_changes: config.record_key_changes,
        ambient: config.ambient.clone(),
        generators: config.generators.clone(),
        rotations: config.rotations.clone(),
        kubelet_sync_period: config.kubelet_sync_period,
        login_check_interval: config.login_check_interval,
        login_check_hosts: config.login_check_hosts.clone(),
        // An operator for one namespace may not write events in another.
        own_namespace: if config.namespace.is_empty() { &config.own_namespace } else { &config.namespace }
            .clone(),
        internal_secret_labels: config.internal_secret_labels.clone(),
        optional_copies: config.optional_copies,
        generator_state: config.generator_state,
        generator_gc_grace_period: config.generator_gc_grace_period,
    };

    let caches = Arc::new(Caches::default());
    let resolver = Resolver::new(resolver, caches.clone());
    let field_holds = resolver.connections.field_holds.clone();
    View {
        nearby: Nearby::new(api.client().clone(), config.clock.clone(), config.kubelet_sync_period),
        api,
        clock: config.clock.clone(),
        caches,
        resolver,
        settings,
        kinds: Kinds::default(),
        reliant_objects: ReliantObjects::default(),
        unknown_fields: UnknownFields::new(field_holds),
        name_warnings: Default::default(),
    }
}
