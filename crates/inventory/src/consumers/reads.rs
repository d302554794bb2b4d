//! When each running process has read a Secret or ConfigMap, and which keys. Pure. Times are Unix seconds.
//!
//! Traces, restarts and revocations all rest on this rule. A process has the values of one moment, and the API shows
//! only a range for that moment:
//!
//! | The process has | Not earlier than | Not later than |
//! |---|---|---|
//! | a variable | 5 s before its container's start | 5 s after that start |
//! | a `subPath` file | two sync periods of the kubelet before that start | 5 s after that start |
//! | a mounted file that it reads once | likewise | two sync periods after that start |
//! | a mounted file that it reads again | two sync periods ago | now |
//! | a volume driver's credential | the pod's creation | 5 s after the pod first ran |
//!
//! No range begins before the pod's creation. That time is the API server's, like the time of a write, whereas a
//! container's start is its node's. So a pod that was created after a write has it, whatever its node's clock says.
//!
//! A pod that was created in the second of a write may be older than the write. It has the write if a restarter such as
//! Reloader has marked it, because that creates pods in response to writes. A variable also has it if its container
//! started at least 2 s later.
//!
//! A finished init container counts as running, because it may have passed its values on. So does a container on a
//! node that has not reported it yet. Nothing is held by a finished pod, a container that is not running, an image pull
//! credential, or a workload that names the Secret in `coffer.dev/ignored-secrets`.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::input::InputKind;
use crate::pod::uses::{Use, UseKind};
use crate::pod::{Pod, Run};

/// Seconds by which the kubelet's read of a variable may differ from the container's start, including clock skew.
pub const START_MARGIN: i64 = 5;
/// The smallest difference of two whole-second times that proves a second between them.
pub(super) const ROUNDING: i64 = 2;

/// What the pods themselves do not show.
#[derive(Clone, Copy)]
pub struct Assumptions {
    /// The kubelets' `syncFrequency`.
    pub kubelet_sync_period: Duration,
    /// Whether the Secret or its ExternalSecrets declare that every program reads its mounted files again. A pod's own
    /// [`Pod::rereads_files`] counts in any case.
    pub rereads_files: bool,
    /// The API server's time.
    pub now: i64,
}

/// The seconds by which the files of a volume can lag behind their object. The kubelet adds up to half a period of
/// jitter, and then has to do the work.
pub fn volume_lag(kubelet_sync_period: Duration) -> i64 {
    // The limit keeps sums of times from overflowing.
    i64::from(u32::try_from(kubelet_sync_period.as_secs()).unwrap_or(u32::MAX)) * 2
}

/// One read of a Secret or ConfigMap by a process.
#[derive(Clone, Copy)]
pub struct Read<'a> {
    /// The pod, or the command of `coffer run`.
    pub pod: &'a Pod,
    pub usage: &'a Use,
    /// The container's start, or the present for a file that is read again. It is never before the pod's creation.
    pub at: i64,
    /// How far the values may lag behind their object, if they come from a volume.
    pub(super) volume_lag: Option<i64>,
    /// How long after `at` the process may still have taken a newer value.
    slack: i64,
}

/// The reads of the Secret or ConfigMap `name` by the processes of `pod` that still run.
pub fn of<'a>(pod: &'a Pod, kind: InputKind, name: &str, assumed: Assumptions) -> Vec<Read<'a>> {
    let Assumptions { kubelet_sync_period, rereads_files, now } = assumed;
    let of_use = |usage: &'a Use| {
        let mut reads = at_starts(pod, usage, kubelet_sync_period);
        let is_updated = usage.kind == UseKind::File && !has_initialized(pod, &usage.container);
        if is_updated && (rereads_files || pod.rereads_files) {
            reads.truncate(1);
            reads.fill(Read::at_present(pod, usage, now, kubelet_sync_period));
        }
        reads
    };
    pod.uses_of(kind, name).into_iter().flat_map(of_use).collect()
}

