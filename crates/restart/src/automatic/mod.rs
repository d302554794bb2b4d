//! The controller that restarts stale workloads by itself.
//!
//! `watches` keeps the workloads, and the digests of the objects that they are restarted for. A change queues its
//! namespace, and `survey` observes that. One loop makes all rounds, so that two namespaces never try one value at the
//! same time. On the Standby of a disaster-recovery pair, changes wait for the promotion.

mod notices;
mod survey;
mod watches;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coffer_inventory::consumers::reads::{START_MARGIN, volume_lag};
use coffer_lang::label_selector::LabelSelector;
use coffer_resolver::TrustedNamespaces;
use coffer_runtime::api::{Api, ApiError};
use coffer_runtime::events;
use coffer_runtime::metrics::Registry;
use coffer_runtime::outage::Outages;
use coffer_runtime::site::Site;
use futures::future::{BoxFuture, join_all};
use kube::Client;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use self::notices::Notices;
pub use self::notices::{Listener, Notice, Reason};
use self::watches::Cache;
use crate::decide::{Plan, Policy};
use crate::decision::{Decision, Status, Wait};
use crate::engine::{Engine, Round};
use crate::observe::Snapshot;
use crate::options::{Options, PROBATION};
use crate::record::Record;

/// The time until a namespace is reconciled again while a rollout in it is making progress.
const POLL: Duration = Duration::from_secs(2);
/// The time until a namespace is reconciled again after a failed request.
const RETRY: Duration = Duration::from_secs(5);
/// The longest time until a namespace is reconciled again while a restart in it waits for something slow, such as a
/// person or a restart window.
const REST: Duration = Duration::from_secs(30);
/// The time limit for reading a namespace's objects, and again for restarting its workloads, so that a request without
/// a response cannot block the controller.
const ROUND_LIMIT: Duration = Duration::from_secs(120);
/// How long the controller relies on one check that this cluster is not a disaster-recovery Standby, where it must
/// restart nothing.
const SITE_MAX_AGE: Duration = Duration::from_secs(2);
/// The number of namespaces whose workloads and Secrets the controller reads at once.
const CONCURRENT: usize = 8;

/// The controller's scope and limits.
#[derive(Clone)]
pub struct Settings {
    /// The namespace, or "" for all.
    pub namespace: String,
    /// Whether workloads without Reloader's annotations are restarted too.
    pub unannotated: bool,
    /// How long a restart waits after the first change of a Secret or ConfigMap, so that it also covers further ones.
    pub delay: Duration,
    /// The minimum time between any two restarts.
    pub interval: Duration,
    /// The minimum time between two restarts of one workload.
    pub cooldown: Duration,
    /// Whether changes of ConfigMaps cause restarts too.
    pub config_maps: bool,
    /// Whether new versions in the mounts of the Secrets Store CSI driver cause restarts too.
    pub csi: bool,
    /// Whether pods are evicted if their workload would not replace them, as when its update strategy is `OnDelete`.
    pub evict: bool,
    /// The number of workloads of one change that may roll at once, or 0 for all.
    pub max_parallel: usize,
    /// How long the first pod with a new value has to stay ready.
    pub probation: Duration,
    /// Selects namespaces by their labels.
    pub namespace_selector: Option<LabelSelector>,
    /// The namespaces in which nothing is restarted.
    pub ignored_namespaces: BTreeSet<String>,
    /// The namespaces whose values are compared with each other's, so that a value which fails in one is not rolled out
    /// in another.
    pub trusted_namespaces: TrustedNamespaces,
    /// Limits the Secrets and ConfigMaps that cause restarts to those with matching labels.
    pub input_selector: Option<LabelSelector>,
    /// Receives the metrics.
    pub metrics: Arc<Registry>,
    /// Is notified of each step of a restart.
    pub listener: Option<Listener>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            namespace: String::new(),
            unannotated: false,
            delay: Duration::ZERO,
            interval: Duration::ZERO,
            cooldown: Duration::ZERO,
            config_maps: false,
            csi: false,
            evict: false,
            max_parallel: 1,
            probation: PROBATION,
            namespace_selector: None,
            ignored_namespaces: BTreeSet::new(),
            trusted_namespaces: TrustedNamespaces::default(),
            input_selector: None,
            metrics: Arc::default(),
            listener: None,
        }
    }
}

