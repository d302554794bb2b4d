//! The workload: namespaces with one Vault store and 100 ExternalSecrets each. Every ExternalSecret reads three
//! properties of a remote key of its own, and every fourth renders a template.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use coffer_runtime::api::{Api, EVENTS, NAMESPACES, ObjectKey, Resource, SECRETS};
use coffer_runtime::client::Sources;
use coffer_runtime::clock::SystemClock;
use coffer_runtime::list_watch::{Config, Event, ListWatch, Update};
use coffer_sim::peers::{ApiserverOptions, Etcd, KubeApiserver, program};
use futures::StreamExt as _;
use futures::stream::BoxStream;
use k8s_openapi::ByteString;
use kube::api::DynamicObject;
use serde::de::IgnoredAny;
use serde_json::{Value as Json, json};

use crate::vault;

const STORES: Resource = Resource::namespaced("external-secrets.io", "v1", "secretstores", "SecretStore");
const EXTERNAL_SECRETS: Resource =
    Resource::namespaced("external-secrets.io", "v1", "externalsecrets", "ExternalSecret");
const PER_NAMESPACE: u32 = 100;
/// The Secret with which a namespace's store logs in.
const CREDENTIALS: &str = "approle";
/// The longest time without any change.
pub(crate) const STALL: Duration = Duration::from_secs(120);
/// Events that are still missing after this time without a new one were dropped.
const EVENT_TIMEOUT: Duration = Duration::from_secs(15);
const EVENT_POLL: Duration = Duration::from_secs(2);

pub(crate) struct Cluster {
    api: Api,
    pub(crate) server: KubeApiserver,
    _etcd: Etcd,
    size: u32,
}

impl Cluster {
    pub(crate) async fn start(size: u32, vault_url: &str) -> Self {
        let etcd = Etcd::start();
        let server = KubeApiserver::start_with_roles(&etcd, &ApiserverOptions::default());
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
        namespaces
            .for_each_concurrent(16, |number| cluster.fill_namespace(number * PER_NAMESPACE, vault_url))
            .await;
        cluster
    }

    async fn fill_namespace(&self, first: u32, vault_url: &str) {
        let namespace = format!("team-{first}");
        let numbers = first..self.size.min(first + PER_NAMESPACE);
        self.create(&NAMESPACES, &ObjectKey::new("", &namespace), json!({})).await;
        let credentials = json!({"stringData": {"id": vault::SECRET_ID}});
        self.create(&SECRETS, &ObjectKey::new(&namespace, CREDENTIALS), credentials).await;

        let role = json!({"path": "approle", "roleId": vault::ROLE_ID, "secretRef": {"name": CREDENTIALS, "key": "id"}});
        let provider =
            json!({"server": vault_url, "path": "secret", "version": "v2", "auth": {"appRole": role}});
        let store = ObjectKey::new(&namespace, "store");
        self.create(&STORES, &store, json!({"spec": {"provider": {"vault": provider}}})).await;

        // Without this, the result would depend on how many ExternalSecrets lose the race with their store.
        // It is the status that ESO would write, because any change of a store evicts its cached token.
        let condition = json!({"type": "Ready", "status": "True", "reason": "Valid", "message": "store validated", "lastTransitionTime": "2026-01-01T00:00:00Z"});
        let ready = json!({"status": {"capabilities": "ReadWrite", "conditions": [condition]}});
        self.api.merge_patch::<IgnoredAny>(&STORES, &store, "status", &ready, "").await.expect("patched");

        for number in numbers {
            let name = format!("app-{number}");
            let data = vault::properties(&name)
                .map(|(key, _)| json!({"secretKey": key, "remoteRef": {"key": name, "property": key}}));
            let mut spec =
                json!({"secretStoreRef": {"name": "store"}, "refreshInterval": "1h", "data": data});
            if has_template(number) {
                spec["target"]["template"]["data"] = json!({"password": "{{ .password | trim }}", "url": "postgres://{{ .user }}:{{ .password }}@{{ .host }}/app"});
            }
            self.create(&EXTERNAL_SECRETS, &ObjectKey::new(&namespace, name), json!({"spec": spec})).await;
        }
    }

