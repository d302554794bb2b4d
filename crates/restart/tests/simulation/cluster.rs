//! A model of workloads with their controllers and a kubelet. Only the model knows which values a pod really has.

use std::collections::BTreeMap;

use coffer_inventory::pod::RESTARTED_AT;
use coffer_inventory::text::time;
use serde_json::{Value as Json, json};

pub(super) const REPLICAS: usize = 2;
/// Seconds between a crash and the next start.
const BACK_OFF: i64 = 40;

/// What a program does with a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Effect {
    Works,
    /// The program is ready for 15 s, and then crashes.
    CrashesLate,
    Hangs,
    Crashes,
}

/// A value, with its effect on programs and a serial number. Each number is another value, and 0 is the absence of
/// the key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Password(pub(super) Effect, pub(super) u64);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Strategy {
    #[default]
    Rolling,
    Recreate,
    OnDelete,
}

/// The parts of a pod template whose change replaces the pods.
#[derive(Clone, Default, PartialEq)]
struct Template {
    restarted_at: Json,
    has_wrong_image: bool,
    /// The pod spec, unless it is the default one.
    spec: Option<Json>,
}

#[derive(Default)]
pub(super) struct Pod {
    pub(super) name: String,
    pub(super) created: i64,
    template: Template,
    /// The last start of its container.
    pub(super) started: Option<i64>,
    /// The values that its container has read, one for each Secret of its workload.
    pub(super) values: Vec<Password>,
    pub(super) is_ready: bool,
    pub(super) is_running: bool,
    readiness_changed: i64,
    restarts: u64,
    /// The start and the end of its last run that has ended.
    exit: Option<(i64, i64)>,
    /// Whether `Recreate` waits in vain for its end.
    pub(super) is_stuck: bool,
    /// A patch that is merged into the pod's API object.
    pub(super) patch: Option<Json>,
}

#[derive(Default)]
pub(super) struct Workload {
    pub(super) namespace: &'static str,
    pub(super) name: &'static str,
    pub(super) strategy: Strategy,
    pub(super) uses: Vec<&'static str>,
    pub(super) has_wrong_image: bool,
    pub(super) annotations: BTreeMap<String, Json>,
    pub(super) restarted_at: Json,
    pub(super) pods: Vec<Pod>,
    pub(super) replicas: usize,
    /// Whether it lacks the annotation that asks for automatic restarts.
    pub(super) is_unannotated: bool,
    /// Whether its new pods are still waiting for their image.
    pub(super) is_pulling: bool,
    /// Replaces the default pod spec, which imports each Secret as a whole.
    pub(super) pod_spec: Option<Json>,
    /// Makes it an Argo Rollout that takes its template from this Deployment.
    pub(super) lender: Option<&'static str>,
    /// A patch that is merged into the workload's API object.
    pub(super) patch: Option<Json>,
}

/// The object and the key that `OBJECT` or `OBJECT.KEY` stands for.
pub(super) fn locate(name: &str) -> (&str, &str) {
    name.split_once('.').unwrap_or((name, "pw"))
}

/// Applies `patch` to `object`. JSON objects are merged, and any other value is replaced.
pub(super) fn merged(mut object: Json, patch: Option<&Json>) -> Json {
    match patch {
        Some(Json::Object(fields)) => {
            for (name, value) in fields {
                object[name] = merged(object[name].take(), Some(value));
            }
            object
        }
        Some(value) => value.clone(),
        None => object,
    }
}

impl Pod {
    fn tick(&mut self, now: i64, values: &[Password], is_database_away: bool) {
        let was_ready = self.is_ready;
        let starts = !self.template.has_wrong_image
            && !self.is_running
            && self.exit.is_none_or(|it| it.1 + BACK_OFF <= now);
        if starts {
            self.restarts += u64::from(self.started.is_some());
            (self.started, self.values, self.is_running) = (Some(now), values.to_vec(), true);
        }

        let (Some(started), Some(Password(effect, _))) = (self.started, self.values.iter().max()) else {
            return;
        };
        let crashes = *effect == Effect::Crashes || (*effect == Effect::CrashesLate && started + 15 <= now);
        if self.is_running && (crashes || (starts && is_database_away)) {
            (self.is_running, self.exit) = (false, Some((started, now)));
        }
        self.is_ready = self.is_running && *effect != Effect::Hangs;
        if was_ready != self.is_ready {
            self.readiness_changed = now;
        }
    }
}

impl Workload {
    pub(super) fn ready(&self) -> usize {
        self.pods.iter().filter(|it| it.is_ready).count()
    }

