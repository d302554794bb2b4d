//! A stand-in for the scheduler and the kubelet. It starts each container once, and never tries again.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_runtime::api::PODS;
use coffer_runtime::clock::SystemClock;
use coffer_runtime::list_watch::{Config, Event, ListWatch, Update};
use futures::StreamExt as _;
use http::Method;
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::cluster::{items, request, text};

pub(super) const NODE: &str = "n";
/// A container crashes if the value of one of its variables ends in this.
pub(super) const BAD: &str = "bad";
/// A container runs but never becomes ready if the value of one of its variables ends in this.
pub(super) const UNREADY: &str = "unready";
/// A pod with this label is still pulling its image.
pub(super) const PULLING: &str = "pulling";
/// A pod with this label cannot pull its image.
pub(super) const WRONG_IMAGE: &str = "wrong-image";
/// A terminating pod with this finalizer is not removed, as if it were using its grace period.
pub(super) const STOPPING: &str = "example.com/stopping";
/// How long a container takes to start. It is long enough for rollouts to overlap if nothing orders them.
const START_TIME: Duration = Duration::from_millis(500);

/// The state of a pod in one watch event.
#[derive(Clone)]
pub(super) struct Sighting {
    pub(super) namespace: String,
    /// The pod's label `app`.
    pub(super) workload: String,
    pub(super) uid: String,
    /// Whether the pod exists and is not terminating.
    pub(super) is_live: bool,
    pub(super) is_ready: bool,
}

pub(super) struct Kubelet {
    client: Client,
    /// Every version of every pod, in the API server's order.
    pub(super) journal: Mutex<Vec<Sighting>>,
    /// The values that each pod started with, by UID.
    pub(super) given: Mutex<HashMap<String, Vec<String>>>,
}

impl Kubelet {
    pub(super) fn new(client: Client) -> Self {
        Self { client, journal: Mutex::default(), given: Mutex::default() }
    }

    /// Watches all pods, records each event in the journal, and advances the pod.
    pub(super) async fn run(self: Arc<Self>) {
        let clock = SystemClock::new();
        let mut updates =
            ListWatch::new(self.client.clone(), &PODS, "", Config::default()).updates::<Pod>(&clock);
        while let Some(update) = updates.next().await {
            let (pod, exists) = match update {
                Update::Event(Event::Apply(pod) | Event::InitApply(pod)) => (json!(pod), true),
                Update::Event(Event::Delete(pod)) => (json!(pod), false),
                _ => continue,
            };

            let metadata = &pod["metadata"];
            let is_live = exists && metadata["deletionTimestamp"].is_null();
            self.journal.lock().push(Sighting {
                namespace: text(&metadata["namespace"]).to_owned(),
                workload: text(&metadata["labels"]["app"]).to_owned(),
                uid: text(&metadata["uid"]).to_owned(),
                is_live,
                is_ready: is_live && pod["status"]["containerStatuses"][0]["ready"] == true,
            });

            if exists {
                tokio::spawn(self.clone().advance(pod));
            }
        }
    }

    /// Retries [`Self::step`] until it succeeds. It gives up after a conflict or a deletion, since a later event
    /// follows.
    async fn advance(self: Arc<Self>, pod: Value) {
        while let Err(error) = self.step(&pod).await {
            if matches!(error, kube::Error::Api(status) if [404, 409].contains(&status.code)) {
                return;
            }
            tokio::time::sleep(START_TIME).await;
        }
    }

    /// Takes the pod's next step: completes its deletion, binds it to the node, or starts its container.
    async fn step(&self, pod: &Value) -> kube::Result<()> {
        let metadata = &pod["metadata"];
        let path =
            format!("/api/v1/namespaces/{}/pods/{}", text(&metadata["namespace"]), text(&metadata["name"]));

        let (method, subresource, body) = if metadata["finalizers"][0] == STOPPING {
            return Ok(());
        } else if !metadata["deletionTimestamp"].is_null() {
            (Method::DELETE, "", json!({"gracePeriodSeconds": 0, "preconditions": {"uid": metadata["uid"]}}))
        } else if pod["spec"]["nodeName"].is_null() {
            (
                Method::POST,
                "/binding",
                json!({"metadata": {"name": metadata["name"]}, "target": {"name": NODE}}),
            )
        } else if pod["status"]["containerStatuses"].is_null() {
            tokio::time::sleep(START_TIME).await;
            let version = json!({"resourceVersion": metadata["resourceVersion"]});
            (Method::PATCH, "/status", json!({"metadata": version, "status": self.start(pod).await?}))
        } else {
            return Ok(());
        };

        request(&self.client, method, &format!("{path}{subresource}"), &body).await.map(drop)
    }

