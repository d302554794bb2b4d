//! The objects of one scenario, and what happens to its pods.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use coffer_sim::marks::Mark;
use coffer_sim::peers::until;
use http::Method;
use serde_json::{Value, json};

use super::cluster::{Cluster, items, text};
use super::kubelet::{Sighting, decode};

/// Every value starts with this marker, so that a leak can be found. A word such as [`OLD`] follows it.
const MARK: &str = "marked0restart0value0";
pub(super) const OLD: &str = "old";
pub(super) const NEW: &str = "new";
const RESTARTED_AT: &str = "kubectl.kubernetes.io/restartedAt";
const WORKLOADS: [&str; 3] = ["daemonsets", "deployments", "statefulsets"];

/// A scenario's namespace. Its methods take objects as `PLURAL/NAME`, such as `secrets/db`.
#[derive(Clone)]
pub(super) struct Namespace<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) name: &'static str,
    /// The kubeconfig with which the scenario runs Coffer.
    pub(super) kubeconfig: PathBuf,
}

impl<'a> Namespace<'a> {
    pub(super) fn create(cluster: &'a Cluster, name: &'static str) -> Self {
        cluster.send(Method::POST, "/api/v1/namespaces", &json!({"metadata": {"name": name}}));
        Self { cluster, name, kubeconfig: cluster.server.kubeconfig().into() }
    }

    fn path(&self, object: &str) -> String {
        let group = match object.split(['/', '?']).next().unwrap_or_default() {
            "daemonsets" | "deployments" | "replicasets" | "statefulsets" => "apis/apps/v1",
            "externalsecrets" | "secretstores" => "apis/external-secrets.io/v1",
            "jobs" => "apis/batch/v1",
            "poddisruptionbudgets" => "apis/policy/v1",
            "roles" | "rolebindings" => "apis/rbac.authorization.k8s.io/v1",
            "rollouts" => "apis/argoproj.io/v1alpha1",
            "secretproviderclasses" | "secretproviderclasspodstatuses" => {
                "apis/secrets-store.csi.x-k8s.io/v1"
            }
            _ => "api/v1",
        };
        format!("/{group}/namespaces/{}/{object}", self.name)
    }

    pub(super) fn get(&self, object: &str) -> Value {
        self.cluster.send(Method::GET, &self.path(object), &Value::Null)
    }

    pub(super) fn add(&self, object: &str, mut body: Value) -> Value {
        let (plural, name) = object.split_once('/').expect("PLURAL/NAME");
        body["metadata"]["name"] = name.into();
        self.cluster.send(Method::POST, &self.path(plural), &body)
    }

    pub(super) fn patch(&self, object: &str, patch: &Value) {
        self.cluster.send(Method::PATCH, &self.path(object), patch);
    }

    pub(super) fn delete(&self, object: &str) {
        self.cluster.send(Method::DELETE, &self.path(object), &Value::Null);
    }

    /// Deletes a Deployment with its ReplicaSets and pods.
    pub(super) fn remove(&self, name: &str) {
        self.delete(&format!("deployments/{name}"));
        until("the end of its pods", || {
            let lists = ["replicasets", "pods"].map(|plural| format!("{plural}?labelSelector=app={name}"));
            lists.iter().for_each(|list| self.delete(list));
            lists.iter().all(|list| self.get(list)["items"] == json!([])).then_some(())
        });
    }

    /// Creates a Secret or ConfigMap whose keys `a` and `b` are [`OLD`].
    pub(super) fn input(&self, object: &str) {
        self.add(object, content(object, &[("a", OLD), ("b", OLD)]));
    }

    /// Sets each key to the value for its word. The pauses separate the write's time from that of any other event.
    pub(super) fn change(&self, object: &str, words: &[(&str, &str)]) {
        next_second();
        self.patch(object, &content(object, words));
        next_second();
    }

    /// Changes the key `a` of the Secret `db`.
    pub(super) fn rotate(&self, word: &str) {
        self.change("secrets/db", &[("a", word)]);
    }

