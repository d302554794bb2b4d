//! The facts about a pod that decide which values it holds. Times are Unix seconds.

pub mod health;
pub mod process;
mod status;
pub mod uses;

use coffer_model::ObjectRef;
use coffer_model::annotations::report::{self, ConsumerKind, Report};
use coffer_model::json::filled;
use coffer_resolver::pod_spec::PodSpec;
use coffer_runtime::api::PODS;

use self::health::Health;
use self::status::{ContainerStatus, PodStatus, State};
use self::uses::{Use, UseKind};
use crate::input::InputKind;
use crate::kinds::{CRON_JOBS, DEPLOYMENTS, JOBS, REPLICA_SETS};
use crate::object::{Condition, Object, second};

/// A pod, reduced to its uses of Secrets and ConfigMaps, the times of its containers, and its health.
#[derive(Clone)]
pub struct Pod {
    pub namespace: String,
    pub name: String,
    pub uid: String,
    /// The resource version of its last update, if that is a number.
    pub revision: Option<u64>,
    /// The resource version of its creation, if that can be compared with a Secret's. Only a watch can know it.
    pub birth: Option<u64>,
    pub node: String,
    /// The workload that controls the pod, or the pod itself if nothing does.
    pub workload: ObjectRef,
    /// The Deployment that the name of its ReplicaSet implies, for callers who cannot list ReplicaSets.
    pub deployment: Option<ObjectRef>,
    pub created: i64,
    /// The earliest known time at which its volumes were mounted, unless restarts have hidden it.
    pub first_started: Option<i64>,
    /// When it last became ready or stopped being so.
    pub readiness_changed: Option<i64>,
    pub finished: bool,
    pub succeeded: bool,
    pub terminating: bool,
    /// The end of its grace period, if it is terminating.
    pub deadline: Option<i64>,
    /// The time in the annotation [`RESTARTED_AT`] of the template that the pod was created from.
    pub restarted_at: Option<i64>,
    /// The reason to believe that its node has stopped working.
    pub silence: Option<String>,
    pub health: Health,
    /// The name and the state of each container that the node has reported.
    pub containers: Vec<(String, Run)>,
    pub uses: Vec<Use>,
    /// The Secrets whose new values its workload does not need, according to an annotation.
    pub ignored_secrets: Vec<String>,
    /// Whether its own annotation or its workload's declares that its programs read their mounted files again.
    pub rereads_files: bool,
    /// Whether it has the mark of a restarter that creates pods within the second of a change.
    pub(crate) has_restarter: bool,
    report: Option<Report>,
}

/// The state of a container.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Run {
    /// The container has been running since this time.
    Running(i64),
    /// An init container that started at this time and has succeeded. It may have passed values on.
    Initialized(i64),
    /// The container is waiting or has ended.
    Stopped,
}

impl Pod {
    /// Extracts what traces and restarts need from the pod `object`. `inputs` has the kinds, such as Secret and
    /// ConfigMap, whose uses by the pod are kept.
    pub fn new(object: &Object, inputs: &[InputKind]) -> Self {
        let metadata = &object.metadata;
        let spec = PodSpec::of(&object.spec);
        let status = PodStatus::of(object);

        let workload = object.controller().unwrap_or_else(|| object.reference(PODS.kind));
        // A Deployment names its ReplicaSets `NAME-HASH`.
        let deployment = filled(&metadata.labels["pod-template-hash"])
            .filter(|_| workload.kind == REPLICA_SETS.kind)
            .and_then(|hash| workload.name.strip_suffix(hash)?.strip_suffix('-'));

        // The node controller clears Ready, but not ContainersReady, on the pods of a lost node.
        let lost = status.ready.status == "False"
            && status.containers_ready.holds()
            && status.ready.reason != "ReadinessGatesNotReady";
        // Coffer's node reports the versions that it has delivered in an annotation. That counts only together with the
        // node's condition, because annotations are copied with manifests.
        let reporting = Condition::of(object, report::CONDITION);
        let report = filled(&metadata.annotations[report::ANNOTATION]).filter(|_| reporting.is_present);

        // Find whether and since when each container runs, and the variables and volumes that use those kinds.
        let containers = runs(&status);
        let run = |container: &str| containers.iter().find(|(name, _)| name == container).map(|it| it.1);
        let uses = uses::of_kinds(&spec, inputs, &run);

        let finished = matches!(status.phase, "Succeeded" | "Failed");
        let terminating = !metadata.deletion_timestamp.is_null();
        Self {
            namespace: metadata.namespace.clone(),
            name: metadata.name.clone(),
            uid: metadata.uid.clone(),
            revision: metadata.resource_version.parse().ok(),
            birth: None,
            node: spec.node_name.to_owned(),
            deployment: deployment.map(|name| ObjectRef::new(DEPLOYMENTS.kind, &metadata.namespace, name)),
            workload,
            created: second(&metadata.creation_timestamp).unwrap_or_default(),
            first_started: first_started(&status),
            readiness_changed: status.ready.last_transition,
            finished,
            succeeded: status.phase == "Succeeded",
            terminating,
            deadline: second(&metadata.deletion_timestamp),
            health: if finished || terminating { Health::default() } else { Health::new(&spec, &status) },
            restarted_at: second(&metadata.annotations[RESTARTED_AT]),
            silence: (lost || reporting.status == "Unknown").then(|| "its node no longer reports".to_owned()),
            containers,
            uses,
            ignored_secrets: Vec::new(),
            rereads_files: object.rereads_files(),
            has_restarter: has_restarter(object, &spec),
            report: report.and_then(|text| serde_json::from_str(text).ok()),
        }
    }

