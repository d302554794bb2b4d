//! Which containers of a pod should start, and when the pod has ended.
//!
//! | container | starts | starts again |
//! |---|---|---|
//! | init | after the init containers before it, once per sandbox | after a failure, unless the policy is Never |
//! | sidecar | likewise; the next one waits until it has started | always, until the pod ends |
//! | regular | after all init containers | by its restart rules, then by its or the pod's policy |
//!
//! The first restart is immediate. Later ones wait 10 s, doubling up to 5 min; a run of 10 min resets that.

use std::time::Duration;

use coffer_types::time::backoff;
use k8s_openapi::api::core::v1::{Container, PodSpec};

use super::observed::{ContainerRun, Observed};

const FIRST_BACK_OFF: Duration = Duration::from_secs(10);
const LONGEST_BACK_OFF: Duration = Duration::from_secs(300);

/// The phase of a pod whose containers will not run again.
#[derive(Clone, Copy)]
pub(super) enum FinalPhase {
    Succeeded,
    Failed,
}

impl FinalPhase {
    /// The value of `status.phase`.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Succeeded => "Succeeded",
            Self::Failed => "Failed",
        }
    }
}

pub(super) fn init_containers(spec: &PodSpec) -> &[Container] {
    spec.init_containers.as_deref().unwrap_or_default()
}

/// The init containers, then the regular ones.
pub(super) fn all(spec: &PodSpec) -> Vec<&Container> {
    init_containers(spec).iter().chain(&spec.containers).collect()
}

/// Whether an init container is a sidecar, which keeps running alongside the regular containers.
pub(super) fn is_sidecar(container: &Container) -> bool {
    container.restart_policy.as_deref() == Some("Always")
}

/// Whether a container that has exited with `code` is started again.
fn restarts(spec: &PodSpec, container: &Container, code: i32) -> bool {
    let mut rules =
        container.restart_policy_rules.iter().flatten().filter_map(|rule| rule.exit_codes.as_ref());
    let matches_rule = rules.any(|codes| {
        let is_listed = codes.values.iter().flatten().any(|value| *value == code);
        is_listed == (codes.operator == "In")
    });
    if matches_rule {
        return true;
    }

    match container.restart_policy.as_deref().or(spec.restart_policy.as_deref()) {
        Some("Never") => false,
        Some("OnFailure") => code != 0,
        _ => true,
    }
}

/// The exit code of a container that will not run again.
fn final_code(spec: &PodSpec, container: &Container, observed: &Observed) -> Option<i32> {
    let latest = observed.latest(&container.name)?;
    latest.exit_code().filter(|code| !restarts(spec, container, *code))
}

/// The pod's final phase, once it has one.
pub(super) fn final_phase(spec: &PodSpec, observed: &Observed) -> Option<FinalPhase> {
    let code = |container| final_code(spec, container, observed);
    if init_containers(spec).iter().filter_map(code).any(|code| code != 0) {
        return Some(FinalPhase::Failed);
    }
    let codes: Vec<i32> = spec.containers.iter().map(code).collect::<Option<_>>()?;
    Some(if codes.iter().all(|code| *code == 0) { FinalPhase::Succeeded } else { FinalPhase::Failed })
}

/// The index of the init container that the pod waits for.
pub(super) fn initializing(spec: &PodSpec, observed: &Observed) -> Option<usize> {
    if spec.containers.iter().any(|container| observed.current(&container.name).is_some()) {
        return None;
    }
    init_containers(spec).iter().position(|container| {
        let done =
            |run: &ContainerRun| if is_sidecar(container) { run.started } else { run.exit_code() == Some(0) };
        !observed.current(&container.name).is_some_and(done)
    })
}