    /// Creates a workload with an environment variable for each `PLURAL/NAME/KEY`. `body` has its other fields.
    pub(super) fn workload(&self, object: &str, variables: &[&str], mut body: Value) -> Value {
        let (plural, name) = object.split_once('/').expect("PLURAL/NAME");
        let variable = |(index, source): (usize, &&str)| {
            let [plural, name, key] = Vec::from_iter(source.split('/'))[..] else { panic!("{source}") };
            let field = if plural == "secrets" { "secretKeyRef" } else { "configMapKeyRef" };
            json!({"name": format!("V{index}"), "valueFrom": {field: {"name": name, "key": key}}})
        };
        let env: Value = variables.iter().enumerate().map(variable).collect();

        let mut container = json!({"name": "c", "image": "app", "env": env,
            "readinessProbe": {"exec": {"command": ["true"]}}});
        let template = &mut body["spec"]["template"];
        container["envFrom"] = template["spec"]["containers"][0]["envFrom"].clone();
        if template["spec"]["volumes"].is_array() {
            container["volumeMounts"] = json!([{"name": "v", "mountPath": "/v"}]);
        }

        template["metadata"]["labels"]["app"] = name.into();
        template["spec"]["containers"] = json!([container]);
        if plural != "jobs" {
            body["spec"]["selector"]["matchLabels"]["app"] = name.into();
        }
        self.add(object, body)
    }

    /// Creates a workload with a variable for each key of the Secret `db`.
    pub(super) fn whole(&self, object: &str, mut body: Value) {
        body["spec"]["template"]["spec"]["containers"] =
            json!([{"envFrom": [{"secretRef": {"name": "db"}}]}]);
        self.workload(object, &[], body);
    }

    /// Creates a StatefulSet of three pods that only evictions replace, with a budget that keeps two.
    pub(super) fn quorum(&self, mut body: Value) {
        body["spec"] =
            json!({"replicas": 3, "podManagementPolicy": "Parallel", "updateStrategy": {"type": "OnDelete"}});
        self.workload("statefulsets/quorum", &["secrets/db/a"], body);
        let budget = json!({"spec": {"minAvailable": 2, "selector": {"matchLabels": {"app": "quorum"}}}});
        self.add("poddisruptionbudgets/quorum", budget);
    }

    /// Lists the namespace's workloads, and asserts that none contains a value.
    fn workloads(&self) -> Vec<Value> {
        let lists = WORKLOADS.map(|plural| self.get(plural));
        lists.iter().for_each(|list| assert_no_value("a workload", &list.to_string()));
        lists.iter().flat_map(|list| items(&list["items"])).cloned().collect()
    }

    /// Waits until every workload is available and has no further pod, and returns the present moment.
    pub(super) fn settle(&self) -> Moment {
        let is_settled = |workload: &Value| {
            let status = &workload["status"];
            let name = text(&workload["metadata"]["name"]);
            let wanted = workload["spec"]["replicas"].as_u64().unwrap_or(1);
            status["observedGeneration"] == workload["metadata"]["generation"]
                && status["replicas"].as_u64().is_none_or(|present| present == wanted)
                && [&status["availableReplicas"], &status["numberAvailable"]].contains(&&wanted.into())
                && self.pods(name).values().filter(|it| it.is_ready).count() as u64 == wanted
        };

        until("available workloads", || self.workloads().iter().all(is_settled).then_some(()));
        Moment(self.cluster.kubelet.journal.lock().len())
    }

    /// The live pods of a workload, by UID.
    pub(super) fn pods(&self, workload: &str) -> BTreeMap<String, Sighting> {
        let journal = self.cluster.kubelet.journal.lock();
        let own = journal.iter().filter(|it| it.namespace == self.name && it.workload == workload);
        let mut pods: BTreeMap<_, _> = own.map(|it| (it.uid.clone(), it.clone())).collect();
        pods.retain(|_, it| it.is_live);
        pods
    }

    /// Whether the workload has pods, and all are ready and have this word in each variable.
    pub(super) fn holds(&self, workload: &str, word: &str) -> bool {
        let pods = self.pods(workload);
        let given = self.cluster.kubelet.given.lock();
        !pods.is_empty()
            && pods.values().all(|pod| pod.is_ready && given[&pod.uid].iter().all(|it| *it == value(word)))
    }

    pub(super) fn wait_for(&self, workloads: &[&str], word: &str) {
        until(&format!("{workloads:?} to hold {word}"), || {
            workloads.iter().all(|it| self.holds(it, word)).then_some(())
        });
    }

    /// Waits until the API server has a pod of the workload whose container is not ready and has this state, which
    /// is `running` or the reason why it waits.
    pub(super) fn wait_for_unready(&self, workload: &str, state: &str) {
        until(&format!("a pod of {workload} that is {state} and not ready"), || {
            let pods = self.get(&format!("pods?labelSelector=app={workload}"));
            let mut containers = items(&pods["items"]).map(|it| &it["status"]["containerStatuses"][0]);
            containers.any(|it| it["ready"] == false && it["state"].to_string().contains(state)).then_some(())
        });
    }

