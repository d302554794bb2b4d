//! Controllers that are compatible with the External Secrets Operator (ESO).
//!
//! They use ESO's group, versions, conditions, hashes and names, so either operator can replace the other on a
//! running cluster. `coffer_resolver` computes each Secret. This crate decides when to do so, and what may be
//! written, deleted or revoked. It keeps no full copies of the cluster's Secrets.
//!
//! ```
//! let crds = coffer_operator::crd::all();
//! assert_eq!(crds[0]["metadata"]["name"], "externalsecrets.external-secrets.io");
//!
//! let empty = serde_json::json!({"metadata": {"name": "db"}, "spec": {}});
//! let error = coffer_model::eso::validate_external_secret(&empty).unwrap_err();
//! assert_eq!(error, "either data or dataFrom should be specified");
//! ```

pub mod access;
mod api;
pub mod certs;
mod cluster;
mod config;
mod context;
pub mod crd;
mod credential;
pub mod detach;
mod extensions;
mod external_secret;
mod generated;
mod generator;
pub mod hand_back;
pub mod internal;
pub mod leaving;
pub mod notify;
mod outage;
pub mod plan;
pub mod presence;
mod push_record;
pub mod push_secret;
mod store;
mod sweeper;
mod upgrade;
pub mod validation;
pub mod webhook;
mod wiring;

use std::sync::Arc;
use std::time::Duration;

use coffer_model::eso::store::StoreKey;
use coffer_model::hash;
use coffer_runtime::api::{Api, ObjectKey};
use coffer_runtime::events;
use coffer_runtime::lease::{Election, Ended, within_term};
use coffer_runtime::metrics::Registry;
use coffer_runtime::queue::Controllers;
use futures::FutureExt as _;
use futures::future::{BoxFuture, join};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

pub use self::config::{LeaderTask, OperatorConfig};
use self::context::probes::Probes;
use self::context::shared::Shared;
use self::context::watches::Watches;
use self::context::{metrics, shutdown, signer, standby};
pub use self::credential::holders;
pub use self::credential::observe::login::{awaited_server, cut_over_of_server};
pub use self::credential::report::rotation_status;
pub use self::credential::requests as rotation_requests;

/// How long after a stop the controllers may finish their calls and the Lease may be released. With
/// [`CLEANUP_TIMEOUT`], this fits into a pod's default grace period of 30 seconds.
const DRAIN_TIMEOUT: Duration = shutdown::GRACE.saturating_add(Duration::from_secs(3));
/// How long closing the stores' connections and writing the last events and notifications may take after that.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs the operator until `stop`, or until leadership is lost. It waits for CRDs that are not installed yet. A replica
/// fills its caches before it stands for election, so that it can take over at once.
pub fn run(config: OperatorConfig, stop: CancellationToken) -> BoxFuture<'static, Ended> {
    // Boxed, so that the controllers are compiled here and not again in every caller.
    operate(config, stop).boxed()
}

/// Builds the shared state, starts the watches, runs the controllers while this process leads, and then shuts down.
async fn operate(config: OperatorConfig, stop: CancellationToken) -> Ended {
    let clock = config.clock.clone();
    // A stop lifts the limit, so that the calls in flight can be recorded in time.
    let api = Api::new(match config.rate_limit {
        Some(limit) => limit.apply(config.client.clone(), clock.clone(), stop.clone()),
        None => config.client.clone(),
    });
    let (recorder, event_writer) = events::channel("external-secrets", api.clone(), clock.clone());
    event_writer.export(&config.metrics);

    // Build the state that all controllers share.
    let metrics = Arc::new(metrics::Metrics::new(&config.metrics));
    let health = config.health.clone().unwrap_or_default();
    let mut view = config::view(&config, api, metrics.clone(), config::Role::Operator);
    view.unknown_fields.recorder = Some(recorder.clone());
    view.reliant_objects.recorder = config.warn_about_trust.then(|| recorder.clone());
    // The key signs GeneratorStates. An operator for one namespace could keep it only where its tenant reads it.
    let key_namespace = config.namespace.is_empty().then_some(config.own_namespace.as_str());
    let shared = Arc::new(Shared {
        view,
        metrics,
        child_names: parking_lot::Mutex::default(),
        probes: Probes::new(health, config.metrics.clone(), clock.clone()),
        recorder,
        shared_administrators: Default::default(),
        lockouts: Default::default(),
        signer: signer::Signer::new(config.random.clone(), key_namespace),
        idle: tokio::sync::watch::Sender::new(config.idle_on_standby),
    });

    // Export the health checks, and prepare the leader election if there is one.
    let probes = &shared.probes;
    probes.health.export(&config.metrics);
    let election = config.leader_election.map(|election| {
        let election = Election::new(election, Api::new(config.client.clone()), clock.clone());
        probes.health.add("lease", election.readiness());
        election.export(&config.metrics);
        election
    });

    // Start the background tasks. They and the watches have a token of their own and outlast `stop`, because draining
    // controllers need them. Dropping `end_guards` cancels it.
    let background_stop = CancellationToken::new();
    let notifications_end = stop.child_token();
    let end_guards = [background_stop.clone().drop_guard(), notifications_end.clone().drop_guard()];
    let mut tasks = JoinSet::new();
    tasks.spawn(probes.task("events", &background_stop, event_writer.run(background_stop.clone())));
    let expiry = background_stop.clone().run_until_cancelled_owned(shared.resolver.expire_reads());
    tasks.spawn(probes.task("read-cache", &background_stop, expiry.map(drop)));
    if config.idle_on_standby {
        let follow = standby::follow(shared.clone(), Api::new(config.client.clone()));
        tasks.spawn(probes.task(
            "standby",
            &background_stop,
            background_stop.clone().run_until_cancelled_owned(follow).map(drop),
        ));
    }

    // Start the watches. Once their caches are filled, serve notifications and run the controllers. After `stop`, those
    // get `DRAIN_TIMEOUT` to finish.
    let watches = Watches {
        shared: shared.clone(),
        client: config.client,
        namespace: config.namespace,
        stop: background_stop,
    };
    let run_controllers = controllers(&watches, &mut tasks, &config.metrics, config.leader_task);
    let serve = async {
        if stop.run_until_cancelled(watches.synced()).await.is_none() {
            return Ended::Shutdown;
        }
        tracing::info!("the operator's caches are filled");
        if let Some(endpoint) = config.notifications {
            let endpoint = endpoint.start(shared.clone(), notifications_end.clone());
            tasks.spawn(probes.task("notifications", &notifications_end, endpoint));
        }
        config.synced.cancel();
        match election {
            None => run_controllers(stop.clone()).map(|()| Ended::Shutdown).await,
            Some(election) => election.run(stop.clone(), run_controllers).await,
        }
    };
    let ended = shutdown::within(DRAIN_TIMEOUT, &*clock, &stop, serve).await.unwrap_or_else(|| {
        tracing::warn!("abandoning the reconciles that did not finish before the shutdown");
        Ended::Shutdown
    });

    // Stop the background tasks, and give them and the connections a limited time to finish.
    drop(end_guards);
    let cleanup = async {
        shared.resolver.connections.close().await;
        while tasks.join_next().await.is_some() {}
    };
    tokio::select! {
        biased;
        () = cleanup => {}
        () = clock.sleep(CLEANUP_TIMEOUT) => tracing::warn!("some connections were not closed before the shutdown"),
    }
    ended
}

