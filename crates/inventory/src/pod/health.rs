//! Whether pods work, which is independent of the values that they hold. Pure. Times are Unix seconds.
//!
//! Health lowers the verdicts of a trace. It causes no restart, but decides whether one has succeeded. Status
//! messages are not read, because they can quote a program's output.

use std::fmt;
use std::time::Duration;

use coffer_resolver::pod_spec::PodSpec;

use super::status::{ContainerStatus, PodStatus, State, Termination};
use super::uses::UseKind;
use crate::verdict::Verdict;

/// The seconds that a container has to run so that its exit is no part of a crash loop. The kubelet resets its
/// back-off then.
pub const LONG_RUN: i64 = 600;
/// Seconds by which a restarted container has to run longer than its failed run did, to count as recovered.
const RECOVERY: i64 = 60;
/// The waiting reason of Coffer's node when it only delivers Secrets. No container is meant to run there.
const NO_RUNTIME: &str = "NoContainerRuntime";

/// The signs that a pod does not work, or may not.
#[derive(Clone, Default)]
pub struct Health {
    symptoms: Vec<Symptom>,
    pub exits: Box<[Exit]>,
}

/// The last run of a container that has been restarted or has failed.
#[derive(Clone)]
pub struct Exit {
    pub container: String,
    pub started: i64,
    pub finished: i64,
    /// The number of times that the container has been restarted since the pod was created.
    pub restarts: i64,
}

impl Exit {
    /// The last run of a container that counts as an exit, if there is one. A container that `serves` is not meant
    /// to end, so even its clean exit counts once it has been restarted.
    fn new(status: &ContainerStatus<'_>, serves: bool) -> Option<Self> {
        let counts = |run: &Termination| !run.is_clean() || serves && status.was_restarted();
        let run = status.termination().filter(counts).or(status.last_termination)?;
        let finished = run.finished?;
        Some(Self {
            // The runtime reports the year 1970 for a program that it could not start.
            started: run.started.filter(|time| 0 < *time).unwrap_or(finished),
            finished,
            container: status.name.to_owned(),
            restarts: status.restart_count,
        })
    }

    /// Whether the run was short enough to be part of a crash loop.
    pub fn is_short(&self) -> bool {
        self.finished - self.started < LONG_RUN
    }
}

/// One sign that a pod does not work, or may not.
#[derive(Clone)]
pub(crate) enum Symptom {
    /// No node has reported a container.
    NotStarted,
    NotReady,
    /// The name of a container, and what is wrong with it.
    Container(String, Trouble),
}

/// Why one container does not show that it works.
#[derive(Clone)]
pub enum Trouble {
    /// The container is waiting. `exit_code` is that of its previous run.
    Waiting { reason: String, exit_code: Option<i64> },
    /// The container has ended with this exit code.
    Exited(i64),
    /// The container runs, but may be between two crashes. It counts as recovered from the time `until`.
    Restarted { exit_code: i64, until: i64 },
    /// The container has no readiness probe, so it is ready from its start, whether or not it works.
    Unprobed { started: i64 },
}

impl Health {
    /// Collects the symptoms of a pod that has not finished and is not terminating.
    pub(super) fn new(spec: &PodSpec<'_>, status: &PodStatus<'_>) -> Self {
        let pod_serves = matches!(spec.restart_policy, None | Some("Always"));
        let mut symptoms = Vec::new();
        let mut exits = Vec::new();

        for (statuses, specs, serves_by_default) in [
            (&status.init_containers, &spec.init_containers, false),
            (&status.containers, &spec.containers, pod_serves),
        ] {
            for container in statuses {
                let spec = specs.iter().find(|it| it.name == container.name);
                let is_unprobed = !spec.is_some_and(|it| it.has_readiness_probe);
                let policy = spec.and_then(|it| it.restart_policy);
                let serves = policy.map_or(serves_by_default, |it| it == "Always");

                let exit = Exit::new(container, serves);
                let loops = serves && container.was_restarted() && exit.as_ref().is_some_and(Exit::is_short);
                if let Some(trouble) = trouble(container, is_unprobed, loops) {
                    symptoms.push(Symptom::Container(container.name.to_owned(), trouble));
                }
                exits.extend(exit);
            }
        }

        // A Job's pod is no longer ready once one of its containers has completed.
        let mut terminations = status.containers.iter().filter_map(ContainerStatus::termination);
        let is_completing = !pod_serves && terminations.any(Termination::is_clean);
        if status.containers.is_empty() {
            symptoms.push(Symptom::NotStarted);
        } else if !is_completing && !matches!(status.ready.status, "" | "True") {
            symptoms.push(Symptom::NotReady);
        }
        symptoms.shrink_to_fit();
        Self { symptoms, exits: exits.into() }
    }

