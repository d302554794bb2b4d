//! The simulated cluster of a test: a clock, an API server, a secret store, and the operators that use them.
//!
//! The clock moves only in [`World::pass`], so a test of hours takes milliseconds. Objects are in the namespace
//! `ns` unless a test names another.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use coffer_operator::{OperatorConfig, plan};
use coffer_runtime::api::ApiError;
use coffer_runtime::lease::Ended;
use coffer_sim::clock::SimClock;
use coffer_sim::idle::idle;
use coffer_sim::random::SeededRandom;
use coffer_types::time::Clock as _;
use serde_json::{Value as Json, json};
use tokio_util::sync::CancellationToken;

use crate::agreement::Agreement;
use crate::remote::{Remote, Store};
use coffer_sim::api::Server;

pub(crate) const ES: &str = "externalsecrets";
pub(crate) const SECRETS: &str = "secrets";
pub(crate) const STORES: &str = "secretstores";
pub(crate) const CLUSTER_STORES: &str = "clustersecretstores";

/// One simulated cluster. Dropping it runs the check of [`Agreement`].
pub(crate) struct World {
    pub(crate) clock: SimClock,
    pub(crate) api: Arc<Server>,
    pub(crate) remote: Arc<Remote>,
    /// The settings of every operator that is started later.
    pub(crate) options: OperatorConfig,
    _agreement: Agreement,
}

/// A running operator.
pub(crate) struct Operator {
    stop: CancellationToken,
    task: tokio::task::JoinHandle<Ended>,
    /// Is cancelled once the operator's caches have synced.
    pub(crate) synced: CancellationToken,
}

impl Operator {
    pub(crate) fn has_ended(&self) -> bool {
        self.task.is_finished()
    }

    /// Requests a graceful shutdown, as SIGTERM does, without waiting for it.
    pub(crate) fn terminate(&self) {
        self.stop.cancel();
    }

    /// Aborts the operator, as SIGKILL does.
    pub(crate) async fn kill(self) {
        self.task.abort();
        drop(self.task.await);
    }

    /// Shuts the operator down gracefully, and returns why it has ended.
    pub(crate) async fn end(self) -> Ended {
        self.stop.cancel();
        self.task.await.unwrap()
    }
}

impl World {
    /// Creates a cluster that has only the namespace `ns`, and no operator yet.
    pub(crate) fn new() -> Self {
        let clock = SimClock::new("2026-01-02T03:04:05Z".parse().unwrap());
        let api = Server::new(clock.clone());
        let random = SeededRandom::of_test();
        let options = OperatorConfig::new(api.client("operator"), Arc::new(clock.clone()), random);
        let world = Self { _agreement: Agreement(api.clone()), api, clock, remote: Arc::default(), options };
        world.namespace("ns", json!({}));
        world
    }

    /// Like [`Self::new`], with the times, the discovery and the node that a search of the cluster needs.
    pub(crate) fn searchable() -> Self {
        let world = Self::new();
        world.api.track_times();
        world.api.serve_groups(&[
            "apps",
            "batch",
            "coordination.k8s.io",
            "networking.k8s.io",
            "external-secrets.io",
        ]);
        world.api.put("nodes", "", "node", json!({}));
        world
    }

    /// Creates the namespace `name`, or replaces it with one that has these labels.
    pub(crate) fn namespace(&self, name: &str, labels: Json) {
        let mut labels = labels;
        // kube-apiserver sets this label on every namespace.
        labels["kubernetes.io/metadata.name"] = name.into();
        self.api.put("namespaces", "", name, json!({"metadata": {"labels": labels}}));
    }

    /// Returns the configuration of an operator whose requests are recorded under `name`. Its only provider is
    /// `remote`, and it practically never revalidates a store.
    pub(crate) fn config(&self, name: &'static str) -> OperatorConfig {
        OperatorConfig {
            providers: vec![Arc::new(Store(self.remote.clone()))],
            store_requeue_interval: Duration::from_secs(100_000),
            ..self.config_with(self.api.client(name))
        }
    }

    /// Returns the settings of `options` for a new operator that uses `client`.
    pub(crate) fn config_with(&self, client: kube::Client) -> OperatorConfig {
        OperatorConfig {
            client,
            metrics: Arc::default(),
            synced: CancellationToken::new(),
            ..self.options.clone()
        }
    }

    /// Returns the messages of all events about objects with this name, one per line.
    pub(crate) fn events(&self, name: &str) -> String {
        let events =
            self.api.all("events").into_iter().filter(|event| event["involvedObject"]["name"] == name);
        events.map(|event| event["message"].as_str().unwrap().to_owned() + "\n").collect()
    }

    /// Starts an operator with the configuration that `change` has adjusted, and waits until it is idle.
    pub(crate) async fn start(
        &self,
        name: &'static str,
        change: impl FnOnce(&mut OperatorConfig),
    ) -> Operator {
        let mut config = self.config(name);
        change(&mut config);
        let stop = CancellationToken::new();
        let synced = config.synced.clone();
        let task = tokio::spawn(coffer_operator::run(config, stop.clone()));
        self.settle().await;
        Operator { stop, task, synced }
    }

    /// Lets the operators run until they are idle, without moving the clock.
    pub(crate) async fn settle(&self) {
        idle().await;
    }

