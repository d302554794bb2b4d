//! Keeps the verdicts of a [`listing`](crate::report::overview::listing) up to date from watches, and exports them as metrics.
//!
//! `index` finds the objects that concern a Secret, `status` evaluates them, `state` decides when, and `metrics`
//! exports the results. Only this file and `births` do I/O. The monitor writes nothing, and reduces each Secret as it
//! arrives to an outline with keyed fingerprints, which `history` compares.
//!
//! # Rules and limits
//!
//! - A change shows within about a second, or a second for each thousand pods that share the Secret. A kind that is not
//!   installed is looked for every 30 s.
//! - The monitor keeps the last 8 values of each key, and only while it runs. A return to a value that it no longer has
//!   counts as a change.
//! - It notices that a key was removed, an optional Secret was deleted, or an immutable Secret was replaced. It loses
//!   those events when it restarts, and the affected pods can then count as possibly stale or current.
//! - Where Coffer restarts workloads, the monitor uses their record, which has earlier comparisons and the workloads
//!   that wait for their turn. A queued restart is `inProgress` for at most a day after the last write of the record,
//!   because an interrupted `coffer restart` leaves its queue behind.
//! - It presumes that no later object in `envFrom` overrides a changed key.
//! - It evaluates the credentials of each Secret by themselves, and their series can be five minutes late.
//! - Each namespace has at most 16 series, and each Secret that needs attention has at most 14.
//! - Of an Ingress's annotations, it reads only the well-known ones of NGINX and HAProxy.

mod births;
mod history;
mod index;
mod metrics;
mod reminders;
mod state;
mod status;
#[cfg(test)]
mod tests;
mod undated;
mod watched;

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use coffer_inventory::cluster::reduced::Reduced;
use coffer_inventory::watch::{self, Phase, Watch, kept};
use coffer_inventory::{kinds, list};
use coffer_runtime::api::{NAMESPACES, Resource, SECRETS};
use coffer_runtime::health::Health;
use coffer_runtime::informer::{Change, Kept};
use coffer_runtime::metrics::Registry;
use coffer_runtime::outage::{Cause, Outages};
use coffer_types::time::Timestamp;
use futures::future::{BoxFuture, join_all};
use kube::api::{DynamicObject, PartialObjectMeta};
use kube::{Client, Error};
use parking_lot::Mutex;
use serde::de::IgnoredAny;
use serde_json::json;

use self::state::State;
use self::watched::{Key, Watched};
use crate::search::holders::table::ReferenceTable;
use crate::search::options::Options;

/// How long the monitor collects changes before it evaluates the affected Secrets.
const TICK: Duration = Duration::from_secs(1);
/// The pause between two requests for the API server's time, and the limit of each.
const HEARTBEAT: Duration = Duration::from_secs(15);
/// The name under which the requests for the API server's time appear among the watches, in metrics and logs.
const DISCOVERY: &str = "discovery";

/// The monitor's scope and limits.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The namespace, or "" for all. Nothing outside a namespace is watched.
    pub namespace: String,
    /// Whether only the metadata of Secrets is requested.
    pub metadata_only: bool,
    /// The most Secrets that get metric series of their own.
    pub max_secrets: usize,
    /// The most namespaces that get metric series of their own. The others are added up under one label.
    pub max_namespaces: usize,
}

impl Default for Settings {
    fn default() -> Self {
        Self { namespace: String::new(), metadata_only: false, max_secrets: 1000, max_namespaces: 1000 }
    }
}

/// Watches Secrets and the objects that use them, and keeps a verdict on each Secret up to date.
pub struct Monitor {
    client: Client,
    options: Options,
    settings: Settings,
    /// The watched resources other than Secrets.
    resources: Vec<Resource>,
    state: Arc<Mutex<State>>,
    /// The milliseconds by which the API server's clock is ahead.
    skew: AtomicI64,
    key: Key,
    outages: Outages,
}

impl Monitor {
    /// Creates a monitor, which watches nothing until [`Self::run`] is called.
    pub fn new(client: Client, options: Options, settings: Settings) -> Self {
        let mut resources = kinds::all();
        resources.retain(|resource| resource.namespaced || settings.namespace.is_empty());
        let watches = resources.iter().map(|resource| resource.plural).chain([SECRETS.plural, DISCOVERY]);
        let state = Arc::new(Mutex::new(State::new(&settings.namespace, watches)));
        let outages = Outages::grouped("watch", options.clock.clone());
        Self {
            outages,
            client,
            options,
            settings,
            resources,
            state,
            skew: AtomicI64::new(0),
            key: Key::default(),
        }
    }

    /// Whether the API server reports that the namespace does not exist. Its watches would succeed and be empty.
    pub async fn lacks_namespace(&self) -> bool {
        let path = NAMESPACES.path("", &self.settings.namespace, "");
        !self.settings.namespace.is_empty()
            && matches!(list::get::<IgnoredAny>(&self.client, &path).await, Err(Error::Api(status)) if status.code == 404)
    }

