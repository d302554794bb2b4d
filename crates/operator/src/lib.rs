//! External-Secrets-compatible controllers.
//!
//! ExternalSecret, SecretStore and ClusterSecretStore with upstream's group,
//! versions, conditions, hashes and names, so that they can be exchanged with the
//! original on a running cluster. What is decided stands in
//! `external_secret/machine.rs`; everything else performs it.
//! Absent on purpose: full copies of the cluster's Secrets in memory, a remote
//! read for each object that needs the same value, and waiting for a store on
//! behalf of an object that is being deleted.

mod access;
pub mod certs;
mod cluster;
pub mod compare;
pub mod crd;
mod external_secret;
mod generator;
mod lookup;
mod metrics;
pub mod notify;
mod object;
mod options;
pub mod plan;
mod probes;
pub mod push_secret;
mod reads;
mod schedule;
mod shared;
mod shutdown;
pub mod source;
mod standby;
mod store;
pub mod store_check;
mod watches;
pub mod webhook;
mod wire;

use std::sync::Arc;
use std::time::Duration;

use coffer_model::eso::store::StoreKey;
use coffer_model::hash;
use coffer_providers::budget::Pool;
use coffer_providers::contract::Provider;
use coffer_runtime::api::{Api, ObjectKey};
use coffer_runtime::events;
use coffer_runtime::lease::{Election, ElectionConfig, Ended};
use coffer_runtime::metrics::Registry;
use coffer_template::Engine;
use coffer_types::random::Random;
use coffer_types::time::Clock;
use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use self::access::Credentials;
use self::probes::Probes;
use self::shared::{Caches, Settings, Shared};
use self::store::manager::Manager;
use self::watches::Watches;

pub use coffer_lang::regex::Pattern;
pub use coffer_model::annotations::key_changes;
pub use coffer_model::eso::validate_external_secret;
pub use external_secret::offline::render_external_secret;
pub use external_secret::sources::TemplateSources;
pub use options::{LeaderTask, Options};

/// How long after a stop the controllers may finish their calls and the Lease may be released. With
/// [`CLEANUP_TIMEOUT`], this fits into a pod's default grace period of 30 seconds.
const DRAIN_TIMEOUT: Duration = shutdown::GRACE.saturating_add(Duration::from_secs(3));
/// How long closing the stores' connections and writing the last events and notifications may take after that.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(5);

/// What the operator is started with; the fields are named after upstream's flags.
pub struct OperatorConfig {
    /// The API server, over HTTPS or in the same process.
    pub client: kube::Client,
    /// Time.
    pub clock: Arc<dyn Clock>,
    /// Randomness.
    pub random: Arc<dyn Random>,
    /// Where metrics go.
    pub metrics: Arc<Registry>,
    /// The external stores; [`coffer_providers::all`] for every one that is built in.
    pub providers: Vec<Arc<dyn Provider>>,
    /// `--namespace`: "" for all.
    pub namespace: String,
    /// `--controller-class`.
    pub controller_class: String,
    /// `--concurrent`: how many ExternalSecrets of one store run at once.
    pub concurrent: usize,
    /// `--store-requeue-interval`.
    pub store_requeue_interval: Duration,
    /// `--enable-flood-gate`.
    pub enable_flood_gate: bool,
    /// `--enable-cluster-store-reconciler`.
    pub enable_cluster_store_reconciler: bool,
    /// `--enable-secret-store-reconciler`.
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
}

impl OperatorConfig {
    /// Upstream's defaults.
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
        }
    }
}

/// Runs until `stop`, or until leadership is lost. CustomResourceDefinitions that are not installed yet are
/// waited for.
///
/// A standby fills its caches before it stands for election, so that it takes over warm.
pub async fn run(config: OperatorConfig, stop: CancellationToken) -> Ended {
    run_with(config, Options::default(), stop).await
}

/// Like [`run`], with further settings.
pub fn run_with(
    config: OperatorConfig,
    options: Options,
    stop: CancellationToken,
) -> BoxFuture<'static, Ended> {
    // Boxed, so that the controllers are compiled here and not again in every caller.
    operate(config, options, stop).boxed()
}

async fn operate(config: OperatorConfig, options: Options, stop: CancellationToken) -> Ended {
    let clock = config.clock.clone();
    // A stop lifts the limit, so that the calls in flight can be recorded in time.
    let api = Api::new(match options.rate_limit {
        Some(limit) => limit.apply(config.client.clone(), clock.clone(), stop.clone()),
        None => config.client.clone(),
    });
    let (recorder, writer) = events::channel("external-secrets", api.clone(), clock.clone());
    writer.export(&config.metrics);
    let shared = Arc::new(share(&config, options, api, recorder));
    let probes = &shared.probes;
    probes.health.export(&config.metrics);
    let election = config.leader_election.map(|election| {
        let election = Election::new(election, Api::new(config.client.clone()), clock.clone());
        probes.health.add("lease", election.readiness());
        election
    });

    // The watches and the event writer outlast `stop`, because draining controllers need them.
    let (end, notifications_end) = (CancellationToken::new(), stop.child_token());
    let end_guards = [end.clone().drop_guard(), notifications_end.clone().drop_guard()];
    let mut tasks = JoinSet::new();
    tasks.spawn(probes.task("events", &end, writer.run(end.clone())));
    let expiry = end.clone().run_until_cancelled_owned(shared.reads.clone().expire());
    tasks.spawn(probes.task("read-cache", &end, expiry.map(drop)));
    if shared.options.idle_on_standby {
        let follow = standby::follow(shared.clone(), Api::new(config.client.clone()));
        tasks.spawn(probes.task("standby", &end, end.clone().run_until_cancelled_owned(follow).map(drop)));
    }
    let watches =
        Watches { shared: shared.clone(), client: config.client, namespace: config.namespace, stop: end };
    let reconcile = controllers(&watches, &mut tasks, &config.metrics);
    let serve = async {
        if stop.run_until_cancelled(watches.synced()).await.is_none() {
            return Ended::Shutdown;
        }
        tracing::info!("the operator's caches are filled");
        if let Some(endpoint) = shared.options.notifications.clone() {
            let endpoint = endpoint.start(shared.clone(), notifications_end.clone());
            tasks.spawn(probes.task("notifications", &notifications_end, endpoint));
        }
        config.synced.cancel();
        match election {
            None => reconcile(stop.clone()).map(|()| Ended::Shutdown).await,
            Some(election) => election.run(stop.clone(), reconcile).await,
        }
    };
    let ended = shutdown::within(DRAIN_TIMEOUT, &*clock, &stop, serve).await.unwrap_or_else(|| {
        tracing::warn!("abandoning the reconciles that did not finish before the shutdown");
        Ended::Shutdown
    });
    drop(end_guards);
    let cleanup = async {
        shared.manager.close().await;
        while tasks.join_next().await.is_some() {}
    };
    tokio::select! {
        biased;
        () = cleanup => {}
        () = clock.sleep(CLEANUP_TIMEOUT) => tracing::warn!("some connections were not closed before the shutdown"),
    }
    ended
}