    /// Advances the clock by `time`. It stops at each timer on the way, until the operators are idle again.
    pub(crate) async fn pass(&self, time: Duration) {
        let until = self.clock.monotonic() + time;
        self.settle().await;
        while let Some(next) = self.clock.next_wake()
            && next <= until
        {
            self.clock.advance(next.saturating_sub(self.clock.monotonic()));
            self.settle().await;
        }
        self.clock.advance(until.saturating_sub(self.clock.monotonic()));
        self.settle().await;
    }

    /// Runs the garbage collector until it finds nothing more, and then advances the clock like [`Self::pass`].
    pub(crate) async fn pass_collecting(&self, time: Duration) {
        self.settle().await;
        while self.api.collect_garbage() {
            self.settle().await;
        }
        self.pass(time).await;
    }

    /// Creates or replaces a SecretStore of the provider `remote`. [`Remote`] lists the fields of its spec.
    pub(crate) fn store(&self, name: &str, remote: Json) {
        self.api.put(STORES, "ns", name, json!({"spec": {"provider": {"remote": remote}}}));
    }

    /// Returns the decoded data of a Secret, or `None` if it does not exist.
    pub(crate) fn secret(&self, name: &str) -> Option<BTreeMap<String, String>> {
        Some(data(&self.api.get(SECRETS, "ns", name)?))
    }
}

/// Encodes a value as base64, for the `data` of a Secret.
pub(crate) fn encode(text: &str) -> String {
    base64::engine::general_purpose::STANDARD.encode(text)
}

/// Decodes the `data` of a Secret.
pub(crate) fn data(secret: &Json) -> BTreeMap<String, String> {
    let members = secret["data"].as_object().into_iter().flatten();
    let decode = |value: &Json| {
        let bytes = base64::engine::general_purpose::STANDARD.decode(value.as_str().unwrap()).unwrap();
        String::from_utf8(bytes).unwrap()
    };
    members.map(|(key, value)| (key.clone(), decode(value))).collect()
}

/// Formats the data of a Secret as `KEY=VALUE KEY=VALUE`, or as `-` if the Secret does not exist.
pub(crate) fn contents(data: Option<BTreeMap<String, String>>) -> String {
    data.map_or_else(
        || "-".to_owned(),
        |data| data.into_iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(" "),
    )
}

/// One entry of an ExternalSecret's `spec.data`. [`remote_key`] creates it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DataEntry<'a> {
    secret_key: &'a str,
    remote_key: &'a str,
    property: &'a str,
    version: &'a str,
}

/// Returns an entry that reads the remote `key` into the Secret's key of the same name.
pub(crate) fn remote_key(key: &str) -> DataEntry<'_> {
    DataEntry { secret_key: key, remote_key: key, property: "", version: "" }
}

impl<'a> DataEntry<'a> {
    /// Reads only this property of the remote value.
    pub(crate) fn property(self, property: &'a str) -> Self {
        Self { property, ..self }
    }

    /// Reads this version instead of the latest.
    pub(crate) fn version(self, version: &'a str) -> Self {
        Self { version, ..self }
    }

    /// Puts the value under another key of the Secret.
    pub(crate) fn as_key(self, secret_key: &'a str) -> Self {
        Self { secret_key, ..self }
    }

    fn manifest(&self) -> Json {
        let mut reference = json!({"key": self.remote_key});
        for (field, value) in [("version", self.version), ("property", self.property)] {
            if !value.is_empty() {
                reference[field] = value.into();
            }
        }
        json!({"secretKey": self.secret_key, "remoteRef": reference})
    }
}

/// Builds an ExternalSecret that reads `entries` from the SecretStore `store` at this refresh interval.
pub(crate) fn external_secret(store: &str, interval: &str, entries: &[DataEntry<'_>]) -> Json {
    let data: Vec<Json> = entries.iter().map(DataEntry::manifest).collect();
    json!({"spec": {
        "secretStoreRef": {"name": store, "kind": "SecretStore"}, "refreshInterval": interval, "data": data,
    }})
}

/// Builds an ExternalSecret whose values all come from the generator of this `kind` and `name`.
pub(crate) fn generated(kind: &str, name: &str, interval: &str) -> Json {
    let source = json!({"generatorRef": {"kind": kind, "name": name}});
    json!({"spec": {"refreshInterval": interval, "dataFrom": [{"sourceRef": source}]}})
}

/// Returns `object` with one field of its spec set to `value`.
pub(crate) fn with(mut object: Json, field: &str, value: Json) -> Json {
    object["spec"][field] = value;
    object
}

/// Formats the Ready condition as `STATUS REASON`, such as `True SecretSynced`. It is `- -` if there is none.
pub(crate) fn ready(object: &Json) -> String {
    let conditions = object["status"]["conditions"].as_array().cloned().unwrap_or_default();
    let ready = conditions.into_iter().find(|condition| condition["type"] == "Ready").unwrap_or_default();
    let text = |field: &str| ready[field].as_str().unwrap_or("-").to_owned();
    format!("{} {}", text("status"), text("reason"))
}

pub(crate) fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Runs the plan for a caller who lets every store use their identity.
pub(crate) async fn rehearse(config: OperatorConfig) -> Result<plan::Report, ApiError> {
    plan::run(config, Box::new(|_| Box::pin(async { true }))).await
}