    async fn create(&self, resource: &Resource, key: &ObjectKey, mut object: Json) {
        object["apiVersion"] = json!(resource.api_version());
        object["kind"] = json!(resource.kind);
        object["metadata"] = json!({"name": key.name});
        self.api.create::<IgnoredAny>(resource, key, "", &object, "").await.expect("created");
    }

    fn events(&self) -> BoxStream<'static, Update<DynamicObject>> {
        static CLOCK: LazyLock<SystemClock> = LazyLock::new(SystemClock::new);
        ListWatch::new(self.api.client().clone(), &EXTERNAL_SECRETS, "", Config::default()).updates(&*CLOCK)
    }

    /// Waits until every ExternalSecret is ready. Returns false if progress stalls.
    pub(crate) async fn wait_until_ready(&self) -> bool {
        let mut events = self.events();
        let mut ready = HashSet::new();
        while ready.len() < self.size as usize {
            let Ok(Some(event)) = tokio::time::timeout(STALL, events.next()).await else { return false };
            if let Update::Event(Event::Apply(object) | Event::InitApply(object)) = event
                && object.data["status"]["conditions"][0]["status"] == "True"
            {
                ready.insert(object.metadata.name);
            }
        }
        true
    }

    pub(crate) async fn set_interval(&self, interval: &str) {
        let patch = json!({"spec": {"refreshInterval": interval}});
        for number in 0..self.size {
            let key =
                ObjectKey::new(format!("team-{}", number - number % PER_NAMESPACE), format!("app-{number}"));
            self.api
                .merge_patch::<IgnoredAny>(&EXTERNAL_SECRETS, &key, "", &patch, "")
                .await
                .expect("patched");
        }
    }

    /// One item for each later change of a `status.refreshTime`.
    pub(crate) fn refreshes(&self) -> BoxStream<'static, ()> {
        let mut times = HashMap::new();
        let events = self.events();
        let mut refresh = move |event: Update<DynamicObject>| {
            let Update::Event(Event::Apply(object) | Event::InitApply(object)) = event else { return None };
            let time = &object.data["status"]["refreshTime"];
            times.insert(object.metadata.name, time.clone()).filter(|earlier| earlier != time).map(drop)
        };
        events.filter_map(move |event| std::future::ready(refresh(event))).boxed()
    }

    /// Checks that every target Secret exists and has its own values, and returns them all.
    pub(crate) async fn verified_secrets(&self) -> Vec<Json> {
        let mut secrets = self.list(&SECRETS).await;
        secrets.retain(|secret| secret["metadata"]["name"] != CREDENTIALS);
        assert_eq!(secrets.len(), self.size as usize);
        for secret in &secrets {
            let name = secret["metadata"]["name"].as_str().expect("a name");
            let number: u32 = name.trim_start_matches("app-").parse().expect("a number");
            let [(_, host), (_, user), (_, password)] = vault::properties(name);
            let encoded = |value: &str| ByteString(value.into());
            let expected = if has_template(number) {
                let url = format!("postgres://{user}:{password}@{host}/app");
                json!({"password": encoded(&password), "url": encoded(&url)})
            } else {
                json!({"host": encoded(&host), "user": encoded(&user), "password": encoded(&password)})
            };
            assert!(secret["data"] == expected, "the Secret {name} has the wrong data");
        }
        secrets
    }

    /// Waits until every created Secret has its event or no more arrive, and returns the number of those events.
    pub(crate) async fn wait_for_events(&self) -> usize {
        let mut count = 0;
        let mut changed = Instant::now();
        while count < self.size as usize && changed.elapsed() < EVENT_TIMEOUT {
            tokio::time::sleep(EVENT_POLL).await;
            let events = self.list(&EVENTS).await;
            let created = events.iter().filter(|event| event["reason"] == "Created").count();
            if count < created {
                (count, changed) = (created, Instant::now());
            }
        }
        count
    }

    async fn list(&self, resource: &Resource) -> Vec<Json> {
        let list = self.api.get::<Json>(resource, &ObjectKey::new("", "")).await.expect("listed");
        serde_json::from_value(list.unwrap_or_default()["items"].take()).expect("items")
    }
}

fn has_template(number: u32) -> bool {
    number.is_multiple_of(4)
}
