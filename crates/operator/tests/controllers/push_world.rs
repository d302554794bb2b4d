//! Helpers for the tests of PushSecrets.

use std::sync::Arc;

use coffer_operator::OperatorConfig;
use coffer_runtime::lease::Ended;
use serde_json::{Value as Json, json};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::world::{SECRETS, STORES, World, encode};
use crate::writable::Backends;

pub(crate) const PUSHES: &str = "pushsecrets";

/// A world with writable stores.
///
/// It starts with the Secret `source`, which has `a=1` and `b=2`, and the store `s`. That store writes to the
/// backend `main`, and does not mark what it has written.
pub(crate) struct Pushing {
    pub(crate) world: World,
    pub(crate) backends: Arc<Backends>,
}

impl Pushing {
    pub(crate) fn new() -> Self {
        let this = Self { world: World::new(), backends: Arc::default() };
        this.world.api.remember_secrets();
        this.source("1");
        this.store("s", json!({}));
        this
    }

    /// Returns the configuration of an operator that has each variant of [`Backends::provider`].
    pub(crate) fn config(&self, name: &'static str) -> OperatorConfig {
        let mut config = self.world.config(name);
        config.providers = ["memory", "kubernetes", "vault", "cluster", "guarded", "readable"]
            .map(|key| self.backends.provider(key))
            .into();
        config
    }

    /// Starts an operator. Cancelling the token acts like SIGTERM, and aborting the task like SIGKILL.
    pub(crate) async fn start(&self) -> (CancellationToken, JoinHandle<Ended>) {
        let stop = CancellationToken::new();
        let operator = coffer_operator::run(self.config("operator"), stop.clone());
        let task = tokio::spawn(operator);
        self.world.settle().await;
        (stop, task)
    }

    /// Replaces the Secret `source` with one that has this value for the key `a`, and `2` for `b`.
    pub(crate) fn source(&self, a: &str) {
        self.world.api.put(SECRETS, "ns", "source", json!({"data": {"a": encode(a), "b": encode("2")}}));
    }

    /// Creates or replaces a store of the provider `memory`. [`Backends::provider`] lists the fields of `spec`.
    pub(crate) fn store(&self, name: &str, spec: Json) {
        self.world.api.put(STORES, "ns", name, json!({"spec": {"provider": {"memory": spec}}}));
    }

    /// Replaces the store `s` with one of the provider `key`.
    pub(crate) fn provider(&self, key: &str, spec: Json) {
        self.world.api.put(STORES, "ns", "s", json!({"spec": {"provider": {key: spec}}}));
    }

    /// Creates or replaces a PushSecret, and waits until the operator is idle.
    pub(crate) async fn apply(&self, name: &str, object: Json) {
        self.world.api.put(PUSHES, "ns", name, object);
        self.world.settle().await;
    }

    /// Sets one field of a PushSecret's spec, and waits until the operator is idle.
    pub(crate) async fn edit(&self, name: &str, field: &str, value: Json) {
        self.world.api.edit(PUSHES, "ns", name, |object| object["spec"][field] = value);
        self.world.settle().await;
    }

    /// Annotates a PushSecret so that it adopts foreign remote values, and waits until the operator is idle.
    pub(crate) async fn adopt(&self, name: &str) {
        let annotate =
            |object: &mut Json| object["metadata"]["annotations"]["coffer.dev/adopt"] = "true".into();
        self.world.api.edit(PUSHES, "ns", name, annotate);
        self.world.settle().await;
    }

    /// Requests a push with a new `force-sync` value, and waits until the operator is idle.
    pub(crate) async fn force(&self, name: &str) {
        self.world.api.edit(PUSHES, "ns", name, |object| {
            object["metadata"]["annotations"]["force-sync"] = object["metadata"]["resourceVersion"].clone()
        });
        self.world.settle().await;
    }

    /// Returns the value that a PushSecret has last replaced at `main/k`. Its event says where that is kept: in
    /// an earlier version at the store, or in a Secret.
    #[track_caller]
    pub(crate) fn way_back(&self, name: &str) -> String {
        let events = self.world.events(name);
        if let Some((_, rest)) = events.rsplit_once("keeps it as version ") {
            return self.backends.version("main/k", rest.lines().next().unwrap().parse().unwrap());
        }

        let copy = format!("{name}.pushsecret.replaced");
        let (_, rest) = events.rsplit_once(&format!("Secret {copy} keeps it as ")).expect(&events);
        self.world.secret(&copy).unwrap()[rest.split(' ').next().unwrap()].clone()
    }

    /// Requests the deletion of a PushSecret, and waits until the operator is idle.
    pub(crate) async fn delete(&self, name: &str) {
        self.remove(&format!("/apis/external-secrets.io/v1alpha1/namespaces/ns/pushsecrets/{name}")).await;
    }