/// Creates the controllers and starts their watches. Returns a function that runs the controllers while this process
/// leads, until its token is cancelled.
fn controllers(
    watches: &Watches,
    tasks: &mut JoinSet<()>,
    registry: &Registry,
    leader_task: Option<LeaderTask>,
) -> impl FnOnce(CancellationToken) -> BoxFuture<'static, ()> + use<> {
    let shared = watches.shared.clone();
    // Create each controller with its queue. A queue tells its tenants apart by a digest of the namespace.
    let namespace = |key: &ObjectKey| hash::digest(&key.namespace);
    let external_secrets_queue = shared.queue("externalsecret", namespace);
    let store_kinds = Controllers::new("secretstore").and("clustersecretstore", |key: &StoreKey| key.cluster);
    let stores_queue = shared.queue_for(store_kinds, |key: &StoreKey| hash::digest(&key.namespace));
    let states_queue = shared.queue("generatorstate", namespace);
    let external_secrets =
        external_secret::controller::Controller::new(watches.clone(), external_secrets_queue.clone());
    let stores = Arc::new(store::controller::Controller::new(shared.clone(), stores_queue.clone()));
    let has_pushes = shared.settings.push_secrets;
    let pushes = has_pushes.then(|| push_secret::controller::Controller::new(shared.clone(), registry));

    // Start the watches now, so that a replica that does not lead has full caches too.
    let cluster_controllers = cluster::controllers(watches, registry);
    let generator_states = credential::controller::Controller::new(shared.clone(), states_queue.clone());
    watches.spawn(tasks, &external_secrets, &stores, pushes.as_ref(), generator_states.clone());
    for controller in &cluster_controllers {
        let plural = format!("{}s", controller.name());
        tasks.spawn(watches.task(&plural, controller.clone().watch(watches.clone())));
    }
    watches.spawn_generator_states(tasks, generator_states.clone(), external_secrets.clone());

    move |stop: CancellationToken| {
        // Build a future for each loop. Besides the queues, `first_look` checks the Secrets of the synced
        // ExternalSecrets once, `sweeps` deletes the operator's own Secrets when they expire, `generators` polls the
        // generators for edits, and `rotations` writes the Rotation objects.
        let sweeper_shared = shared.clone();
        let first_look = stop.clone().run_until_cancelled_owned(external_secrets.clone().first_look());
        let reconciled = external_secrets.clone();
        let syncs = external_secrets_queue.run(stop.clone(), move |work| reconciled.clone().reconcile(work));
        let sweeps = external_secrets
            .sweeps
            .clone()
            .run(stop.clone(), move |work| sweeper::reconcile(sweeper_shared.clone(), work));
        let generators = stop.clone().run_until_cancelled_owned(generator_states.clone().follow_generators());
        let rotations = external_secrets.mirror.clone().run(stop.clone());
        let validations = stores_queue.run(stop.clone(), move |work| stores.clone().reconcile(work));
        let states = states_queue.run(stop.clone(), move |work| generator_states.clone().reconcile(work));

        // Name the loops for the health checks, and add the optional ones.
        let mut controllers = vec![
            ("sweeper", sweeps.boxed()),
            ("generators", generators.map(drop).boxed()),
            ("rotation", rotations.boxed()),
            ("secretstore", validations.boxed()),
            ("externalsecret", join(first_look, syncs).map(drop).boxed()),
            ("generatorstate", states.boxed()),
        ];
        if let Some(pushes) = pushes {
            controllers.push(("pushsecret", pushes.run(stop.clone()).boxed()));
        }
        for parent in cluster_controllers {
            controllers.push((parent.name(), parent.run(stop.clone()).boxed()));
        }
        if let Some(task) = leader_task {
            controllers.push(("leader", task(stop.clone())));
        }

        let probed =
            controllers.into_iter().map(|(name, controller)| shared.probes.task(name, &stop, controller));
        // Run each loop in a task of its own. In one task, the work of any queue would poll all the others, and delay
        // the renewal of the Lease.
        JoinSet::from_iter(probed.map(within_term)).join_all().map(drop).boxed()
    }
}