/// Runs the controller, which restarts stale workloads, until `stop` is cancelled.
pub fn run(
    client: Client,
    options: Options,
    settings: Settings,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let api = Api::new(client);
        let clock = options.clock.clone();
        let (recorder, writer) = events::channel("coffer-restart", api.clone(), clock.clone());

        // The engine decides and performs the restarts. `Restarter` watches the cluster and schedules the engine's
        // work.
        let policy = Policy {
            keeps_windows: true,
            evict: settings.evict,
            max_parallel: settings.max_parallel,
            probation: settings.probation,
            delay: settings.delay,
            cooldown: settings.cooldown,
            interval: settings.interval,
            ..Policy::default()
        };
        let mut engine = Engine::new(api.clone(), clock.clone(), policy);
        engine.trusted_namespaces = settings.trusted_namespaces.clone();
        engine.outages = Some(Outages::new("restart", clock.clone()).exported(&settings.metrics));

        // Each `Outages` tracks one kind of request that keeps failing. A round reconciles the namespaces that are
        // `due`.
        let restarter = Restarter {
            notices: Notices::new(recorder, settings.listener.clone(), &settings.metrics),
            watch_outages: Outages::grouped("restart-watch", clock.clone()).exported(&settings.metrics),
            rollout_outages: Outages::new("restart-watch", clock.clone()),
            round_outages: Outages::grouped("restart-round", clock).exported(&settings.metrics),
            caches: Mutex::default(),
            due: Mutex::default(),
            wake: Notify::new(),
            listed: CancellationToken::new(),
            api,
            options,
            settings,
        };
        // `writer` sends the Kubernetes events that `recorder` queues.
        let work = async { tokio::join!(watches::run(&restarter), restarter.repeat_rounds(engine)) };
        tokio::join!(writer.run(stop.clone()), stop.run_until_cancelled(work));
    })
}

/// The state that the restart controller's watches share with its loop, which reconciles one namespace per *round*.
struct Restarter {
    api: Api,
    options: Options,
    settings: Settings,
    notices: Notices,
    watch_outages: Outages,
    /// The failures of the watch of Argo Rollouts. They are only logged, because a role without Rollouts is no
    /// fault.
    rollout_outages: Outages,
    /// Tracks the namespaces that keep failing to reconcile. Failures to read whether the cluster is a Standby are
    /// under [`Site::MARKER`].
    round_outages: Outages,
    /// What the watches know, by namespace.
    caches: Mutex<BTreeMap<String, Cache>>,
    /// When each namespace with pending work is reconciled next, by the monotonic clock.
    due: Mutex<BTreeMap<String, Duration>>,
    wake: Notify,
    /// Is cancelled once the watches have finished their first lists.
    listed: CancellationToken,
}

impl Restarter {
    /// Schedules `namespace` to be reconciled after `pause`, unless it is due earlier.
    fn schedule(&self, namespace: &str, pause: Duration) {
        let time = self.options.clock.monotonic() + pause;
        self.due.lock().entry(namespace.to_owned()).and_modify(|it| *it = time.min(*it)).or_insert(time);
        self.wake.notify_one();
    }

    /// Removes and returns the namespaces that have waited longest to be reconciled. If none is due, the error is the
    /// time to wait.
    fn take_due(&self) -> Result<Vec<String>, Duration> {
        let mut due = self.due.lock();
        let now = self.options.clock.monotonic();
        let ready =
            BTreeSet::from_iter(due.iter().filter(|it| *it.1 <= now).map(|(name, time)| (time, name)));
        let taken = Vec::from_iter(ready.into_iter().take(CONCURRENT).map(|(_, name)| name.clone()));
        due.retain(|name, _| !taken.contains(name));
        if taken.is_empty() {
            Err(due.values().min().map_or(REST, |time| time.saturating_sub(now)))
        } else {
            Ok(taken)
        }
    }

    /// The controller's main loop. It waits for the watches' first lists, and then reconciles each namespace that is
    /// due.
    async fn repeat_rounds(&self, mut engine: Engine) {
        self.listed.cancelled().await;
        // The attempts of an earlier leader hold other namespaces from the first round on.
        for (namespace, cache) in self.caches.lock().iter() {
            if let Some(record) = cache.listed_record.as_deref().and_then(Record::parse) {
                engine.publish(Plan { namespace: namespace.clone(), record, ..Plan::default() });
            }
        }

        loop {
            match self.take_due() {
                Ok(namespaces) => self.rounds_if_active(&mut engine, &namespaces).await,
                Err(pause) => tokio::select! {
                    biased;
                    () = self.wake.notified() => {}
                    () = self.options.clock.sleep(pause) => {}
                },
            }
        }
    }

    /// Reconciles the namespaces `first`, unless this cluster is or may be a disaster-recovery Standby. Namespaces that
    /// are due right afterwards, as after a start, reuse that check.
    async fn rounds_if_active(&self, engine: &mut Engine, first: &[String]) {
        let clock = &*self.options.clock;
        let end = clock.monotonic() + SITE_MAX_AGE;
        let site = Site::read(&self.api, clock).await;
        match &site {
            Site::Unknown(error) => self.round_outages.failed(Site::MARKER, error),
            _ => self.round_outages.succeeded(Site::MARKER),
        }
        if !site.permits_writes() {
            tracing::debug!("restarts wait, because this cluster is or may be a Standby");
            return first.iter().for_each(|it| self.schedule(it, REST));
        }

        self.round(engine, first).await;
        while clock.monotonic() < end
            && let Ok(namespaces) = self.take_due()
        {
            self.round(engine, &namespaces).await;
        }
    }

