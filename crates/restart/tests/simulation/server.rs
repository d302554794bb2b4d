//! The cluster behind the simulated API server, without any history. It checks the invariants at each restart, and can kill its caller.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_inventory::consumers::reads::START_MARGIN;
use coffer_inventory::pod::RESTARTED_AT;
use coffer_inventory::text::time;
use coffer_inventory::workload::RESTART_ANNOTATION;
use coffer_model::json::{items, members, string};
use coffer_restart::record::Record;
use coffer_restart::store::RECORD;
use coffer_sim::api::{self, Fault, Location, Request};
use kube::Client;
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
    /// The number of requests, without watches.
    pub(super) requests: usize,
    /// The number of lists of pods.
    pub(super) pod_lists: usize,
    /// The workloads, in the order of their restarts.
    pub(super) restarts: Vec<&'static str>,
    pub(super) violations: BTreeSet<&'static str>,
    pub(super) log: Vec<String>,
    pub(super) mistake: Option<Mistake>,
    /// The workloads that have had a pod which crashed.
    crashed: BTreeSet<&'static str>,
    /// The workloads that were restarted with each bad value since it was written.
    given: BTreeMap<Password, BTreeSet<&'static str>>,
    /// Stores every object but the pods, which the workloads have.
    pub(super) api: Arc<api::Server>,
}

pub(super) fn client(server: &Arc<Mutex<Server>>) -> Client {
    let api = server.lock().api.clone();
    let server = server.clone();
    api.scripted_client("restart", Arc::new(move |request, body| server.lock().respond(request, body)))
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
        self.api.put_verbatim(plural, object)
    }

    pub(super) fn delete(&mut self, name: &str) {
        self.note(format!("{name} is deleted"));
        match self.workloads.extract_if(.., |it| it.name == name).next() {
            Some(workload) => self.api.delete_object(&plural(&workload), workload.namespace, name),
            None => self.api.delete_object("secrets", "n", name),
        }
    }

    pub(super) fn tick(&mut self, seconds: i64) {
        self.now += seconds;
        for index in 0..self.workloads.len() {
            let values = self.values(&self.workloads[index]);
            self.workloads[index].tick(self.now, &values, self.is_database_away);
            if self.workloads[index].pods.iter().any(|pod| pod.started.is_some() && !pod.is_running) {
                self.crashed.insert(self.workloads[index].name);
            }
            self.store(&plural(&self.workloads[index]), self.workloads[index].object());
        }
    }

    pub(super) fn record(&self, namespace: &str) -> Option<Record> {
        let secret = self.api.get("secrets", namespace, RECORD)?;
        Record::parse(&serde_json::from_value(secret).unwrap())
    }

    fn survives_step(&mut self) -> bool {
        self.steps_until_kill = self.steps_until_kill.map(|it| it.saturating_sub(1));
        self.steps_until_kill != Some(0)
    }

    /// Serves the pods and the writes. A write during which the caller is killed gets no response.
    fn respond(&mut self, request: &Request, body: &Json) -> Fault {
        let Location { plural, namespace, name } = &request.location;
        self.requests += usize::from(!request.watches());
        // The listener hears of only one workload for each halt.
        if plural == "events" && body["reason"] == "RestartHalted" {
            let name = string(&body["involvedObject"]["name"]);
            self.note(format!("{name} has the event RestartHalted: {}", body["message"]));
        }

        let reads_history = request.parameter("resourceVersionMatch").is_some_and(|it| it == "Exact")
            || request.watches() && request.parameter("fieldSelector").is_some();
        if plural.is_empty() || plural == "events" || body["deleteOptions"]["dryRun"].is_array() {
            Fault::Respond(json!({}))
        } else if reads_history {
            Fault::Reject(410)
        } else if plural == "pods" && request.reads_collection() {
            self.pod_lists += 1;
            let owners = self.workloads.iter().filter(|it| namespace.is_empty() || it.namespace == namespace);
            let pods = Vec::from_iter(owners.flat_map(|it| it.pods.iter().map(|pod| self.pod(it, pod))));
            Fault::Respond(json!({"metadata": {}, "items": pods}))
        } else if name.is_empty() || body.is_null() {
            Fault::None
        } else {
            match self.survives_step().then(|| self.apply(&request.location, body)) {
                Some(result) if self.survives_step() => result.map_or_else(Fault::Reject, Fault::Respond),
                _ => Fault::Hang { applied: false },
            }
        }
    }

    fn pod(&self, workload: &Workload, pod: &Pod) -> Json {
        let mut object = workload.pod(pod);
        if let Some(mistake) = self.mistake {
            mistake.distort_pod(&mut object, pod, self.crashed.contains(workload.name));
        }
        object
    }

    /// Applies a write: that of a record, an eviction, or the patch of a workload.
    fn apply(&mut self, location: &Location, body: &Json) -> Result<Json, u16> {
        let Location { plural, namespace, name } = location;
        let old = self.api.get(plural, namespace, name).unwrap_or_default();
        if plural == "secrets" && self.forbids_record {
            return Err(403);
        }
        if body["metadata"]["resourceVersion"] != old["metadata"]["resourceVersion"] {
            return Err(409);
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
            let index = workload.pods.iter().position(|it| it.name == *name).ok_or(404_u16)?;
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

fn plural(workload: &Workload) -> String {
    workload.kind().to_lowercase() + "s"
}