/// Starts the controllers' watches. Returns the leader's work, which runs until its token is cancelled.
fn controllers(
    watches: &Watches,
    tasks: &mut JoinSet<()>,
    registry: &Registry,
) -> impl FnOnce(CancellationToken) -> BoxFuture<'static, ()> + use<> {
    let shared = watches.shared.clone();
    let namespace = |key: &ObjectKey| hash::digest(&key.namespace);
    let secrets_queue = shared.queue("externalsecret", namespace);
    let stores_queue = shared.queue("secretstore", |key: &StoreKey| hash::digest(&key.namespace));
    let states_queue = shared.queue("generatorstate", namespace);
    let secrets = external_secret::controller::Controller::new(watches.clone(), secrets_queue.clone());
    let stores = Arc::new(store::controller::Controller::new(shared.clone(), stores_queue.clone()));
    let pushes = shared
        .options
        .push_secrets
        .then(|| push_secret::controller::Controller::new(shared.clone(), registry));
    let parents = cluster::controllers(watches, registry);
    watches.spawn(tasks, &secrets, &stores, pushes.as_ref());
    for controller in &parents {
        let plural = format!("{}s", controller.name());
        tasks.spawn(watches.task(&plural, controller.clone().watch(watches.clone())));
    }
    watches.spawn_generator_states(tasks, states_queue.clone());

    move |stop: CancellationToken| {
        let states = shared.clone();
        let mut controllers = vec![
            (
                "secretstore",
                stores_queue.run(stop.clone(), move |work| stores.clone().reconcile(work)).boxed(),
            ),
            (
                "externalsecret",
                secrets_queue.run(stop.clone(), move |work| secrets.clone().reconcile(work)).boxed(),
            ),
            (
                "generatorstate",
                states_queue
                    .run(stop.clone(), move |work| generator::state::reconcile(states.clone(), work))
                    .boxed(),
            ),
        ];
        controllers.extend(pushes.map(|controller| ("pushsecret", controller.run(stop.clone()).boxed())));
        controllers
            .extend(parents.into_iter().map(|parent| (parent.name(), parent.run(stop.clone()).boxed())));
        controllers.extend(shared.options.leader_task.as_ref().map(|task| ("leader", task(stop.clone()))));
        let probed =
            controllers.into_iter().map(|(name, controller)| shared.probes.task(name, &stop, controller));
        join_all(probed).map(drop).boxed()
    }
}

fn share(config: &OperatorConfig, options: Options, api: Api, recorder: events::Recorder) -> Shared {
    let metrics = Arc::new(metrics::Metrics::new(&config.metrics));
    let reads = Arc::new(reads::Reads::new(config.clock.clone()));
    let caches = Caches::default();
    let credentials =
        Arc::new(Credentials::new(api.clone(), caches.secrets.clone()).with_pod_token(options.pod_token));
    let manager = Manager::new(
        config.providers.clone(),
        credentials,
        config.clock.clone(),
        config.random.clone(),
        metrics.clone(),
        reads.clone(),
    )
    .with_ambient(options.ambient.clone());
    let engine = Engine::new(config.clock.clone(), config.random.clone())
        .with_delimiters(&options.template_left_delimiter, &options.template_right_delimiter);
    let settings = Settings {
        controller_class: config.controller_class.clone(),
        concurrent: config.concurrent,
        store_requeue_interval: config.store_requeue_interval,
        flood_gate: config.enable_flood_gate,
        cluster_stores: config.enable_cluster_store_reconciler && config.namespace.is_empty(),
        secret_stores: config.enable_secret_store_reconciler,
        refuse_foreign_keys: config.refuse_foreign_keys,
        record_source_versions: config.record_source_versions,
    };
    let health = options.health.clone().unwrap_or_default();
    Shared {
        api,
        clock: config.clock.clone(),
        caches,
        manager,
        reads,
        pool: Arc::new(Pool::new(config.clock.clone())),
        metrics,
        probes: Probes { health, registry: config.metrics.clone(), clock: config.clock.clone() },
        recorder,
        settings,
        idle: tokio::sync::watch::Sender::new(options.idle_on_standby),
        options,
        engine,
        kinds: external_secret::generic::Kinds::default(),
    }
}
