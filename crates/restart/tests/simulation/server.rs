//! The API that restarts use, without any history. It checks the invariants at each restart, and can kill its caller.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::{Poll, Waker};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_inventory::consumers::timing::START_MARGIN;
use coffer_inventory::pod::RESTARTED_AT;
use coffer_inventory::text::time;
use coffer_inventory::workload::RESTART_ANNOTATION;
use coffer_model::json::{items, members, string};
use coffer_restart::record::Record;
use coffer_restart::store::RECORD;
use kube::Client;
use kube::client::Body;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

use super::cluster::{Effect, Password, Pod, REPLICAS, Strategy, Workload, locate, merged};
use super::mistakes::Mistake;

/// The only object that is a ConfigMap.
pub(super) const CONFIG_MAP: &str = "app";

#[derive(Default)]
pub(super) struct Server {
    pub(super) now: i64,
    pub(super) workloads: Vec<Workload>,
    /// The values that each key has had, with their times, by namespace and by its name for [`locate`].
    pub(super) secrets: BTreeMap<(&'static str, &'static str), Vec<(i64, Password)>>,
    /// For each name, a patch that is merged into that Secret or ConfigMap whenever it is written.
    pub(super) patches: BTreeMap<&'static str, Json>,
    pub(super) is_database_away: bool,
    /// Whether the caller has the roles of a release without the record.
    pub(super) forbids_record: bool,
    /// The steps after which the caller gets no response any more. Each write has two: one before it is applied,
    /// and one after.
    pub(super) steps_until_kill: Option<u64>,
    pub(super) requests: usize,
    /// The workloads, in the order of their restarts.
    pub(super) restarts: Vec<&'static str>,
    pub(super) violations: BTreeSet<&'static str>,
    pub(super) log: Vec<String>,
    pub(super) mistake: Option<Mistake>,
    /// The workloads that have had a pod which crashed.
    crashed: BTreeSet<&'static str>,
    /// The workloads that were restarted with each bad value since it was written.
    given: BTreeMap<Password, BTreeSet<&'static str>>,
    /// The stored objects, by plural, namespace and name.
    objects: BTreeMap<[String; 3], Json>,
    /// Each revision's plural and watch event.
    events: Vec<(String, String)>,
    watchers: Vec<Waker>,
}

pub(super) fn client(server: &Arc<Mutex<Server>>) -> Client {
    let server = server.clone();
    let service = tower::service_fn(move |request: http::Request<Body>| {
        let server = server.clone();
        async move {
            let (head, body) = request.into_parts();
            let body = serde_json::from_slice(&body.collect_bytes().await.unwrap()).unwrap_or_default();
            let response =
                std::future::poll_fn(|context| server.lock().respond(&head.uri, &body, context.waker()));
            let (code, text) = response.await;
            http::Response::builder().status(code).body(Body::from(text.into_bytes()))
        }
    });
    Client::new(service, "n")
}

impl Server {
    pub(super) fn note(&mut self, line: impl std::fmt::Display) {
        self.log.push(format!("{} {line}", self.now));
    }

    pub(super) fn workload(&mut self, name: &str) -> &mut Workload {
        self.workloads.iter_mut().find(|it| it.name == name).unwrap()
    }

    pub(super) fn values(&self, workload: &Workload) -> Vec<Password> {
        workload.uses.iter().map(|it| self.secrets[&(workload.namespace, *it)].last().unwrap().1).collect()
    }

    /// Gives a key a value, and publishes its object. Writing the same value again stands for a change of a label.
    pub(super) fn write(
        &mut self,
        (namespace, name): (&'static str, &'static str),
        value: Password,
        annotations: &Json,
    ) {
        self.note(format!("{namespace}/{name} = {value:?}"));
        if self.secrets.values().all(|it| it.last().unwrap().1 != value) {
            self.given.remove(&value);
        }
        self.secrets.entry((namespace, name)).or_default().push((self.now, value));
        self.publish(namespace, locate(name).0, annotations);
    }