    /// The verdict and description of the worst symptom, unless the pod works.
    pub fn trouble(&self, now: i64, probation: Duration) -> Option<(Verdict, String)> {
        let (verdict, symptom) = self.worst(UseKind::Environment, now, probation)?;
        (verdict != Verdict::Current).then(|| (verdict, symptom.to_string()))
    }

    /// Whether every container is past the pull of its image, so that a value can be the cause of any trouble.
    pub fn has_images(&self) -> bool {
        !self.symptoms.iter().any(Symptom::precedes_pull)
    }

    /// Whether the pull of an image has failed.
    pub fn lacks_image(&self) -> bool {
        self.symptoms.iter().any(Symptom::lacks_image)
    }

    /// Whether a container that has its image has crashed or cannot be created, and has not recovered.
    pub fn has_failed(&self, now: i64) -> bool {
        self.symptoms.iter().any(|it| match it {
            Symptom::Container(_, Trouble::Restarted { until, .. }) => now < *until,
            _ => !it.precedes_pull() && it.verdict(now, Duration::ZERO) == Verdict::Stale,
        })
    }

    /// Whether the pod is not serving now. A pod that is merely new, or was restarted recently, is serving.
    pub fn is_down(&self) -> bool {
        let runs = |it: &Symptom| {
            matches!(it, Symptom::Container(_, Trouble::Restarted { .. } | Trouble::Unprobed { .. }))
        };
        !self.symptoms.iter().all(runs)
    }

    /// Whether the container with this name has a symptom.
    pub fn concerns(&self, container: &str) -> bool {
        self.symptoms.iter().any(|it| matches!(it, Symptom::Container(name, _) if name == container))
    }

    pub fn is_unready(&self) -> bool {
        self.symptoms.iter().any(|it| matches!(it, Symptom::NotReady))
    }

    /// The worst symptom that a use of this `kind` can cause, with its verdict. Of equal ones, it returns the
    /// first.
    pub(crate) fn worst(&self, kind: UseKind, now: i64, probation: Duration) -> Option<(Verdict, &Symptom)> {
        let relevant =
            self.symptoms.iter().filter(|it| kind != UseKind::PullCredential || it.precedes_pull());
        let rated = relevant.map(|symptom| (symptom.verdict(now, probation), symptom));
        rated.rev().max_by_key(|(verdict, _)| *verdict)
    }
}

/// What is wrong with one container, if anything. `unprobed` says that it has no readiness probe. If it `loops`
/// through short runs, even a clean exit is a failure.
fn trouble(status: &ContainerStatus<'_>, unprobed: bool, loops: bool) -> Option<Trouble> {
    let last = status.last_termination.unwrap_or_default();
    let started = match status.state? {
        State::Waiting { reason: NO_RUNTIME } => return None,
        State::Waiting { reason } => {
            return Some(Trouble::Waiting { reason: reason.to_owned(), exit_code: last.exit_code });
        }
        State::Terminated(run) => {
            return run.exit_code.filter(|code| *code != 0 || loops).map(Trouble::Exited);
        }
        State::Running { started } => started?,
    };

    let lasted = last.finished.zip(last.started).map(|(end, start)| end - start);
    // One clean exit is how some programs reload.
    let failed = last.exit_code.filter(|code| *code != 0 || 1 < status.restart_count);
    match (failed, lasted) {
        (Some(exit_code), Some(lasted @ ..LONG_RUN)) => {
            Some(Trouble::Restarted { exit_code, until: started + lasted + RECOVERY })
        }
        _ => unprobed.then_some(Trouble::Unprobed { started }),
    }
}

impl Symptom {
    /// Stale for a failure, unknown while the outcome is open, and current once the container has run for long
    /// enough.
    fn verdict(&self, now: i64, probation: Duration) -> Verdict {
        let Self::Container(_, trouble) = self else { return Verdict::Unknown };
        match trouble {
            Trouble::Waiting { reason, .. } if is_failure(reason) => Verdict::Stale,
            Trouble::Exited(_) => Verdict::Stale,
            Trouble::Waiting { .. } => Verdict::Unknown,
            Trouble::Restarted { until, .. } if now < *until => Verdict::Unknown,
            Trouble::Unprobed { started } if (now - started).max(0).unsigned_abs() < probation.as_secs() => {
                Verdict::Unknown
            }
            Trouble::Restarted { .. } | Trouble::Unprobed { .. } => Verdict::Current,
        }
    }

    fn lacks_image(&self) -> bool {
        matches!(self, Self::Container(_, Trouble::Waiting { reason, .. }) if reason.contains("Image"))
    }

    /// Whether an image may not have been pulled yet.
    fn precedes_pull(&self) -> bool {
        match self {
            Self::NotStarted => true,
            Self::Container(_, Trouble::Waiting { reason, .. }) => {
                reason.contains("Image") || reason == "ContainerCreating"
            }
            Self::NotReady | Self::Container(..) => false,
        }
    }
}