    /// Awaits `work` for at most [`ROUND_LIMIT`].
    async fn limited<T>(&self, work: impl Future<Output = Result<T, ApiError>>) -> Result<T, ApiError> {
        tokio::select! {
            biased;
            result = work => result,
            () = self.options.clock.sleep(ROUND_LIMIT) => Err(ApiError::unreachable("the API server did not respond")),
        }
    }

    /// Reconciles the `namespaces`: reads their state concurrently, and then restarts workloads in one after another.
    async fn round(&self, engine: &mut Engine, namespaces: &[String]) {
        let observers =
            Vec::from_iter(namespaces.iter().map(|it| self.limited(self.observe(&engine.store, it))));
        let results = join_all(observers).await;
        let mut observed = Vec::new();
        for (namespace, result) in namespaces.iter().zip(results) {
            match result {
                Ok(Some(observation)) => observed.push(observation),
                Ok(None) => {
                    engine.forget(namespace);
                    self.round_outages.succeeded(namespace);
                    self.notices.forget(namespace);
                }
                Err(error) => self.retry(engine, namespace, &error),
            }
        }

        let snapshots = Vec::from_iter(observed.iter().map(|it| self.select(it)));
        let previous_record = |namespace: &str| engine.plans.get(namespace).map(|plan| plan.record.clone());
        let before = Vec::from_iter(observed.iter().map(|it| previous_record(&it.namespace)));
        engine.introduce(&snapshots);

        for (snapshot, before) in snapshots.iter().zip(before) {
            let namespace = &snapshot.observed.namespace;
            match self.limited(engine.advance(snapshot)).await {
                Ok(round) => {
                    self.round_outages.succeeded(namespace);
                    self.notices.publish(snapshot, &round, engine.store.refusal(namespace));
                    if let Some(pause) = next_round(snapshot, &round, &self.options) {
                        self.schedule(namespace, pause);
                    }
                    if engine.plans.get(namespace).map(|it| &it.record) != before.as_ref() {
                        self.wake_those_waiting(engine, namespace);
                    }
                }
                Err(error) => self.retry(engine, namespace, &error),
            }
        }
    }

    /// Schedules each other namespace in which a workload waits for the restart of one in `namespace`, because that
    /// restart may have ended.
    fn wake_those_waiting(&self, engine: &Engine, namespace: &str) {
        let waits =
            |it: &Decision| it.status.awaited().is_some_and(|by| by.namespace.as_deref() == Some(namespace));
        for plan in
            engine.plans.values().filter(|it| it.namespace != namespace && it.decisions.iter().any(waits))
        {
            self.schedule(&plan.namespace, Duration::ZERO);
        }
    }

    /// Records the `error` with which reconciling `namespace` has failed, and schedules another try.
    fn retry(&self, engine: &mut Engine, namespace: &str, error: &ApiError) {
        if error.is_conflict() {
            return self.schedule(namespace, POLL);
        }

        self.round_outages.failed(namespace, error);
        self.notices.count_error(namespace);
        // The namespace's attempts still count. After a lasting error, its decisions are dropped, so that nobody
        // waits for the workloads that it would restart next.
        let may_pass = coffer_inventory::secret::may_pass(error.code, &error.reason);
        engine.plans.entry(namespace.to_owned()).and_modify(|it| it.decisions.retain(|_| may_pass));
        self.schedule(namespace, if may_pass { RETRY } else { REST });
    }
}

/// The time until the namespace has to be reconciled again, or `None` if only a watch event can make that necessary.
fn next_round(snapshot: &Snapshot<'_>, round: &Round, options: &Options) -> Option<Duration> {
    let pauses = round.plan.decisions.iter().filter_map(|it| match &it.status {
        Status::Idle => None,
        status if status.is_moving() => Some(POLL),
        Status::Waiting(Wait::Delay(end) | Wait::Cooldown(end) | Wait::Window(end)) => {
            Some(Duration::from_secs(end.abs_diff(snapshot.now)).min(REST))
        }
        Status::Waiting(Wait::Retry(_)) => Some(RETRY),
        _ => Some(REST),
    });

    // A container that was starting during a change may turn out to be stale.
    let lag = volume_lag(options.kubelet_sync_period).max(START_MARGIN);
    let mut reads = snapshot.members.iter().flat_map(|it| &it.reads);
    let is_unsettled = reads.any(|it| it.lacks() && !it.is_kept && snapshot.now < it.present.since + lag);
    let is_running = round.plan.record.attempts.iter().any(|it| it.is_running());
    let needs_retry = round.is_unfinished || is_unsettled || is_running;
    pauses.chain(needs_retry.then_some(RETRY)).chain(round.plan.hurry()).min()
}