    /// Stores a Secret or ConfigMap with its present values. Each key has its own field manager.
    pub(super) fn publish(&mut self, namespace: &str, name: &str, annotations: &Json) {
        let mut data = json!({});
        let mut fields = Vec::new();
        for ((own_namespace, own_name), versions) in &self.secrets {
            let (object, key) = locate(own_name);
            let (written, Password(effect, serial)) = *versions.last().unwrap();
            if (*own_namespace, object) != (namespace, name) || serial == 0 {
                continue;
            }
            let password = format!("{effect:?}-s3cret-{serial}");
            let text = if key == "url" { format!("postgres://app:{password}@db/app") } else { password };
            data[key] = BASE64_STANDARD.encode(text).into();
            fields.push(json!({"time": time(written), "fieldsV1": {"f:data": {format!("f:{key}"): {}}}}));
        }
        let metadata = json!({"name": name, "namespace": namespace, "annotations": annotations,
            "creationTimestamp": time(0), "managedFields": fields});
        let object = merged(json!({"metadata": metadata, "data": data}), self.patches.get(name));
        self.store(if name == CONFIG_MAP { "configmaps" } else { "secrets" }, object);
    }

    pub(super) fn store(&mut self, plural: &str, mut object: Json) -> Json {
        if let Some(mistake) = self.mistake.filter(|_| plural == "deployments") {
            mistake.distort_workload(&mut object);
        }
        let key = [plural, string(&object["metadata"]["namespace"]), string(&object["metadata"]["name"])]
            .map(str::to_owned);
        let old = self.objects.get(&key).unwrap_or(&Json::Null);
        object["metadata"]["resourceVersion"] = old["metadata"]["resourceVersion"].clone();
        if object != *old {
            self.announce(plural, "MODIFIED", &mut object);
            self.objects.insert(key, object.clone());
        }
        object
    }

    fn announce(&mut self, plural: &str, kind: &str, object: &mut Json) {
        object["metadata"]["resourceVersion"] = (self.events.len() + 1).to_string().into();
        self.events.push((plural.to_owned(), json!({"type": kind, "object": object}).to_string() + "\n"));
        self.watchers.drain(..).for_each(Waker::wake);
    }

    pub(super) fn delete(&mut self, name: &str) {
        self.note(format!("{name} is deleted"));
        self.workloads.retain(|it| it.name != name);
        let key = self.objects.keys().find(|it| it[2] == name).unwrap().clone();
        let mut object = self.objects.remove(&key).unwrap();
        self.announce(&key[0], "DELETED", &mut object);
    }

    pub(super) fn tick(&mut self, seconds: i64) {
        self.now += seconds;
        for index in 0..self.workloads.len() {
            let values = self.values(&self.workloads[index]);
            self.workloads[index].tick(self.now, &values, self.is_database_away);
            if self.workloads[index].pods.iter().any(|pod| pod.started.is_some() && !pod.is_running) {
                self.crashed.insert(self.workloads[index].name);
            }
            self.store(&(self.workloads[index].kind().to_lowercase() + "s"), self.workloads[index].object());
        }
    }

    pub(super) fn record(&self, namespace: &str) -> Option<Record> {
        let secret = self.objects.get(&["secrets", namespace, RECORD].map(str::to_owned))?;
        Record::parse(&serde_json::from_value(secret.clone()).unwrap())
    }

    fn survives_step(&mut self) -> bool {
        self.steps_until_kill = self.steps_until_kill.map(|it| it.saturating_sub(1));
        self.steps_until_kill != Some(0)
    }