/// Whether a container's waiting `reason` is a failure, such as `CrashLoopBackOff`, `ErrImagePull` or
/// `CreateContainerConfigError`.
fn is_failure(reason: &str) -> bool {
    ["BackOff", "Err", "Invalid"].iter().any(|part| reason.contains(part))
}

impl fmt::Display for Symptom {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, trouble) = match self {
            Self::NotStarted => return formatter.write_str("no container has started"),
            Self::NotReady => return formatter.write_str("the pod's condition Ready is not true"),
            Self::Container(name, trouble) => (name, trouble),
        };
        write!(formatter, "container {name} ")?;
        match trouble {
            Trouble::Waiting { reason, .. } if reason.is_empty() => formatter.write_str("is waiting"),
            Trouble::Waiting { reason, exit_code: None } => write!(formatter, "is in {reason}"),
            Trouble::Waiting { reason, exit_code: Some(code) } => {
                write!(formatter, "is in {reason} after exit code {code}")
            }
            Trouble::Exited(code) => write!(formatter, "ended with exit code {code}"),
            Trouble::Restarted { exit_code, .. } => {
                write!(formatter, "was restarted recently, after exit code {exit_code}")
            }
            Trouble::Unprobed { .. } => {
                formatter.write_str("has no readiness probe and has only just started")
            }
        }
    }
}

/// How long a container without a readiness probe must have run before it counts as working. That gives a program time
/// to crash on a value that it cannot use.
pub const PROBATION: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};

    use super::*;
    use crate::text::time;
    use crate::verdict::Verdict::{Current, Stale, Unknown};

    const NOW: i64 = 10_000;

    fn verdict(policy: &str, ready: &str, containers: &[Json]) -> Verdict {
        let pod = json!({"spec": {"restartPolicy": policy, "containers": [{"name": "probed", "readinessProbe": {}}]},
            "status": {"conditions": [{"type": "Ready", "status": ready}], "containerStatuses": containers}});
        let health = crate::pod::Pod::new(&serde_json::from_value(pod).unwrap(), &[]).health;
        health.worst(UseKind::File, NOW, Duration::from_secs(10)).map_or(Current, |(verdict, _)| verdict)
    }

    fn running(age: i64) -> Json {
        json!({"name": "c", "state": {"running": {"startedAt": time(NOW - age)}}})
    }

    #[test]
    fn a_restarted_container_has_to_outlast_its_failed_run() {
        // The columns are the container's age, the length and exit code of its last run, its restarts and the
        // verdict.
        for (age, lasted, code, restarts, expected) in [
            (89, 30, 1, 1, Unknown),
            (90, 30, 1, 1, Current),
            (20, 599, 137, 1, Unknown),
            (20, 600, 137, 1, Current),
            (20, 30, 0, 1, Current),
            (20, 30, 0, 2, Unknown),
        ] {
            let mut container = running(age);
            container["restartCount"] = restarts.into();
            container["lastState"]["terminated"] =
                json!({"exitCode": code, "startedAt": time(0), "finishedAt": time(lasted)});
            assert_eq!(verdict("Always", "True", &[container]), expected, "{age} {lasted} {code} {restarts}");
        }
    }

    #[test]
    fn a_repeated_clean_exit_is_a_failure_of_a_server() {
        for (policy, lasted, restarts, expected) in [
            ("Always", 599, 1, Stale),
            ("Always", 600, 1, Unknown),
            ("Always", 1, 0, Unknown),
            ("OnFailure", 1, 2, Current),
        ] {
            let run = json!({"exitCode": 0, "startedAt": time(1), "finishedAt": time(1 + lasted)});
            let container = json!({"restartCount": restarts, "state": {"terminated": run}});
            assert_eq!(verdict(policy, "False", &[container]), expected, "{policy} {lasted} {restarts}");
        }
    }

    #[test]
    fn failures_are_problems_and_slow_starts_are_unknown() {
        let ended = |code: i64| json!({"state": {"terminated": {"exitCode": code}}});
        let waiting = |reason: &str| json!({"state": {"waiting": {"reason": reason}}});
        let mut probed = running(0);
        probed["name"] = "probed".into();
        let cases = [
            ("Always", "True", vec![running(9)], Unknown),
            ("Always", "True", vec![running(10)], Current),
            ("Always", "True", vec![probed], Current),
            ("Never", "True", vec![running(0)], Unknown),
            ("Always", "False", vec![running(99)], Unknown),
            ("Always", "False", vec![ended(0)], Unknown),
            ("Never", "False", vec![ended(0), running(99)], Current),
            ("OnFailure", "False", vec![ended(0), ended(1)], Stale),
            ("Always", "False", vec![waiting("PodInitializing"), waiting("ErrImagePull")], Stale),
            ("Always", "", vec![waiting(NO_RUNTIME)], Current),
            ("Always", "", vec![], Unknown),
        ];
        for (policy, ready, containers, expected) in cases {
            assert_eq!(verdict(policy, ready, &containers), expected, "{policy} {ready} {containers:?}");
        }
    }
}