/// Returns the containers that should run and do not, which are started once their back-off has passed.
pub(super) fn due<'a>(spec: &'a PodSpec, observed: &Observed) -> Vec<&'a Container> {
    let mut due: Vec<&Container> = match initializing(spec, observed) {
        Some(index) => vec![&init_containers(spec)[index]],
        None => {
            let regular =
                spec.containers.iter().filter(|container| final_code(spec, container, observed).is_none());
            init_containers(spec).iter().filter(|container| is_sidecar(container)).chain(regular).collect()
        }
    };
    due.retain(|container| observed.latest(&container.name).is_none_or(|run| run.exit_code().is_some()));
    due
}

/// The delay before a container's next start, after `failures` consecutive failures.
pub(super) fn back_off(failures: u32) -> Duration {
    failures.checked_sub(1).map_or(Duration::ZERO, |steps| backoff(FIRST_BACK_OFF, LONGEST_BACK_OFF, steps))
}

/// Returns the number of earlier crashes that set the back-off after `run` has exited. It is 0 if the run was long, or
/// if the image has changed since.
pub(super) fn crashes(run: &ContainerRun, container: &Container) -> u32 {
    let length = Duration::from_nanos(run.status.finished_at.abs_diff(run.status.started_at));
    let ran_long = 0 < run.status.started_at && 2 * LONGEST_BACK_OFF < length;
    let image_changed = container.image.as_ref() != Some(&run.image);
    if ran_long || image_changed { 0 } else { run.crashes }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cri::messages::{CONTAINER_EXITED, CONTAINER_RUNNING, ContainerStatus, Sandbox};

    /// Returns the pod's final phase, or else the names of the containers to start.
    /// `runs` lists `NAME` for a running container and `NAME=CODE` for one that has exited.
    /// The runs belong to the sandbox with the empty ID, so any other `sandbox` has replaced theirs.
    fn next(policy: &str, runs: &str, sandbox: &str) -> String {
        let spec = json!({
            "restartPolicy": policy,
            "initContainers": [{"name": "init"}, {"name": "side", "restartPolicy": "Always"}],
            "containers": [{"name": "a"}, {"name": "b"}],
        });
        let spec: PodSpec = serde_json::from_value(spec).unwrap();

        let instances = runs.split_whitespace().map(|run| {
            let (name, code) = run.split_once('=').unwrap_or((run, ""));
            let state = if code.is_empty() { CONTAINER_RUNNING } else { CONTAINER_EXITED };
            let status =
                ContainerStatus { state, exit_code: code.parse().unwrap_or(0), ..Default::default() };
            ContainerRun { name: name.into(), status, started: code.is_empty(), ..ContainerRun::default() }
        });
        let sandboxes = vec![Sandbox { id: sandbox.into(), ..Sandbox::default() }];
        let observed = Observed { sandboxes, instances: instances.collect(), ..Observed::default() };

        let names: Vec<&str> =
            due(&spec, &observed).iter().map(|container| container.name.as_str()).collect();
        final_phase(&spec, &observed).map_or(names.join(" "), |phase| phase.name().to_owned())
    }

    #[test]
    fn containers_start_in_order_and_restart_by_policy() {
        for (policy, runs, expected) in [
            ("Always", "", "init"),
            ("Always", "init", ""),
            ("Always", "init=1", "init"),
            ("Never", "init=1", "Failed"),
            ("Always", "init=0", "side"),
            ("Never", "init=0 side", "a b"),
            ("Always", "init=0 side a=0 b", "a"),
            ("Never", "init=0 side=1 a=1 b", "side"),
            ("OnFailure", "init=0 side a=0 b=1", "b"),
            ("OnFailure", "init=0 side a=0 b=0", "Succeeded"),
            ("Never", "init=0 side a=0 b=1", "Failed"),
        ] {
            assert_eq!(next(policy, runs, ""), expected, "{policy}: {runs}");
        }
        assert_eq!(next("Always", "init=0 side=137 a=137 b=137", "new"), "init");
    }

    #[test]
    fn the_back_off_doubles_up_to_five_minutes() {
        assert_eq!([0, 1, 2, 5, 6, 99].map(|count| back_off(count).as_secs()), [0, 10, 20, 160, 300, 300]);
    }
}