    /// Waits until the restart record has an attempt for the Deployment that passes `test`.
    pub(super) fn wait_for_attempt(&self, workload: &str, test: impl Fn(&Value) -> bool) {
        until("the attempt", || {
            let list = self.get("secrets?fieldSelector=metadata.name=coffer-restart");
            let record = decode(list["items"][0]["data"]["record"].as_str()?);
            assert_no_value("the record", &record);
            let record: Value = serde_json::from_str(&record).expect("JSON");
            items(&record["attempts"])
                .any(|it| it["workload"] == format!("Deployment/{workload}") && test(it))
                .then_some(())
        });
    }

    /// The workloads whose template has the annotation of a restart, without the sentinel.
    pub(super) fn restarted(&self) -> Vec<String> {
        let all = self.workloads();
        let restarted = all
            .iter()
            .filter(|it| it["spec"]["template"]["metadata"]["annotations"][RESTARTED_AT].is_string());
        restarted.map(|it| text(&it["metadata"]["name"]).to_owned()).filter(|it| it != SENTINEL).collect()
    }

    /// The workloads in the order in which their new pods were starting. One that overlaps another is repeated.
    pub(super) fn turns(&self, since: Moment) -> Vec<String> {
        let journal = self.cluster.kubelet.journal.lock();

        let (before, after) = journal.split_at(since.0);
        let old: BTreeSet<_> = before.iter().map(|it| &it.uid).collect();
        let new = after.iter().filter(|it| it.is_live && !old.contains(&it.uid) && it.workload != SENTINEL);
        let mut turns =
            Vec::from_iter(new.filter(|it| it.namespace == self.name).map(|it| it.workload.clone()));
        turns.dedup();
        turns
    }

    /// The smallest number of ready pods that the workload has had since that moment.
    pub(super) fn fewest_ready(&self, workload: &str, since: Moment) -> usize {
        let mut ready = BTreeSet::new();
        let mut fewest = usize::MAX;
        for (index, pod) in self.cluster.kubelet.journal.lock().iter().enumerate() {
            if pod.namespace == self.name && pod.workload == workload {
                if pod.is_ready {
                    ready.insert(pod.uid.clone());
                } else {
                    ready.remove(&pod.uid);
                }
            }

            if since.0 <= index + 1 {
                fewest = fewest.min(ready.len());
            }
        }
        fewest
    }

    /// The message of the workload's event with this reason.
    pub(super) fn event(&self, workload: &str, reason: &str) -> Option<String> {
        let events =
            self.get(&format!("events?fieldSelector=reason={reason},involvedObject.name={workload}"));
        events["items"][0]["message"].as_str().map(str::to_owned)
    }

    pub(super) fn assert_no_value_is_stored_elsewhere(&self) {
        for plural in WORKLOADS.into_iter().chain(["events", "pods", "rollouts"]) {
            assert_no_value(plural, &self.get(plural).to_string());
        }
    }
}

/// The name of the workload whose restart shows that the operator has processed all earlier changes. It sorts last.
pub(super) const SENTINEL: &str = "zz";

/// A position in the kubelet's journal.
#[derive(Clone, Copy)]
pub(super) struct Moment(usize);

#[track_caller]
pub(super) fn assert_no_value(place: &str, text: &str) {
    Mark::new(MARK).assert_absent(place, text);
}

fn value(word: &str) -> String {
    format!("{MARK}{word}")
}

/// The body of a Secret or ConfigMap in which each key has the value for its word.
pub(super) fn content(object: &str, words: &[(&str, &str)]) -> Value {
    let data: Value = words.iter().map(|(key, word)| (*key, value(word))).collect();
    json!({if object.starts_with("secrets/") { "stringData" } else { "data" }: data})
}

/// The body of a workload that mounts the Secret `db`.
pub(super) fn mount(mut body: Value) -> Value {
    body["spec"]["template"]["spec"]["volumes"] = json!([{"name": "v", "secret": {"secretName": "db"}}]);
    body
}

/// A restart window that stays closed for half a day.
pub(super) fn closed_window() -> Value {
    format!("0 {} * * * 1m", (jiff::Timestamp::now().as_second() / 3600 + 13) % 24).into()
}

/// Separates two events by more than the resolution of the API's times.
pub(super) fn next_second() {
    std::thread::sleep(Duration::from_millis(1100));
}
