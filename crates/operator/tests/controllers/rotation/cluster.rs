//! Shows the holders of an [`Outside`] in the simulated API server, and acts as their controller and kubelet. The
//! operator's real search and restarts work on those objects.
//!
//! Workload N is the Deployment `app-N`, with one pod that reads the target into a variable. A new pod starts at once.

use std::time::Duration;

use coffer_inventory::pod::RESTARTED_AT;
use coffer_sim::api::{Fault, Request, Server};
use coffer_types::time::{Clock as _, rfc3339};
use serde_json::{Value as Json, json};

use super::outside::{Mistake, Outside, SEARCH, Services, Workload};
use super::site::NAME;
use crate::processes::PODS;
use crate::world::{SECRETS, data};

pub(crate) const DEPLOYMENTS: &str = "deployments";
/// The first two workloads, as an annotation lists them.
pub(crate) const WORKLOADS: &str = "Deployment/app-0,Deployment/app-1";
/// The Secret that follows the target as its mirror, if a workload reads it.
const MIRROR: &str = "mirror";
/// The restart window of a pinned workload. No test lasts until it opens.
const WINDOW: &str = "0 0 1 7 * 1m";

/// What the API server shows at present.
#[derive(Default)]
pub(crate) struct Shown {
    workloads: Vec<ShownWorkload>,
    copy: Option<String>,
    has_unchecked_holder: bool,
    /// The number of pods so far.
    pods: u64,
    /// Whether the operator has written something since the last update.
    is_outdated: bool,
    /// The monotonic time at which a hidden pod appears.
    next_change: Option<Duration>,
}

#[derive(Default)]
struct ShownWorkload {
    state: Workload,
    /// The restart annotation of the template that the controller has acted on.
    restarted_at: Json,
    /// The ready pod and the failing one.
    pods: [Option<Json>; 2],
    is_hidden: bool,
}

fn name(index: usize) -> String {
    format!("app-{index}")
}

fn pod_spec(workload: &Workload) -> Json {
    let secret = if workload.reads_mirror { MIRROR } else { NAME };
    let container =
        json!({"name": "app", "readinessProbe": {}, "envFrom": [{"secretRef": {"name": secret}}]});
    json!({"nodeName": "node", "containers": [container]})
}

/// Creates or replaces `object`, or deletes the one of that name.
fn show(api: &Server, plural: &str, name: &str, object: Option<Json>) {
    match object {
        Some(object) => api.put(plural, "ns", name, object),
        None => api.delete_object(plural, "ns", name),
    }
}

impl Services {
    /// Carries out the restarts that were requested, and shows all changes of `outside`.
    pub(crate) fn publish(&self, outside: &mut Outside) {
        outside.shown.is_outdated = false;
        if outside.workloads.iter().any(|it| it.reads_mirror) {
            self.reflect();
        }

        let count = outside.workloads.len().max(outside.shown.workloads.len());
        outside.shown.workloads.resize_with(count, ShownWorkload::default);
        (0..count).for_each(|index| self.publish_workload(outside, index));
        let now = self.clock.monotonic();
        outside.shown.next_change =
            outside.workloads.iter().map(|it| it.hidden_until).filter(|it| now < *it).min();

        if outside.shown.copy != outside.copy {
            outside.shown.copy.clone_from(&outside.copy);
            self.api.delete_object("configmaps", "ns", "copy");
            show(
                &self.api,
                "configmaps",
                "copy",
                outside.copy.as_ref().map(|it| json!({"data": {"token": it}})),
            );
        }
        if outside.shown.has_unchecked_holder != outside.has_unchecked_holder {
            outside.shown.has_unchecked_holder = outside.has_unchecked_holder;
            let ingress = json!({"spec": {"tls": [{"secretName": NAME}]}});
            show(&self.api, "ingresses", "web", outside.has_unchecked_holder.then_some(ingress));
        }
    }

    /// Shows the workloads that still run after their objects were deleted.
    pub(crate) fn show_again(&self) {
        self.publish(&mut self.outside.lock());
    }

    /// Brings the cluster up to date before it gets a request.
    pub(crate) fn prepare_for(&self, outside: &mut Outside, is_write: bool) {
        let is_due = outside.shown.next_change.is_some_and(|it| it <= self.clock.monotonic());
        if outside.shown.is_outdated || is_due {
            self.publish(outside);
        }
        outside.shown.is_outdated = is_write;
    }

    /// Chooses the fault of one request of a search or a restart. Only lists of pods and writes have any, because a
    /// search of some thirty requests would otherwise never succeed among random faults.
    pub(crate) fn search_request(&self, request: &Request) -> Fault {
        self.prepare_for(&mut self.outside.lock(), request.writes());
        let plural = request.location.plural.as_str();
        let is_hidden = match self.mistake {
            Some(Mistake::OverlooksConsumers) => plural == DEPLOYMENTS,
            Some(Mistake::IgnoresPodsOfDeletedSecret) => self.delivered().is_none(),
            Some(Mistake::TakesFailureForNobody) => self.link.faults.lock().outage == Some(SEARCH),
            _ => false,
        };
        if is_hidden && [PODS, DEPLOYMENTS].contains(&plural) && request.reads_collection() {
            return Fault::Respond(json!({"metadata": {}, "items": []}));
        }
        if plural == PODS || request.writes() { self.link.call(SEARCH) } else { Fault::None }
    }