/// What the processes of one use have read when they started. A volume has one for each container that mounts it.
pub(super) fn at_starts<'a>(pod: &'a Pod, usage: &'a Use, kubelet_sync_period: Duration) -> Vec<Read<'a>> {
    if pod.finished || pod.ignores(usage) {
        return Vec::new();
    }

    // Until the node reports a start, it can have happened at once.
    let unreported = (!pod.node.is_empty()).then_some(pod.created);
    let at = |start| Read::at_start(pod, usage, start, kubelet_sync_period);
    let read = |container: &str| match pod.run(container) {
        Some(Run::Running(start) | Run::Initialized(start)) => Some(at(start)),
        Some(Run::Stopped) => None,
        // A node that reports the pod's other containers would report this one's start too.
        None => unreported.filter(|_| pod.containers.is_empty()).map(at),
    };
    match usage.kind {
        UseKind::Environment | UseKind::SubPath => Vec::from_iter(read(&usage.container)),
        UseKind::File => {
            // The finished init containers that mount a volume have a use of their own.
            let is_own = |it: &&str| has_initialized(pod, it) == has_initialized(pod, &usage.container);
            usage.mounts.iter().map(|it| &*it.container).filter(is_own).filter_map(read).collect()
        }
        UseKind::VolumeCredential => {
            Vec::from_iter(pod.first_started.or(unreported).map(|mounted| at(mounted).without_updates()))
        }
        // The kubelet reads it again for each pull.
        UseKind::PullCredential => Vec::new(),
    }
}

fn has_initialized(pod: &Pod, container: &str) -> bool {
    matches!(pod.run(container), Some(Run::Initialized(_)))
}

impl<'a> Read<'a> {
    /// The read by a container that has started at `start`, and keeps what it got.
    pub fn at_start(pod: &'a Pod, usage: &'a Use, start: i64, kubelet_sync_period: Duration) -> Self {
        let lag = volume_lag(kubelet_sync_period);
        Self {
            pod,
            usage,
            at: start.max(pod.created),
            volume_lag: (usage.kind != UseKind::Environment).then_some(lag),
            // A program can take a while to open a file, which the kubelet may have updated by then.
            slack: if usage.kind == UseKind::File { lag.max(START_MARGIN) } else { START_MARGIN },
        }
    }

    /// A read at `now` of files that the kubelet keeps up to date.
    pub(super) fn at_present(pod: &'a Pod, usage: &'a Use, now: i64, kubelet_sync_period: Duration) -> Self {
        let volume_lag = Some(volume_lag(kubelet_sync_period));
        Self { pod, usage, at: now.max(pod.created), volume_lag, slack: 0 }
    }

    /// The same read if nothing has updated the volume since the pod's creation.
    pub(super) fn without_updates(self) -> Self {
        Self { volume_lag: Some(i64::MAX), ..self }
    }

    /// The seconds in which the read can have taken place. The process has every write from before them, and none from
    /// after them.
    pub fn times(&self) -> RangeInclusive<i64> {
        let Self { pod, at, volume_lag, slack, .. } = *self;
        let follows_its_second = pod.has_restarter || volume_lag.is_none() && pod.created + ROUNDING <= at;
        let by_creation = pod.created + i64::from(follows_its_second);
        let by_start = at.saturating_sub(volume_lag.unwrap_or(START_MARGIN)) + 1;
        let first = by_creation.max(by_start);
        first..=first.max(at + slack)
    }

    /// Whether the process is certain to have a write of the second `time`, or a later one.
    pub fn follows(&self, time: i64) -> bool {
        time < *self.times().start()
    }

    /// Whether the process may have a value that the object had during these `times`, which run from the second of its
    /// write to that of its replacement.
    pub fn may_have_read(&self, times: RangeInclusive<i64>) -> bool {
        !self.follows(*times.end()) && times.start() <= self.times().end()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};

    use super::*;
    use crate::consumers::tests::pod;
    use crate::text::time;

    const ASSUMED: Assumptions =
        Assumptions { kubelet_sync_period: Duration::from_secs(60), rereads_files: false, now: 1000 };

    fn parse(pod: Json) -> Pod {
        Pod::new(&serde_json::from_value(pod).unwrap(), &[InputKind::Secret])
    }

