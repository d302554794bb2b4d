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
mod hash;
pub mod key_changes;
mod metrics;
mod namespace;
pub mod notify;
mod object;
mod options;
pub mod plan;
pub mod push_secret;
mod reads;
mod secret;
mod shared;
mod shutdown;
pub mod source;
mod store;
pub mod store_check;
mod tree;
mod watches;
pub mod webhook;
mod wire;

use std::sync::Arc;
use std::time::Duration;

use coffer_providers::contract::Provider;
use coffer_runtime::api::Api;
use coffer_runtime::events;
use coffer_runtime::lease::{Election, ElectionConfig, Ended};
use coffer_runtime::metrics::Registry;
use coffer_runtime::queue::{QueueConfig, WorkQueue};
use coffer_template::Engine;
use coffer_types::random::Random;
use coffer_types::time::Clock;
use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use access::Credentials;
pub use coffer_lang::regex::Pattern;
pub use external_secret::offline::render_external_secret;
pub use external_secret::sources::TemplateSources;
pub use external_secret::validate::validate_external_secret;
pub use options::{LeaderTask, Options};
use shared::{Caches, Settings, Shared};
use store::manager::Manager;
use watches::Watches;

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
    /// `--refuse-foreign-keys`: refuse to take over a Secret that holds keys of others, instead of dropping them with a warning.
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
    let api = Api::new(config.client.clone());
    let clock = config.clock.clone();
    let (recorder, writer) = events::channel("external-secrets", api.clone(), clock.clone());
    let shared = Arc::new(share(&config, options, api.clone(), recorder));
    let queue_config = QueueConfig { per_lane: config.concurrent.max(1), ..QueueConfig::default() };

    // What ends with the leadership ends the watches too.
    let end = stop.child_token();
    let mut tasks = JoinSet::new();
    tasks.spawn(writer.run(end.clone()));
    tasks.spawn(end.clone().run_until_cancelled_owned(shared.reads.clone().expire()).map(drop));
    let watches = Watches { shared: shared.clone(), namespace: config.namespace, stop: end.clone() };
    let secrets_queue = Arc::new(WorkQueue::new(queue_config, clock.clone()));
    let stores_queue = Arc::new(WorkQueue::new(queue_config, clock.clone()));
    let states_queue = Arc::new(WorkQueue::new(queue_config, clock.clone()));
    let secrets = external_secret::controller::Controller::new(watches.clone(), secrets_queue.clone());
    let stores = Arc::new(store::controller::Controller::new(shared.clone(), stores_queue.clone()));
    let pushes = shared
        .options
        .push_secrets
        .then(|| push_secret::controller::Controller::new(shared.clone(), queue_config, &config.metrics));
    let parents = cluster::controllers(&watches, queue_config, &config.metrics);
    watches.spawn(&mut tasks, &secrets, &stores, pushes.as_ref());
    for controller in &parents {
        tasks.spawn(controller.clone().watch(watches.clone()));
    }
    watches.spawn_generator_states(&mut tasks, states_queue.clone());

    let reconcile = |stop: CancellationToken| {
        let shared = shared.clone();
        let extra = shared.options.leader_task.as_ref().map(|task| task(stop.clone()));
        let mut controllers = vec![
            stores_queue.run(stop.clone(), move |work| stores.clone().reconcile(work)).boxed(),
            secrets_queue.run(stop.clone(), move |work| secrets.clone().reconcile(work)).boxed(),
            states_queue
                .run(stop.clone(), move |work| generator::state::reconcile(shared.clone(), work))
                .boxed(),
        ];
        controllers.extend(pushes.map(|controller| controller.run(stop.clone()).boxed()));
        controllers.extend(parents.into_iter().map(|controller| controller.run(stop.clone()).boxed()));
        controllers.extend(extra);
        join_all(controllers).map(drop)
    };
    let synced = tokio::select! {
        () = stop.cancelled() => false,
        () = watches.synced() => true,
    };
    let ended = match config.leader_election {
        _ if !synced => Ended::Shutdown,
        election => {
            tracing::info!("the operator's caches are filled");
            if let Some(endpoint) = shared.options.notifications.clone() {
                tasks.spawn(endpoint.start(shared.clone(), end.clone()));
            }
            config.synced.cancel();
            match election {
                None => {
                    reconcile(stop.clone()).await;
                    Ended::Shutdown
                }
                Some(election) => Election::new(election, api, clock).run(stop.clone(), reconcile).await,
            }
        }
    };
    end.cancel();
    shared.manager.close().await;
    while tasks.join_next().await.is_some() {}
    ended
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
        store_requeue_interval: config.store_requeue_interval,
        flood_gate: config.enable_flood_gate,
        cluster_stores: config.enable_cluster_store_reconciler && config.namespace.is_empty(),
        secret_stores: config.enable_secret_store_reconciler,
        refuse_foreign_keys: config.refuse_foreign_keys,
        record_source_versions: config.record_source_versions,
    };
    Shared {
        api,
        clock: config.clock.clone(),
        caches,
        manager,
        reads,
        pool: Arc::default(),
        metrics,
        recorder,
        settings,
        options,
        engine,
        kinds: external_secret::generic::Kinds::default(),
    }
}