    /// Adds the metrics to `registry`, and to `health` a readiness check that fails unless all watches are current.
    pub fn export(&self, registry: &Registry, health: &Health) {
        let state = self.state.clone();
        let settings = self.settings.clone();
        self.outages.export(registry);
        let families = metrics::Families::new(registry);
        registry.on_render(move || families.set(&state.lock(), &settings));

        let state = self.state.clone();
        health.add("watches", move || state.lock().is_complete());
    }

    /// Runs the watches and the evaluations until the future is dropped.
    pub fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let objects = join_all(self.resources.iter().map(|resource| self.watch_objects(*resource)));
            tokio::join!(
                self.watch_secrets(),
                objects,
                self.heartbeat(),
                self.compare_revisions(),
                self.evaluate()
            );
        })
    }

    fn watch(&self, resource: Resource) -> Watch<'_> {
        Watch {
            client: &self.client,
            clock: &*self.options.clock,
            namespace: &self.settings.namespace,
            resource,
            outages: &self.outages,
        }
    }

    fn watch_objects(&self, resource: Resource) -> BoxFuture<'_, ()> {
        let keep = move |object| reduce(&resource, object, self.now());
        let changed = |change: Change<'_, Reduced>, is_event| {
            self.state.lock().replace_object(change.old, change.new, is_event)
        };
        let report = move |phase| self.report(resource.plural, phase);
        Box::pin(self.watch(resource).run_with_origin(keep, changed, report))
    }

    fn watch_secrets(&self) -> BoxFuture<'_, ()> {
        let changed = |change: Change<'_, Watched>| {
            self.state.lock().replace_secret(change.key, change.new, self.now().as_second())
        };
        let report = |phase| self.report(SECRETS.plural, phase);
        let table = &*self.options.reference_table;
        let watch = self.watch(SECRETS);
        match self.settings.metadata_only {
            true => Box::pin(watch.run(|it| outline_metadata(it, &self.key, table), changed, report)),
            false => Box::pin(watch.run(|it| outline(it, &self.key, table), changed, report)),
        }
    }

    fn report(&self, resource: &'static str, phase: Phase) {
        if self.state.lock().set_phase(resource, phase) {
            tracing::debug!(resource, state = phase.name(), "a watch has changed its state");
        }
    }

    /// Polls the API server's time, which dates the objects. That also detects a silent server long before a watch
    /// times out.
    async fn heartbeat(&self) {
        let clock = &self.options.clock;
        loop {
            let response = tokio::select! {
                biased;
                response = watch::server_time(&self.client) => response,
                () = clock.sleep(HEARTBEAT) => None,
            };
            if let Some(Some(time)) = response {
                self.skew.store(time.as_millisecond() - clock.now().as_millisecond(), Ordering::Relaxed);
            }
            match response {
                Some(_) => self.outages.succeeded(DISCOVERY),
                None => {
                    self.outages.failed_with(DISCOVERY, Cause::Unreachable, "the API server does not respond")
                }
            }
            self.report(DISCOVERY, if response.is_some() { Phase::Watching } else { Phase::Failed });
            clock.sleep(HEARTBEAT).await;
        }
    }

    /// Finds out after each list of pods or Secrets whether their resource versions come from one counter. Only then do
    /// they show whether a pod was created before a change of its Secret.
    async fn compare_revisions(&self) {
        let clock = &self.options.clock;
        loop {
            clock.sleep(TICK).await;
            if !self.state.lock().needs_comparison() {
                continue;
            }
            let result = tokio::select! {
                biased;
                result = births::are_comparable(&self.client, &self.settings.namespace) => result,
                () = clock.sleep(HEARTBEAT) => None,
            };
            match result {
                Some(result) => self.state.lock().set_comparable(result),
                None => clock.sleep(HEARTBEAT).await,
            }
        }
    }

    async fn evaluate(&self) {
        loop {
            self.options.clock.sleep(TICK).await;
            let now = self.now().as_second();
            // Probes and scrapes get the lock between two Secrets.
            while self.state.lock().evaluate_next(&self.options, now) {}
        }
    }

    fn now(&self) -> Timestamp {
        let local = self.options.clock.now();
        Timestamp::from_millisecond(local.as_millisecond() + self.skew.load(Ordering::Relaxed))
            .unwrap_or(local)
    }
}

fn reduce(resource: &Resource, object: DynamicObject, now: Timestamp) -> Option<Kept<Reduced>> {
    kept(object, |object| Reduced::new(resource, &object.into(), now))
}

fn outline(object: DynamicObject, key: &Key, table: &ReferenceTable) -> Option<Kept<Watched>> {
    kept(object, |DynamicObject { metadata, mut data, .. }| {
        data["metadata"] = json!({});
        Watched::new(metadata, serde_json::from_value(data).ok(), key, table)
    })
}

fn outline_metadata(
    secret: PartialObjectMeta<DynamicObject>,
    key: &Key,
    table: &ReferenceTable,
) -> Option<Kept<Watched>> {
    kept(secret, |secret| Watched::new(secret.metadata, None, key, table))
}
