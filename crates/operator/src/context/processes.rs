//! The running processes that have read a Secret, and when: the containers of pods, and the commands of `coffer run`.
//!
//! A process is taken to read its variables and files once, when it starts. So each holds the values of one moment, and
//! the number of values that are held is bounded by the number of processes.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use coffer_inventory::cluster::Inventory;
use coffer_inventory::consumers::settings::KUBELET_SYNC_PERIOD;
use coffer_inventory::consumers::timing::START_MARGIN;
use coffer_inventory::input::InputKind;
use coffer_inventory::kinds::RUNNING;
use coffer_inventory::pod::uses::{Use, UseKind};
use coffer_inventory::pod::{Pod, Run};
use coffer_runtime::api::ObjectKey;

use super::view::View;

/// The seconds by which a mounted file can lag behind its Secret. A program is given as long to read it.
const FILE_MARGIN: i64 = 2 * KUBELET_SYNC_PERIOD.as_secs().cast_signed();

/// One read of a Secret by a process that still runs.
pub(crate) struct Process {
    /// Its pod or its Lease, as in "pod web".
    pub(crate) pod: String,
    /// The Unix times between which the Secret had the values that it has read.
    pub(crate) read: RangeInclusive<i64>,
    /// Whether it has read a file that the kubelet keeps up to date.
    pub(crate) is_from_file: bool,
}

impl Process {
    /// Whether it may have a value that the Secret had during these Unix `times`.
    pub(crate) fn may_have_read(&self, times: RangeInclusive<i64>) -> bool {
        self.read.start() <= times.end() && times.start() <= self.read.end()
    }
}

/// The pods or the Leases of a namespace cannot be listed, so any value may be held.
pub(crate) struct Unlisted;

/// Lists each namespace once, however many of its Secrets are asked about.
#[derive(Default)]
pub(crate) struct Processes(BTreeMap<String, Inventory>);

impl Processes {
    /// The running processes that have read `secret`, which need not exist any more.
    pub(crate) async fn of(&mut self, view: &View, secret: &ObjectKey) -> Result<Vec<Process>, Unlisted> {
        let namespace = &secret.namespace;
        if !self.0.contains_key(namespace) {
            let inventory =
                Box::pin(Inventory::read(view.api.client(), &*view.clock, namespace, RUNNING)).await;
            self.0.insert(namespace.clone(), inventory);
        }

        let inventory = &self.0[namespace];
        if let Some(cause) = RUNNING.iter().find_map(|it| inventory.failure(it)) {
            tracing::warn!(namespace, cause, "cannot list the processes that may hold a replaced value");
            return Err(Unlisted);
        }
        let running = inventory.users_of(InputKind::Secret, secret).into_iter().filter(|it| !it.finished);
        Ok(running.flat_map(|pod| reads(pod, &secret.name)).collect())
    }
}

/// The reads of the Secret `name` by the containers of `pod`.
fn reads(pod: &Pod, name: &str) -> Vec<Process> {
    let kind = if pod.is_process() { "the command of Lease" } else { "pod" };
    let mut reads = Vec::new();
    for usage in pod.uses_of(InputKind::Secret, name) {
        let margin = if usage.kind == UseKind::Environment { START_MARGIN } else { FILE_MARGIN };
        reads.extend(starts(pod, usage).into_iter().map(|start| Process {
            pod: format!("{kind} {}", pod.name),
            read: earliest_read(pod, start, margin)..=pod.created.max(start) + margin,
            is_from_file: usage.kind == UseKind::File,
        }));
    }
    reads
}

/// The first second whose writes a container can have missed, if it has started at `start`.
///
/// Nothing is read for a pod before it exists. One that was created in the second of a write and has started later is
/// taken to follow that write, as the pods do that a restarter creates in response to it.
fn earliest_read(pod: &Pod, start: i64, margin: i64) -> i64 {
    (start - margin).max(pod.created + 1).min(start.max(pod.created))
}

/// When the processes started that have the values of `usage`. A finished init container may have passed them on.
fn starts(pod: &Pod, usage: &Use) -> Vec<i64> {
    // Until the node reports a start, it can have happened at once.
    let unreported = (!pod.node.is_empty()).then_some(pod.created);
    let start = |container: &str| match pod.run(container) {
        Some(Run::Running(at) | Run::Initialized(at)) => Some(at),
        Some(Run::Stopped) => None,
        None => unreported,
    };
    match usage.kind {
        UseKind::Environment => Vec::from_iter(start(&usage.container)),
        UseKind::File | UseKind::SubPath => {
            usage.mounts.iter().filter_map(|it| start(&it.container)).collect()
        }
        UseKind::VolumeCredential => Vec::from_iter(pod.first_started.or(unreported)),
        // The kubelet reads it again for each pull.
        UseKind::PullCredential => Vec::new(),
    }
}