    fn times(pod: Json, assumed: Assumptions) -> Vec<RangeInclusive<i64>> {
        of(&parse(pod), InputKind::Secret, "s", assumed).iter().map(Read::times).collect()
    }

    #[test]
    fn a_read_lies_around_the_start_and_never_before_the_creation() {
        // The columns are the kind of use, the pod's creation, the container's start and the times of the read.
        for (kind, created, started, expected) in [
            ("env", 100, 400, 396..=405),
            ("env", 100, 100, 100..=105),
            ("env", 100, 101, 100..=106),
            ("env", 100, 102, 101..=107),
            // The node's clock is behind.
            ("env", 100, 40, 100..=105),
            ("subPath", 100, 400, 281..=405),
            ("subPath", 100, 110, 100..=115),
            ("file", 100, 400, 281..=520),
            ("file", 100, 110, 100..=230),
        ] {
            assert_eq!(times(pod(kind, created, started), ASSUMED), [expected], "{kind} {created} {started}");
        }
    }

    #[test]
    fn files_lag_by_twice_the_configured_period() {
        let assumed = Assumptions { kubelet_sync_period: Duration::from_secs(100), ..ASSUMED };
        assert_eq!(times(pod("file", 100, 400), assumed), [201..=600]);
        assert_eq!(times(pod("env", 100, 400), assumed), [396..=405]);
    }

    #[test]
    fn a_restarters_pod_has_the_write_of_its_own_second() {
        let [mut by_variable, mut by_annotation] = [(); 2].map(|()| pod("file", 100, 101));
        by_variable["spec"]["containers"][0]["env"] = json!([{"name": "STAKATER_S_SECRET", "value": "0a"}]);
        by_annotation["metadata"]["annotations"] = json!({"reloader.stakater.com/last-reloaded-from": "{}"});
        assert_eq!(times(by_variable, ASSUMED), [101..=221]);
        assert_eq!(times(by_annotation, ASSUMED), [101..=221]);
    }

    #[test]
    fn a_program_that_reads_again_has_what_the_kubelet_has_delivered() {
        let rereading = Assumptions { rereads_files: true, ..ASSUMED };
        assert_eq!(times(pod("file", 100, 400), rereading), [881..=1000]);
        assert_eq!(times(pod("subPath", 100, 400), rereading), [281..=405]);

        let mut annotated = pod("file", 100, 400);
        annotated["metadata"]["annotations"] = json!({"coffer.dev/files-reread": "true"});
        assert_eq!(times(annotated, ASSUMED), [881..=1000]);
    }

    #[test]
    fn each_container_that_mounts_a_volume_reads_it() {
        let mut pod = pod("file", 100, 700);
        let mounts = json!([{"name": "v", "mountPath": "/v"}]);
        pod["spec"]["initContainers"] =
            json!([{"name": "copy", "volumeMounts": mounts}, {"name": "proxy", "volumeMounts": mounts}]);
        pod["status"]["initContainerStatuses"] = json!([
            {"name": "copy", "state": {"terminated": {"exitCode": 0, "startedAt": time(101)}}},
            {"name": "proxy", "state": {"running": {"startedAt": time(400)}}}]);
        assert_eq!(times(pod.clone(), ASSUMED), [281..=520, 581..=820, 100..=221]);

        // What the init container has passed on is never read again.
        let rereading = Assumptions { rereads_files: true, ..ASSUMED };
        assert_eq!(times(pod, rereading), [881..=1000, 100..=221]);
    }

    #[test]
    fn only_a_process_that_may_run_has_a_read() {
        let [mut finished, mut waiting, mut unreported, mut unscheduled] =
            [(); 4].map(|()| pod("env", 100, 400));
        finished["status"]["phase"] = "Succeeded".into();
        waiting["status"]["containerStatuses"][0]["state"] = json!({"waiting": {}});
        unreported["status"].take();
        unscheduled["status"].take();
        unscheduled["spec"]["nodeName"].take();
        let found = [finished, waiting, unreported, unscheduled].map(|it| times(it, ASSUMED).len());
        assert_eq!(found, [0, 0, 1, 0]);
    }
}