    /// Records the values that the container starts with, and returns the status that results from them.
    async fn start(&self, pod: &Value) -> kube::Result<Value> {
        // The time is taken before the values are read. Otherwise a stall could date the start after a change that the
        // container has missed.
        let now = format!("{:.0}", jiff::Timestamp::now());
        let values = self.values(pod).await?;

        let has = |end: &str| values.iter().flatten().any(|value| value.ends_with(end));
        let state = match &values {
            _ if pod["metadata"]["labels"][PULLING].is_string() => {
                json!({"waiting": {"reason": "ContainerCreating"}})
            }
            _ if pod["metadata"]["labels"][WRONG_IMAGE].is_string() => {
                json!({"waiting": {"reason": "ImagePullBackOff"}})
            }
            None => json!({"waiting": {"reason": "CreateContainerConfigError"}}),
            Some(_) if has(BAD) => json!({"waiting": {"reason": "CrashLoopBackOff"}}),
            Some(_) => json!({"running": {"startedAt": now}}),
        };
        let is_ready = state["running"].is_object() && !has(UNREADY);

        // A crashing container needs a last run, whose time shows which values it has read.
        let exit = (state["waiting"]["reason"] == "CrashLoopBackOff")
            .then(|| json!({"exitCode": 1, "startedAt": now, "finishedAt": now}));
        self.given.lock().insert(text(&pod["metadata"]["uid"]).to_owned(), values.unwrap_or_default());

        Ok(json!({"phase": "Running", "startTime": now,
            "conditions": [{"type": "Ready", "status": if is_ready { "True" } else { "False" }, "lastTransitionTime": now}],
            "containerStatuses": [{"name": "c", "ready": is_ready, "state": state, "lastState": {"terminated": exit}}]}))
    }

    /// Resolves the values of the container's variables. Returns `None` if a referenced key does not exist.
    async fn values(&self, pod: &Value) -> kube::Result<Option<Vec<String>>> {
        let namespace = text(&pod["metadata"]["namespace"]);
        let mut values = Vec::new();
        for source in items(&pod["spec"]["containers"][0]["env"]).map(|variable| &variable["valueFrom"]) {
            let (plural, reference) = match &source["secretKeyRef"] {
                Value::Null => ("configmaps", &source["configMapKeyRef"]),
                reference => ("secrets", reference),
            };

            let path = format!("/api/v1/namespaces/{namespace}/{plural}/{}", text(&reference["name"]));
            let object = match request(&self.client, Method::GET, &path, &Value::Null).await {
                Err(kube::Error::Api(status)) if status.code == 404 => Value::Null,
                result => result?,
            };

            let Some(value) = object["data"][text(&reference["key"])].as_str() else { return Ok(None) };
            values.push(match plural {
                "secrets" => decode(value),
                _ => value.to_owned(),
            });
        }

        let mut imported = BTreeMap::new();
        for source in items(&pod["spec"]["containers"][0]["envFrom"]) {
            let path =
                format!("/api/v1/namespaces/{namespace}/secrets/{}", text(&source["secretRef"]["name"]));
            let secret = request(&self.client, Method::GET, &path, &Value::Null).await?;
            let data = secret["data"].as_object().into_iter().flatten();
            imported.extend(data.map(|(key, it)| (key.clone(), decode(text(it)))));
        }
        values.extend(imported.into_values());
        Ok(Some(values))
    }
}

pub(super) fn decode(value: &str) -> String {
    String::from_utf8(BASE64_STANDARD.decode(value).expect("base64")).expect("text")
}