    /// Sends a DELETE for this URL path, and waits until the operator is idle.
    pub(crate) async fn remove(&self, path: &str) {
        let request = http::Request::delete(path).body(Vec::new()).unwrap();
        self.world.api.client("test").request_text(request).await.unwrap();
        self.world.settle().await;
    }

    /// Returns a PushSecret, or null if it does not exist.
    pub(crate) fn get(&self, name: &str) -> Json {
        self.world.api.get(PUSHES, "ns", name).unwrap_or_default()
    }

    /// Formats the receipts in a PushSecret's status as `REMOTE_KEY:STANDING`, such as `k:created`.
    pub(crate) fn standings(&self, name: &str) -> String {
        let object = self.get(name);
        let mut shown = Vec::new();
        for entries in
            object["status"]["syncedPushSecrets"].as_object().into_iter().flat_map(|all| all.values())
        {
            for (key, entry) in entries.as_object().unwrap() {
                let records = entry["metadata"]["coffer.dev/receipts"].as_array().into_iter().flatten();
                shown.extend(records.map(|record| format!("{key}:{}", record["standing"].as_str().unwrap())));
            }
        }
        shown.join(" ")
    }

    /// Asserts that the message of a PushSecret's condition contains `expected`.
    #[track_caller]
    pub(crate) fn expect_message(&self, name: &str, expected: &str) {
        let message = self.get(name)["status"]["conditions"][0]["message"].take();
        assert!(message.as_str().is_some_and(|message| message.contains(expected)), "{message}");
    }

    /// Asserts that an event about the object `name` contains `expected`.
    #[track_caller]
    pub(crate) fn expect_event(&self, name: &str, expected: &str) {
        let events = self.world.events(name);
        assert!(events.contains(expected), "{events}");
    }

    /// Deletes a PushSecret, asserts that it is gone at once, and returns the values that stay in the backends.
    pub(crate) async fn finalize(&self, name: &str) -> String {
        self.delete(name).await;
        assert_eq!(self.get(name), Json::Null);
        self.backends.contents()
    }
}

/// One entry of a PushSecret's `spec.data`, such as `source_key("password").to("db").property("admin")`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PushEntry<'a> {
    secret_key: &'a str,
    remote_key: &'a str,
    property: &'a str,
}

/// Returns an entry that pushes one key of the source. [`PushEntry::to`] gives it its destination.
pub(crate) fn source_key(key: &str) -> PushEntry<'_> {
    PushEntry { secret_key: key, remote_key: "", property: "" }
}

/// Returns an entry that pushes all keys of the source as one remote secret.
pub(crate) fn whole_source() -> PushEntry<'static> {
    source_key("")
}

impl<'a> PushEntry<'a> {
    /// Pushes to this remote key.
    pub(crate) fn to(self, remote_key: &'a str) -> Self {
        Self { remote_key, ..self }
    }

    /// Writes only this property of the remote secret.
    pub(crate) fn property(self, property: &'a str) -> Self {
        Self { property, ..self }
    }

    fn manifest(&self) -> Json {
        let remote = json!({"remoteKey": self.remote_key, "property": self.property});
        json!({"match": {"secretKey": self.secret_key, "remoteRef": remote}})
    }
}

/// Builds the `spec.data` of a PushSecret.
pub(crate) fn entries(entries: &[PushEntry<'_>]) -> Json {
    entries.iter().map(PushEntry::manifest).collect()
}

/// Builds a `spec.data` with one entry, whose metadata redirects it to the backend `namespace`.
pub(crate) fn redirected(entry: PushEntry<'_>, namespace: &str) -> Json {
    let mut data = entries(&[entry]);
    data[0]["metadata"] = json!({"spec": {"remoteNamespace": namespace}});
    data
}

/// Builds a PushSecret that pushes these entries from `source` to `s` every hour, with the deletion policy
/// `Delete`.
pub(crate) fn push_secret(data: &[PushEntry<'_>]) -> Json {
    json!({"spec": {
        "deletionPolicy": "Delete", "secretStoreRefs": [{"name": "s"}],
        "selector": {"secret": {"name": "source"}}, "data": entries(data),
    }})
}

/// Gives a PushSecret the status and the finalizer that ESO leaves after a push to `s`. It has no receipts.
pub(crate) fn legacy(mut object: Json) -> Json {
    for entry in object["spec"]["data"].as_array().unwrap().clone() {
        let key = entry["match"]["remoteRef"]["remoteKey"].as_str().unwrap();
        object["status"]["syncedPushSecrets"]["SecretStore/s"][key] = entry.clone();
    }
    object["metadata"]["finalizers"] = json!(["pushsecret.externalsecrets.io/finalizer"]);
    object
}
