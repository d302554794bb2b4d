//! What a rollout needs to know about a Deployment, StatefulSet, DaemonSet or Argo Rollout. Pure.

pub mod listing;
mod manifest;
pub mod partition;
pub mod refusal;
pub mod reloader;
pub mod replicas;
pub mod schedule;
pub mod service;
pub mod unverified;

use std::collections::{BTreeMap, BTreeSet};

use coffer_model::ObjectRef;
use coffer_model::json::{filled, items, string};
use coffer_resolver::pod_spec::{PodSpec, Volume};
use coffer_runtime::api::{ObjectKey, Resource};
use coffer_runtime::events;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use self::manifest::{Amount, WorkloadSpec, WorkloadStatus};
use self::partition::Partition;
use self::reloader::Policy;
use self::replicas::Replicas;
use self::schedule::Schedule;
use crate::input::{Input, InputKind};
use crate::kinds::{self, DAEMON_SETS, ROLLOUTS, STATEFUL_SETS};
use crate::object::{Object, second, strings_with};
use crate::pod::RESTARTED_AT;
use crate::pod::uses::{self, Use};

/// The annotation in which restarts note their progress on a workload.
pub const RESTART_ANNOTATION: &str = "coffer.dev/restart";
/// The size above which a [`RESTART_ANNOTATION`] is ignored.
const MAX_ANNOTATION_BYTES: usize = 64 * 1024;
/// Seconds without a new pod after which a restart has failed, unless the workload sets its own.
const DEADLINE: i64 = 600;

/// The annotation that accepts the downtime of an eviction of a workload's only pod.
const EVICT_ONLY_POD: &str = "coffer.dev/evict-only-pod";
/// The message for a workload that is not restarted, because it has one pod and does not accept its eviction.
pub const ONLY_POD: &str = "a restart would evict its only pod; to accept that downtime, annotate it with coffer.dev/evict-only-pod=true";

/// The annotation that skips the checks, before a restart, of whether new pods would be admitted and scheduled.
pub const SKIP_POD_CHECKS: &str = "coffer.dev/skip-pod-checks";

/// Why a change of the template would not replace all pods safely.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    Paused,
    OnDelete,
    Partitioned,
    /// A parallel StatefulSet stops its last pod without regard to the others.
    Degraded,
}

impl Obstacle {
    pub fn text(self) -> &'static str {
        match self {
            Self::Paused => "it is paused",
            Self::OnDelete => "its update strategy is OnDelete",
            Self::Partitioned => "its rolling update is partitioned",
            Self::Degraded => "a pod is unavailable, and its rolling update would stop another",
        }
    }
}

/// A workload that can be restarted, reduced to what a rollout needs.
#[derive(Clone)]
pub struct Controller {
    pub resource: Resource,
    /// The workload, spelled as in the owner references of its pods.
    pub object: ObjectRef,
    pub uid: String,
    pub version: String,
    pub labels: BTreeMap<String, String>,
    /// A label selector that matches all of its pods.
    pub selector: String,
    /// The uses of Secrets and ConfigMaps in its pod template. It is `None` for an Argo Rollout that takes its template
    /// from another workload.
    pub uses: Option<Vec<Use>>,
    /// That other workload.
    pub lender: Option<ObjectRef>,
    /// The PersistentVolumeClaims that its template names.
    pub claims: Vec<String>,
    pub skips_pod_checks: bool,
    /// The way of restarting that its own controller offers.
    pub method: Method,
    /// The Unix time of its last restart, from the field that `method` sets.
    pub restarted_at: Option<i64>,
    pub obstacle: Option<Obstacle>,
    pub partition: Option<Partition>,
    pub wanted: usize,
    pub available: usize,
    /// Whether it has exactly one pod, which is available, and no annotation accepts the eviction of that pod.
    pub keeps_only_pod: bool,
    /// Whether a restart stops all its pods before a new one works.
    pub has_downtime: bool,
    /// Whether its rolling update stops any pod before the successor is created.
    pub stops_first: bool,
    /// Whether its controller is replacing pods of an earlier template, and has not given up.
    pub is_releasing: bool,
    /// Whether its controller reports that every pod has the present template.
    pub is_updated: bool,
    /// The seconds without progress after which its restart has failed.
    pub deadline: i64,
    /// When its controller gave up waiting for progress.
    pub stalled_at: Option<i64>,
    /// Why its controller cannot create a pod.
    pub refusal: Option<String>,
    pub policy: Policy,
    pub schedule: Schedule,
    /// The text of [`RESTART_ANNOTATION`], which only restarts interpret.
    pub restart_annotation: String,
    pub unverified: BTreeSet<Input>,
}