    fn reflect(&self) {
        let Some(source) = self.api.get(SECRETS, "ns", NAME) else { return };
        if self.api.get(SECRETS, "ns", MIRROR).is_none_or(|it| it["data"] != source["data"]) {
            let annotations = json!({"reflector.v1.k8s.emberstack.com/reflects": format!("ns/{NAME}")});
            let mirror = json!({"metadata": {"annotations": annotations}, "data": source["data"]});
            self.api.put(SECRETS, "ns", MIRROR, mirror);
        }
    }

    fn publish_workload(&self, outside: &mut Outside, index: usize) {
        let now = self.clock.monotonic();
        let stored = self.api.get(DEPLOYMENTS, "ns", &name(index));
        let restarted_at =
            stored.as_ref().map(|it| it["spec"]["template"]["metadata"]["annotations"][RESTARTED_AT].clone());
        let restarted_at = restarted_at.unwrap_or_default();
        let is_restarted =
            restarted_at.is_string() && restarted_at != outside.shown.workloads[index].restarted_at;
        if is_restarted && let Some(workload) = outside.workloads.get(index) {
            let secret = self.api.get(SECRETS, "ns", if workload.reads_mirror { MIRROR } else { NAME });
            // No container starts without its Secret.
            let Some(value) = secret.and_then(|it| data(&it).remove("token")) else { return };
            outside.start_pod(index, value, now);
        }

        let state = outside.workloads.get(index).cloned().unwrap_or_default();
        let is_hidden = now < state.hidden_until;
        let Shown { workloads, pods: count, .. } = &mut outside.shown;
        let shown = &mut workloads[index];
        let has_pods = state.running.is_some() || state.failing.is_some();
        if shown.state == state && shown.is_hidden == is_hidden && stored.is_some() == has_pods {
            return;
        }
        let earlier = std::mem::replace(&mut shown.state, state.clone());
        (shown.restarted_at, shown.is_hidden) = (restarted_at, is_hidden);

        // A start replaces the failing pod, and also the ready one if it works.
        let has_started = earlier.starts != state.starts;
        let changes = [
            (&state.running, earlier.running != state.running || has_started && state.failing.is_none()),
            (&state.failing, earlier.failing != state.failing || has_started),
        ];
        for (slot, (value, is_new)) in changes.into_iter().enumerate() {
            if let Some(gone) = shown.pods[slot].take_if(|_| is_new) {
                self.api.delete_object(PODS, "ns", gone["metadata"]["name"].as_str().unwrap());
            }
            if is_new && value.is_some() {
                *count += 1;
                shown.pods[slot] = Some(self.pod(index, *count, (&state, &shown.restarted_at), slot == 0));
            }
        }
        for pod in shown.pods.iter().flatten().filter(|_| !is_hidden) {
            self.api.put_verbatim(PODS, pod.clone());
        }
        match has_pods {
            true => drop(self.api.put_verbatim(DEPLOYMENTS, deployment(index, shown, stored))),
            false => self.api.delete_object(DEPLOYMENTS, "ns", &name(index)),
        }
    }

    /// The pod with this `serial` number, which starts now.
    fn pod(
        &self,
        index: usize,
        serial: u64,
        (workload, restarted_at): (&Workload, &Json),
        is_ready: bool,
    ) -> Json {
        let now = rfc3339(self.clock.now());
        let owner = name(index);
        let name = format!("{owner}-{serial}");
        let ready = json!({"type": "Ready", "status": if is_ready { "True" } else { "False" }, "lastTransitionTime": now});
        json!({
            "metadata": {"name": name, "namespace": "ns", "uid": name, "creationTimestamp": now,
                "labels": {"app": owner}, "annotations": {RESTARTED_AT: restarted_at},
                "ownerReferences": [{"apiVersion": "apps/v1", "kind": "Deployment", "name": owner, "uid": owner, "controller": true}]},
            "spec": pod_spec(workload),
            "status": {"phase": "Running", "conditions": [ready],
                "containerStatuses": [{"name": "app", "state": {"running": {"startedAt": now}}}]},
        })
    }
}

/// The Deployment of a workload. It keeps the annotations that restarts have given the `stored` one.
fn deployment(index: usize, shown: &ShownWorkload, stored: Option<Json>) -> Json {
    let ShownWorkload { state, restarted_at, pods, is_hidden } = shown;
    let name = name(index);
    let mut annotations = stored.map(|mut it| it["metadata"]["annotations"].take()).unwrap_or_default();
    annotations["coffer.dev/skip-pod-checks"] = "true".into();
    annotations["coffer.dev/restart-window"] = state.is_pinned.then_some(WINDOW).into();
    annotations.as_object_mut().unwrap().retain(|_, it| !it.is_null());

    let visible = || pods.iter().flatten().filter(|_| !is_hidden);
    let updated = visible().filter(|it| it["metadata"]["annotations"][RESTARTED_AT] == *restarted_at).count();
    let available = usize::from(pods[0].is_some() && !is_hidden);
    let template = json!({"metadata": {"labels": {"app": name}, "annotations": {RESTARTED_AT: restarted_at}}, "spec": pod_spec(state)});
    json!({
        "metadata": {"name": name, "namespace": "ns", "uid": name, "generation": 1, "annotations": annotations},
        "spec": {"replicas": u8::from(!is_hidden), "paused": state.is_paused, "progressDeadlineSeconds": 15, "template": template},
        "status": {"observedGeneration": 1, "replicas": visible().count(), "updatedReplicas": updated, "availableReplicas": available},
    })
}