    pub(super) fn kind(&self) -> &'static str {
        match self.strategy {
            _ if self.lender.is_some() => "Rollout",
            Strategy::OnDelete => "StatefulSet",
            _ => "Deployment",
        }
    }

    /// Its kind as owner references and records spell it.
    pub(super) fn owner_kind(&self) -> &'static str {
        if self.lender.is_some() { "Rollout.argoproj.io" } else { self.kind() }
    }

    fn template(&self) -> Template {
        Template {
            restarted_at: self.restarted_at.clone(),
            has_wrong_image: self.has_wrong_image,
            spec: self.pod_spec.clone(),
        }
    }

    /// One step of the kubelet and of its controller. `values` are those of its Secrets.
    pub(super) fn tick(&mut self, now: i64, values: &[Password], is_database_away: bool) {
        for pod in self.pods.iter_mut().filter(|it| it.started.is_some() || !self.is_pulling) {
            pod.tick(now, values, is_database_away);
        }

        let template = self.template();
        let mut limit = self.replicas;
        match self.strategy {
            Strategy::Rolling => {
                self.pods.retain(|it| it.is_ready || it.template == template);
                if self.replicas < self.ready() {
                    self.pods
                        .remove(self.pods.iter().position(|it| it.template != template).unwrap_or_default());
                }
                limit += usize::from(self.pods.iter().any(|it| it.template != template));
            }
            Strategy::Recreate => self.pods.retain(|it| it.is_stuck || it.template == template),
            Strategy::OnDelete => {}
        }

        for index in self.pods.len()..limit {
            let name = format!("{}-{now}-{index}", self.name);
            let template = template.clone();
            self.pods.push(Pod { name, created: now, template, readiness_changed: now, ..Pod::default() });
        }
    }

    fn spec(&self, own: Option<&Json>) -> Json {
        if let Some(own) = own {
            return own.clone();
        }
        let sources =
            Json::from_iter(self.uses.iter().map(|it| json!({"secretRef": {"name": it}, "prefix": it})));
        json!({"nodeName": "n", "containers": [{"name": "c", "readinessProbe": {}, "envFrom": sources}]})
    }

    pub(super) fn object(&self) -> Json {
        let updated = self.pods.iter().filter(|it| it.template == self.template()).count();
        let strategy = json!({"type": format!("{:?}", self.strategy)});
        let mut annotations = json!(self.annotations);
        annotations["coffer.dev/skip-pod-checks"] = "true".into();
        if !self.is_unannotated {
            annotations["reloader.stakater.com/auto"] = "true".into();
        }
        let mut object = json!({"metadata": {"name": self.name, "namespace": self.namespace, "uid": self.name, "annotations": annotations},
            "spec": {"replicas": self.replicas, "strategy": strategy, "updateStrategy": strategy, "progressDeadlineSeconds": 180,
                "template": {"metadata": {"annotations": {RESTARTED_AT: self.restarted_at}}, "spec": self.spec(self.pod_spec.as_ref())}},
            "status": {"observedGeneration": 0, "replicas": self.pods.len(), "updatedReplicas": updated, "availableReplicas": self.ready()}});
        if let Some(lender) = self.lender {
            let reference = json!({"kind": "Deployment", "name": lender});
            object["spec"] =
                json!({"replicas": self.replicas, "workloadRef": reference, "restartAt": self.restarted_at});
        }
        merged(object, self.patch.as_ref())
    }

    pub(super) fn pod(&self, pod: &Pod) -> Json {
        let state = match pod.started {
            Some(at) if pod.is_running => json!({"running": {"startedAt": time(at)}}),
            Some(_) => json!({"waiting": {"reason": "CrashLoopBackOff"}}),
            None if pod.template.has_wrong_image => json!({"waiting": {"reason": "ImagePullBackOff"}}),
            None => json!({"waiting": {"reason": "ContainerCreating"}}),
        };
        let exit = pod
            .exit
            .map(|(start, end)| json!({"exitCode": 1, "startedAt": time(start), "finishedAt": time(end)}));
        let container = json!({"name": "c", "state": state, "lastState": {"terminated": exit}, "restartCount": pod.restarts});
        let ready = json!({"type": "Ready", "status": if pod.is_ready { "True" } else { "False" },
            "lastTransitionTime": time(pod.readiness_changed)});
        let object = json!({"metadata": {"name": pod.name, "namespace": self.namespace, "uid": pod.name,
                "creationTimestamp": time(pod.created), "annotations": {RESTARTED_AT: pod.template.restarted_at},
                "ownerReferences": [{"kind": self.owner_kind(), "name": self.name, "controller": true}]},
            "spec": self.spec(pod.template.spec.as_ref()), "status": {"conditions": [ready], "containerStatuses": [container]}});
        merged(object, pod.patch.as_ref())
    }
}