impl Controller {
    /// Whether the workload is paused and scaled to zero.
    pub fn is_parked(&self) -> bool {
        self.obstacle == Some(Obstacle::Paused) && self.wanted == 0
    }

    /// Extracts from `object`, a workload of the kind `resource`, how it can be restarted and how far its rollout is.
    /// `inputs` has the kinds, such as Secret and ConfigMap, whose uses by its template are kept.
    pub fn new(resource: Resource, object: &Object, inputs: &[InputKind]) -> Self {
        let metadata = &object.metadata;
        let spec = WorkloadSpec::of(object);
        let status = WorkloadStatus::of(resource.kind, object);
        let template = object.template();
        let template_annotations = &template["metadata"]["annotations"];

        // An Argo Rollout restarts through `spec.restartAt`, unless its Reloader annotations ask for a new revision.
        let policy = Policy::new(&metadata.annotations, template_annotations);
        let changes_template = resource != ROLLOUTS || policy.rolls_template() && template.is_object();
        let (method, restarted_at) = if changes_template {
            (Method::Template, second(&template_annotations[RESTARTED_AT]))
        } else {
            (Method::RestartAt, spec.restart_at)
        };

        // Find the first reason why a change of the template would not replace all pods safely.
        let replicas = Replicas::of(resource.kind, object);
        let Replicas { wanted, present, updated, available, is_observed } = replicas;
        let is_parallel = resource == STATEFUL_SETS && spec.is_parallel;
        let obstacles = [
            (spec.is_paused, Obstacle::Paused),
            (spec.updates_on_delete, Obstacle::OnDelete),
            (spec.partition.is_some(), Obstacle::Partitioned),
            // A parallel StatefulSet is fully updated, but only some of its pods are available.
            (is_parallel && (1..wanted).contains(&available) && wanted <= updated, Obstacle::Degraded),
        ];
        let obstacle = obstacles.into_iter().find_map(|(applies, why)| applies.then_some(why));

        // Work out whether a rollout starts a new pod first, and how many pods it may stop at once.
        let surges = resource == kinds::DEPLOYMENTS && !spec.max_surge.is_some_and(Amount::is_zero);
        let rounds_up = resource == DAEMON_SETS || resource == STATEFUL_SETS;
        let limits = spec.max_unavailable.iter().map(|limit| limit.share_of(wanted, rounds_up));
        let unavailable = limits.max().unwrap_or_default();

        let has_given_up = status.progressing.reason == "ProgressDeadlineExceeded";
        let labels = spec.selector.iter().map(|(name, value)| format!("{name}={value}"));
        Self {
            resource,
            object: object.reference(kinds::owner_kind(&resource)),
            uid: metadata.uid.clone(),
            version: metadata.resource_version.clone(),
            labels: strings_with(&metadata.labels, ""),
            selector: Vec::from_iter(labels).join(","),
            uses: template.is_object().then(|| uses::of_template(&template["spec"], inputs)),
            lender: lender(&resource, object),
            method,
            restarted_at,
            obstacle,
            partition: Partition::of(&spec, &status),
            claims: claims(&template["spec"], &object.spec["volumeClaimTemplates"]),
            skips_pod_checks: metadata.annotations[SKIP_POD_CHECKS] == "true",
            wanted,
            available,
            // Its only pod is not evicted unless an annotation allows that. A DaemonSet is exempt, because it has one
            // pod for each node in any case.
            keeps_only_pod: (wanted, available) == (1, 1)
                && resource != DAEMON_SETS
                && metadata.annotations[EVICT_ONLY_POD] != "true",
            // Whether a rollout may stop all pods at once, and whether it may stop any before a new one is ready.
            has_downtime: spec.recreates || (wanted == 1 && !surges) || (1..=unavailable).contains(&wanted),
            stops_first: 0 < unavailable
                || resource == STATEFUL_SETS
                || (resource == kinds::DEPLOYMENTS && !surges),
            // Whether a rollout is under way, so that only some of the pods are updated.
            is_releasing: obstacle.is_none() && (1..present).contains(&updated) && !has_given_up,
            is_updated: replicas.are_updated(),
            deadline: spec.progress_deadline_seconds.unwrap_or(DEADLINE),
            stalled_at: status.progressing.last_update.filter(|_| is_observed && has_given_up),
            // Why its controller cannot create pods, without any value that the message quotes.
            refusal: Some(status.replica_failure.message)
                .filter(|it| !it.is_empty())
                .map(refusal::without_values),
            policy,
            schedule: Schedule::new(&metadata.annotations),
            restart_annotation: restart_annotation(object).to_owned(),
            unverified: unverified::read(&metadata.annotations),
        }
    }

