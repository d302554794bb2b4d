//! The workload: namespaces with one `fake` store and 100 ExternalSecrets each. Every ExternalSecret reads two
//! properties of a remote key of its own, and every fourth renders a template.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use coffer_runtime::api::{Api, EVENTS, NAMESPACES, ObjectKey, Resource, SECRETS};
use coffer_runtime::client::Sources;
use coffer_runtime::clock::SystemClock;
use coffer_runtime::informer;
use coffer_sim::peers::{ApiserverOptions, Etcd, KubeApiserver, program};
use futures::StreamExt as _;
use k8s_openapi::ByteString;
use kube::runtime::watcher::Event;
use serde::de::IgnoredAny;
use serde_json::{Value as Json, json};

const STORES: Resource = Resource::namespaced("external-secrets.io", "v1", "secretstores", "SecretStore");
const EXTERNAL_SECRETS: Resource =
    Resource::namespaced("external-secrets.io", "v1", "externalsecrets", "ExternalSecret");
const PER_NAMESPACE: u32 = 100;
/// The longest time without any change.
const STALL: Duration = Duration::from_secs(120);
/// An operator that writes no event for this long has finished.
const QUIET: Duration = Duration::from_secs(2);

pub(crate) struct Cluster {
    api: Api,
    pub(crate) server: KubeApiserver,
    _etcd: Etcd,
    size: u32,
}

impl Cluster {
    pub(crate) async fn start(size: u32) -> Self {
        let etcd = Etcd::start();
        let server = KubeApiserver::start(&etcd, &ApiserverOptions::default());
        server.kubectl().ok(&[
            "create",
            "--validate=false",
            "-f",
            &program("external-secrets-crds").to_string_lossy(),
        ]);
        server.kubectl().ok(&["wait", "--for=condition=Established", "crd", "--all"]);
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let sources = Sources { kubeconfig: Some(server.kubeconfig().to_owned()), ..Sources::default() };
        let client = sources.load().expect("a kubeconfig").connect(Arc::new(SystemClock::new())).await;
        let cluster = Self { api: Api::new(client.expect("a client")), server, _etcd: etcd, size };
        let namespaces = futures::stream::iter(0..size.div_ceil(PER_NAMESPACE));
        namespaces.for_each_concurrent(16, |number| cluster.fill_namespace(number * PER_NAMESPACE)).await;
        cluster
    }

    async fn fill_namespace(&self, first: u32) {
        let namespace = format!("team-{first}");
        let numbers = first..self.size.min(first + PER_NAMESPACE);
        self.create(&NAMESPACES, &ObjectKey::new("", &namespace), json!({})).await;
        let names: Vec<String> = numbers.map(|number| format!("app-{number}")).collect();
        let entry = |name| json!({"key": name, "value": json!({"user": "app", "password": password(name)}).to_string()});
        let data: Json = names.iter().map(String::as_str).map(entry).collect();
        let store = ObjectKey::new(&namespace, "store");
        self.create(&STORES, &store, json!({"provider": {"fake": {"data": data}}})).await;
        // Without this, the result would depend on how many ExternalSecrets lose the race with their store.
        let ready = json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}});
        self.api.merge_patch::<IgnoredAny>(&STORES, &store, "status", &ready, "").await.expect("patched");
        for (index, name) in names.iter().enumerate() {
            let data = ["user", "password"]
                .map(|key| json!({"secretKey": key, "remoteRef": {"key": name, "property": key}}));
            let mut spec =
                json!({"secretStoreRef": {"name": "store"}, "refreshInterval": "1h", "data": data});
            if index % 4 == 0 {
                spec["target"]["template"]["data"] = json!({"password": "{{ .password | trim }}", "url": "postgres://{{ .user }}:{{ .password }}@db/app"});
            }
            self.create(&EXTERNAL_SECRETS, &ObjectKey::new(&namespace, name), spec).await;
        }
    }

    async fn create(&self, resource: &Resource, key: &ObjectKey, spec: Json) {
        let object = json!({"apiVersion": resource.api_version(), "kind": resource.kind, "metadata": {"name": key.name}, "spec": spec});
        self.api.create::<IgnoredAny>(resource, key, "", &object, "").await.expect("created");
    }

    /// Waits until every ExternalSecret is ready. Returns false if progress stalls.
    pub(crate) async fn wait_until_ready(&self) -> bool {
        let mut events = informer::objects(self.api.client().clone(), &EXTERNAL_SECRETS, "").events.boxed();
        let mut ready = HashSet::new();
        while ready.len() < self.size as usize {
            let Ok(Some(event)) = tokio::time::timeout(STALL, events.next()).await else { return false };
            if let Ok(Event::Apply(object) | Event::InitApply(object)) = event
                && object.data["status"]["conditions"][0]["status"] == "True"
            {
                ready.insert(object.metadata.name);
            }
        }
        true
    }

    /// Checks that every Secret exists and has its own password.
    pub(crate) async fn verify(&self) {
        let secrets = self.list(&SECRETS).await;
        assert_eq!(secrets.len(), self.size as usize);
        for secret in secrets {
            let expected = password(secret["metadata"]["name"].as_str().expect("a name"));
            assert_eq!(secret["data"]["password"], json!(ByteString(expected.into_bytes())));
        }
    }

    /// Waits until no further event arrives, and returns the number of those that report a created Secret.
    pub(crate) async fn wait_for_events(&self) -> usize {
        let mut before = None;
        loop {
            tokio::time::sleep(QUIET).await;
            let events = self.list(&EVENTS).await;
            if before.replace(events.len()) == Some(events.len()) {
                return events.iter().filter(|event| event["reason"] == "Created").count();
            }
        }
    }

    async fn list(&self, resource: &Resource) -> Vec<Json> {
        let list = self.api.get::<Json>(resource, &ObjectKey::new("", "")).await.expect("listed");
        serde_json::from_value(list.unwrap_or_default()["items"].take()).expect("items")
    }
}

fn password(name: &str) -> String {
    format!("{name:x>32}")
}