    /// Whether the workload declares that it needs no new value for `usage`. The Secret still has to exist, or the
    /// pod could not start.
    pub fn ignores(&self, usage: &Use) -> bool {
        usage.from == InputKind::Secret && self.ignored_secrets.contains(&usage.secret)
    }

    /// The CronJob that the name of its Job implies. That name ends in the scheduled time, in minutes since 1970.
    pub fn cron_job(&self) -> Option<ObjectRef> {
        let (name, minute) =
            self.workload.name.rsplit_once('-').filter(|_| self.workload.kind == JOBS.kind)?;
        let is_scheduled = minute.parse().is_ok_and(|minute: i64| 10_000_000 < minute);
        is_scheduled.then(|| ObjectRef::new(CRON_JOBS.kind, &self.namespace, name))
    }

    pub fn is_batch(&self) -> bool {
        [JOBS.kind, CRON_JOBS.kind].contains(&self.workload.kind.as_str())
    }

    /// Whether the pod still exists more than 10 s after the end of its grace period.
    pub fn lingers(&self, now: i64) -> bool {
        self.deadline.is_some_and(|end| end + 10 < now)
    }

    /// The state of a container, if the node has reported it.
    pub fn run(&self, container: &str) -> Option<Run> {
        self.containers.iter().find(|(name, _)| name == container).map(|(_, run)| *run)
    }

    /// When a running container last started, or the pod's readiness last changed.
    pub fn steady_since(&self) -> Option<i64> {
        let starts = self
            .containers
            .iter()
            .filter_map(|(_, run)| if let Run::Running(at) = run { Some(*at) } else { None });
        starts.chain(self.readiness_changed).max()
    }

    /// The pod's uses of one Secret or ConfigMap. A volume that is mounted only through subPaths is represented by
    /// those mounts.
    pub fn uses_of(&self, kind: InputKind, name: &str) -> Vec<&Use> {
        let represented = |it: &Use| it.is_only_in_sub_paths(&self.uses) && self.reported(it).is_none();
        self.uses.iter().filter(|usage| usage.is_of(kind, name) && !represented(usage)).collect()
    }

    /// What Coffer's node reports about a use.
    pub fn reported(&self, usage: &Use) -> Option<&report::Consumer> {
        let mut reported =
            self.report.as_ref()?.consumers.iter().filter(|it| usage.is_of(InputKind::Secret, &it.secret));
        reported.find(|it| match (it.kind, usage.kind) {
            (ConsumerKind::Volume, UseKind::File) => it.place == usage.volume,
            (ConsumerKind::Environment, UseKind::Environment) => it.place == usage.container,
            (ConsumerKind::SubPath, UseKind::SubPath) => {
                (&it.place, &it.volume, &it.sub_path) == (&usage.container, &usage.volume, &usage.sub_path)
            }
            (ConsumerKind::PullCredential, UseKind::PullCredential) => true,
            _ => false,
        })
    }
}

/// Whether Reloader or Wave has written a hash of the pod's Secrets or ConfigMaps into its template.
fn has_restarter(pod: &Object, spec: &PodSpec<'_>) -> bool {
    let annotations = ["reloader.stakater.com/last-reloaded-from", "wave.pusher.com/config-hash"];
    annotations.iter().any(|name| !pod.metadata.annotations[name].is_null())
        || spec.containers.iter().flat_map(|it| &it.env).any(|it| it.name.starts_with("STAKATER_"))
}

/// The earliest known time by which the pod's volumes were mounted. The kubelet mounts them all before it creates
/// the sandbox or a container.
fn first_started(status: &PodStatus<'_>) -> Option<i64> {
    if status.sandbox_ready.holds() {
        return status.sandbox_ready.last_transition;
    }

    let containers = status.init_containers.iter().chain(&status.containers);
    if containers.clone().any(ContainerStatus::was_restarted) {
        return None;
    }
    containers.filter_map(ContainerStatus::started).min()
}

/// The state of each container that its node has reported.
fn runs(status: &PodStatus<'_>) -> Vec<(String, Run)> {
    let lists =
        [(&status.containers, false), (&status.init_containers, true), (&status.ephemeral_containers, false)];
    let mut runs = Vec::new();
    for (containers, are_init) in lists {
        for container in containers {
            let run = match container.state {
                None => None,
                Some(State::Running { started }) => started.map(Run::Running),
                Some(State::Terminated(run)) if are_init && run.is_clean() => {
                    run.started.map(Run::Initialized)
                }
                Some(State::Waiting { .. } | State::Terminated(_)) => Some(Run::Stopped),
            };
            if let Some(run) = run {
                runs.push((container.name.to_owned(), run));
            }
        }
    }
    runs
}

/// The pod template annotation that `kubectl rollout restart` sets.
pub const RESTARTED_AT: &str = "kubectl.kubernetes.io/restartedAt";