    /// Serves one request. A watch without events, and a write during which the caller is killed, stay pending.
    fn respond(&mut self, uri: &http::Uri, body: &Json, waker: &Waker) -> Poll<(u16, String)> {
        let segments = Vec::from_iter(uri.path().split('/').skip_while(|it| !it.starts_with("v1")).skip(1));
        let (namespace, plural, name) = match segments[..] {
            ["namespaces", namespace, plural, ref rest @ ..] => (namespace, plural, rest.first().copied()),
            _ => ("", segments.first().copied().unwrap_or_default(), None),
        };
        let query = BTreeMap::from_iter(
            uri.query().unwrap_or_default().split('&').filter_map(|it| it.split_once('=')),
        );

        if query.contains_key("sendInitialEvents") {
            self.requests += 1;
            return Poll::Ready((200, self.streamed_list(plural, namespace)));
        }
        if query.contains_key("watch") && !query.contains_key("fieldSelector") {
            let events =
                self.events[query["resourceVersion"].parse().unwrap()..].iter().filter(|it| it.0 == plural);
            let text = String::from_iter(events.map(|it| it.1.as_str()));
            self.watchers.push(waker.clone());
            return if text.is_empty() { Poll::Pending } else { Poll::Ready((200, text)) };
        }

        self.requests += 1;
        // The listener hears of only one workload for each halt.
        if plural == "events" && body["reason"] == "RestartHalted" {
            let name = string(&body["involvedObject"]["name"]);
            self.note(format!("{name} has the event RestartHalted: {}", body["message"]));
        }

        let key = [plural, namespace, name.unwrap_or_default()].map(str::to_owned);
        let result = match name {
            _ if plural.is_empty() || plural == "events" || body["deleteOptions"]["dryRun"].is_array() => {
                Ok(json!({}))
            }
            _ if query.get("resourceVersionMatch") == Some(&"Exact") => Err((410, "Expired")),
            None => Ok(self.list(plural, namespace)),
            Some(_) if body.is_null() => self.objects.get(&key).cloned().ok_or((404, "NotFound")),
            Some(_) => match self.survives_step().then(|| self.apply(&key, body)) {
                Some(result) if self.survives_step() => result,
                _ => return Poll::Pending,
            },
        };
        let failure = |code, reason| json!({"kind": "Status", "status": "Failure", "code": code, "reason": reason, "message": reason});
        Poll::Ready(result.map_or_else(
            |(code, reason)| (code, failure(code, reason).to_string()),
            |it| (200, it.to_string()),
        ))
    }

    /// The response to a watch with initial events. A later watch gets no response before its first event, so only
    /// the closing bookmark shows a caller that it is current.
    fn streamed_list(&self, plural: &str, namespace: &str) -> String {
        let list = self.list(plural, namespace);
        let mut end = json!({"apiVersion": "v1", "kind": "Object", "metadata": list["metadata"]});
        end["metadata"]["annotations"] = json!({"k8s.io/initial-events-end": "true"});
        let events = items(&list["items"]).iter().map(|it| ("ADDED", it)).chain([("BOOKMARK", &end)]);
        events.map(|(kind, object)| json!({"type": kind, "object": object}).to_string() + "\n").collect()
    }

    fn list(&self, plural: &str, namespace: &str) -> Json {
        let is_in_scope = |it: &str| namespace.is_empty() || it == namespace;
        let stored = self
            .objects
            .iter()
            .filter(|(key, _)| key[0] == plural && is_in_scope(&key[1]))
            .map(|it| it.1.clone());
        let owners = self.workloads.iter().filter(|it| plural == "pods" && is_in_scope(it.namespace));
        let mut list = json!({"metadata": {"resourceVersion": self.events.len().to_string()}});
        list["items"] =
            stored.chain(owners.flat_map(|it| it.pods.iter().map(|pod| self.pod(it, pod)))).collect();
        list
    }

    fn pod(&self, workload: &Workload, pod: &Pod) -> Json {
        let mut object = workload.pod(pod);
        if let Some(mistake) = self.mistake {
            mistake.distort_pod(&mut object, pod, self.crashed.contains(workload.name));
        }
        object
    }

