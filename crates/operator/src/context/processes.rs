//! The running processes that have read a Secret, and when: the containers of pods, and the commands of `coffer run`.
//!
//! A process is taken to read its variables and files once, when it starts. So each holds the values of one moment, and
//! the number of values that are held is bounded by the number of processes.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use coffer_inventory::cluster::Inventory;
use coffer_inventory::consumers::reads::{self, Assumptions, Read};
use coffer_inventory::consumers::settings::KUBELET_SYNC_PERIOD;
use coffer_inventory::input::InputKind;
use coffer_inventory::kinds::RUNNING;
use coffer_inventory::pod::uses::UseKind;
use coffer_runtime::api::ObjectKey;

use super::view::View;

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
        let assumed = Assumptions {
            kubelet_sync_period: KUBELET_SYNC_PERIOD,
            rereads_files: false,
            now: inventory.now.as_second(),
        };
        let pods = inventory.users(secret).into_iter();
        let reads = pods.flat_map(|pod| reads::of(pod, InputKind::Secret, &secret.name, assumed));
        let process = |read: Read<'_>| {
            let kind = if read.pod.is_process() { "the command of Lease" } else { "pod" };
            Process {
                pod: format!("{kind} {}", read.pod.name),
                read: read.times(),
                is_from_file: read.usage.kind == UseKind::File,
            }
        };
        Ok(reads.map(process).collect())
    }
}