    /// Whether a restart would have to evict the workload's only pod, which it does not accept. That includes a
    /// restart by Argo Rollouts, which evicts a pod before it replaces it.
    pub fn would_lose_only_pod(&self) -> bool {
        self.keeps_only_pod && (self.obstacle.is_some() || self.method != Method::Template)
    }

    pub fn key(&self) -> ObjectKey {
        ObjectKey::new(self.object.namespace.clone().unwrap_or_default(), &self.object.name)
    }

    /// Whether its pod template uses the Secret or ConfigMap `input`. A workload without a template may use any.
    pub fn may_use(&self, input: &Input) -> bool {
        self.uses.as_ref().is_none_or(|all| all.iter().any(|it| it.is_of(input.kind, &input.name)))
    }

    /// Whether it [may use](Self::may_use) `input`, or its Reloader annotations name it.
    pub fn may_read(&self, input: &Input) -> bool {
        self.may_use(input) || self.policy.names(input)
    }

    /// The reference by which events name the workload.
    pub fn reference(&self) -> events::Reference {
        let ObjectKey { namespace, name } = self.key();
        events::Reference {
            api_version: self.resource.api_version(),
            kind: self.resource.kind.to_owned(),
            namespace,
            name,
            uid: self.uid.clone(),
            resource_version: String::new(),
        }
    }
}

/// How a restart replaces a workload's pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Method {
    /// By their controller, after a change of the pod template.
    Template,
    /// By Argo Rollouts, after a change of `spec.restartAt`.
    RestartAt,
    /// One by one, through the Eviction API.
    Eviction,
}

/// The names of the PersistentVolumeClaims in a pod `spec`. It leaves out the volumes that a StatefulSet's claim
/// `templates` replace.
pub fn claims(spec: &Json, templates: &Json) -> Vec<String> {
    let is_kept =
        |volume: &Volume<'_>| items(templates).iter().all(|it| it["metadata"]["name"] != volume.name);
    let volumes = PodSpec::of(spec).volumes.into_iter().filter(is_kept);
    volumes.filter_map(|volume| volume.claim).map(str::to_owned).collect()
}

/// The workload in the `workloadRef` of `object`, if that is an Argo Rollout which takes its template from there.
pub(crate) fn lender(resource: &Resource, object: &Object) -> Option<ObjectRef> {
    let reference = &object.spec["workloadRef"];
    let name = filled(&reference["name"]).filter(|_| *resource == ROLLOUTS)?;
    Some(ObjectRef::new(string(&reference["kind"]), &object.metadata.namespace, name))
}

fn restart_annotation(workload: &Object) -> &str {
    let text = string(&workload.metadata.annotations[RESTART_ANNOTATION]);
    if text.len() <= MAX_ANNOTATION_BYTES { text } else { "" }
}