    /// Applies a write: that of a record, an eviction, or the patch of a workload.
    fn apply(&mut self, key: &[String; 3], body: &Json) -> Result<Json, (u16, &'static str)> {
        let [plural, _, name] = key;
        let old = self.objects.get(key).cloned().unwrap_or_default();
        if plural == "secrets" && self.forbids_record {
            return Err((403, "Forbidden"));
        }
        if body["metadata"]["resourceVersion"] != old["metadata"]["resourceVersion"] {
            return Err((409, "Conflict"));
        }

        if plural == "secrets" {
            let mut secret = if old.is_null() { body.clone() } else { old };
            secret["data"] = body["data"].clone();
            if self.mistake == Some(Mistake::LosesAttempts) {
                let record = BASE64_STANDARD.decode(string(&secret["data"]["record"])).unwrap();
                let mut record: Json = serde_json::from_slice(&record).unwrap();
                record["attempts"] = json!([]);
                secret["data"]["record"] = BASE64_STANDARD.encode(record.to_string()).into();
            }
            return Ok(self.store(plural, secret));
        }

        if plural == "pods" {
            self.note(format!("pod {name} is evicted"));
            let workload = self.workload(name.split('-').next().unwrap());
            let index = workload.pods.iter().position(|it| it.name == *name).ok_or((404, "NotFound"))?;
            let was_last = workload.pods.remove(index).is_ready && workload.ready() == 0;
            if was_last {
                self.violations.insert("the last ready pod was evicted");
            }
            return Ok(json!({}));
        }

        // A patch that notes a new attempt in the annotation begins a restart.
        let [before, after] = [&old, body].map(|it| {
            let annotation: Json =
                serde_json::from_str(string(&it["metadata"]["annotations"][RESTART_ANNOTATION]))
                    .unwrap_or_default();
            annotation["attempt"]["started"].clone()
        });
        if after != before && after == time(self.now) {
            self.check_restart(name);
        }

        let workload = self.workload(name);
        workload
            .annotations
            .extend(members(&body["metadata"]["annotations"]).map(|(key, it)| (key.clone(), it.clone())));
        workload.annotations.retain(|_, it| !it.is_null());
        let spec = &body["spec"];
        if let Some(time) =
            spec["template"]["metadata"]["annotations"].get(RESTARTED_AT).or(spec.get("restartAt"))
        {
            workload.restarted_at = time.clone();
        }
        let object = workload.object();
        Ok(self.store(plural, object))
    }

    /// Checks invariants 1 to 4 against what the pods really have.
    fn check_restart(&mut self, name: &str) {
        self.note(format!("{name} is restarted"));
        let own = self.workloads.iter().find(|it| it.name == name).unwrap();
        let values = self.values(own);
        let record = json!(self.record(own.namespace));

        // Invariants 1 and 2: the restart has a cause, and is on record.
        let writes = own.uses.iter().flat_map(|it| &self.secrets[&(own.namespace, *it)]).map(|it| it.0);
        let is_close = |at: i64| writes.clone().any(|time| (time..=time + START_MARGIN).contains(&at));
        let has_cause = own.pods.iter().any(|pod| pod.values != values || pod.started.is_some_and(is_close));
        let is_recorded = items(&record["attempts"]).iter().any(|attempt| {
            let is_own = attempt["workload"] == format!("{}/{name}", own.owner_kind())
                && attempt["namespace"].is_null();
            is_own && attempt["started"] == time(self.now)
        });
        let mut broken = vec![
            (!has_cause, "a restart had no cause"),
            (!is_recorded && !self.forbids_record, "a restart was not on record"),
        ];

        // Invariants 3 and 4: a bad value reaches one healthy workload, and a rolling one first.
        let is_healthy = |it: &Workload| {
            !it.has_wrong_image
                && it.ready() == REPLICAS
                && it.pods.iter().all(|pod| pod.is_ready && pod.values.iter().all(|it| it.0 == Effect::Works))
        };
        for value in values.iter().filter(|it| it.0 != Effect::Works && !own.has_wrong_image) {
            let can_try = |it: &Workload| {
                it.strategy != Strategy::Recreate && is_healthy(it) && self.values(it) == [*value]
            };
            let goes_first = own.strategy == Strategy::Recreate && self.workloads.iter().any(can_try);
            let given = self.given.entry(*value).or_default();
            broken.push((
                is_healthy(own) && goes_first && given.is_empty(),
                "a workload with downtime went first",
            ));
            broken.push((
                is_healthy(own) && given.iter().any(|it| *it != name),
                "a bad value reached a second workload",
            ));
            given.insert(own.name);
        }

        self.restarts.push(own.name);
        for (_, rule) in broken.into_iter().filter(|it| it.0) {
            self.note(rule);
            self.violations.insert(rule);
        }
    }
}
