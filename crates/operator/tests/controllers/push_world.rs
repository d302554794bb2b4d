//! A world with writable stores, and the manifests of PushSecrets.

use std::sync::Arc;

use coffer_operator::OperatorConfig;
use coffer_runtime::lease::Ended;
use serde_json::{Value as Json, json};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::world::{SECRETS, STORES, World, encode};
use crate::writable::Backends;

pub(crate) const PUSHES: &str = "pushsecrets";

/// It starts with the Secret `source` (`a=1`, `b=2`) and the store `s`, whose backend `main` has no marker.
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

    pub(crate) fn config(&self, name: &'static str) -> OperatorConfig {
        let mut config = self.world.config(name);
        config.providers = ["memory", "kubernetes", "vault", "cluster", "guarded", "readable"]
            .map(|key| self.backends.provider(key))
            .into();
        config
    }

    /// Starts an operator. The token is its SIGTERM, and aborting the task is kill -9.
    pub(crate) async fn start(&self) -> (CancellationToken, JoinHandle<Ended>) {
        let stop = CancellationToken::new();
        let operator =
            coffer_operator::run_with(self.config("operator"), self.world.options.clone(), stop.clone());
        let task = tokio::spawn(operator);
        self.world.settle().await;
        (stop, task)
    }

    pub(crate) fn source(&self, a: &str) {
        self.world.api.put(SECRETS, "ns", "source", json!({"data": {"a": encode(a), "b": encode("2")}}));
    }

    pub(crate) fn store(&self, name: &str, spec: Json) {
        self.world.api.put(STORES, "ns", name, json!({"spec": {"provider": {"memory": spec}}}));
    }

    /// Makes `s` a store of another provider.
    pub(crate) fn provider(&self, key: &str, spec: Json) {
        self.world.api.put(STORES, "ns", "s", json!({"spec": {"provider": {key: spec}}}));
    }

    pub(crate) async fn apply(&self, name: &str, object: Json) {
        self.world.api.put(PUSHES, "ns", name, object);
        self.world.settle().await;
    }

    pub(crate) async fn edit(&self, name: &str, field: &str, value: Json) {
        self.world.api.edit(PUSHES, "ns", name, |object| object["spec"][field] = value);
        self.world.settle().await;
    }

    pub(crate) async fn adopt(&self, name: &str) {
        let annotate =
            |object: &mut Json| object["metadata"]["annotations"]["coffer.dev/adopt"] = "true".into();
        self.world.api.edit(PUSHES, "ns", name, annotate);
        self.world.settle().await;
    }

    pub(crate) async fn force(&self, name: &str) {
        self.world.api.edit(PUSHES, "ns", name, |it| {
            it["metadata"]["annotations"]["force-sync"] = it["metadata"]["resourceVersion"].clone()
        });
        self.world.settle().await;
    }

    /// The text of what a PushSecret has last replaced at `main/k`, from where its event says that it is kept.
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

    pub(crate) async fn delete(&self, name: &str) {
        self.remove(&format!("/apis/external-secrets.io/v1alpha1/namespaces/ns/pushsecrets/{name}")).await;
    }

    pub(crate) async fn remove(&self, path: &str) {
        let request = http::Request::delete(path).body(Vec::new()).unwrap();
        self.world.api.client("test").request_text(request).await.unwrap();
        self.world.settle().await;
    }

    pub(crate) fn get(&self, name: &str) -> Json {
        self.world.api.get(PUSHES, "ns", name).unwrap_or_default()
    }

    /// `KEY:STANDING` of each record in the status.
    pub(crate) fn standings(&self, name: &str) -> String {
        let (object, mut shown) = (self.get(name), Vec::new());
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

    #[track_caller]
    pub(crate) fn expect_message(&self, name: &str, expected: &str) {
        let message = self.get(name)["status"]["conditions"][0]["message"].take();
        assert!(message.as_str().is_some_and(|message| message.contains(expected)), "{message}");
    }

    #[track_caller]
    pub(crate) fn expect_event(&self, name: &str, expected: &str) {
        let events = self.world.events(name);
        assert!(events.contains(expected), "{events}");
    }

    /// Deletes a PushSecret, which must go at once, and returns what stays in the stores.
    pub(crate) async fn finalize(&self, name: &str) -> String {
        self.delete(name).await;
        assert_eq!(self.get(name), Json::Null);
        self.backends.shown()
    }
}

/// Entries are `KEY>REMOTE[#PROPERTY]`. An empty key is the whole Secret.
pub(crate) fn entries(entries: &[&str]) -> Json {
    let entry = |entry: &&str| {
        let (key, remote) = entry.split_once('>').unwrap();
        let (remote, property) = remote.split_once('#').unwrap_or((remote, ""));
        json!({"match": {"secretKey": key, "remoteRef": {"remoteKey": remote, "property": property}}})
    };
    entries.iter().map(entry).collect()
}

/// Like [`entries`] for one entry, whose metadata leads it to the backend `namespace`.
pub(crate) fn redirected(entry: &str, namespace: &str) -> Json {
    let mut data = entries(&[entry]);
    data[0]["metadata"] = json!({"spec": {"remoteNamespace": namespace}});
    data
}

/// Pushes from `source` to `s` every hour, with the Delete policy.
pub(crate) fn push_secret(data: &[&str]) -> Json {
    json!({"spec": {
        "deletionPolicy": "Delete", "secretStoreRefs": [{"name": "s"}],
        "selector": {"secret": {"name": "source"}}, "data": entries(data),
    }})
}

/// `object` as upstream leaves it after a push to `s`.
pub(crate) fn legacy(mut object: Json) -> Json {
    for entry in object["spec"]["data"].as_array().unwrap().clone() {
        let key = entry["match"]["remoteRef"]["remoteKey"].as_str().unwrap();
        object["status"]["syncedPushSecrets"]["SecretStore/s"][key] = entry.clone();
    }
    object["metadata"]["finalizers"] = json!(["pushsecret.externalsecrets.io/finalizer"]);
    object
}
