//! A workload with its pods, and the values that they have. Pure. Times are Unix seconds.

use std::collections::BTreeSet;
use std::time::Duration;

use coffer_inventory::consumers::Holder;
use coffer_inventory::input::Input;
use coffer_inventory::pod::Pod;
use coffer_inventory::pod::uses::{Use, UseKind};
use coffer_inventory::verdict::State;
use coffer_inventory::workload::Controller;

use crate::reads::{self, Read};
use crate::record::{Attempt, Record, Values};
use crate::symptoms;

/// A workload with its pods, the values that they have, and the reasons to restart it.
pub(crate) struct Member<'a> {
    /// `KIND/NAME`.
    pub(crate) name: String,
    pub(crate) controller: &'a Controller,
    /// The workload's pods that have not finished, including those that are terminating.
    pub(crate) pods: Vec<&'a Pod>,
    /// The version of each key in each container of its pods that are not terminating.
    pub(crate) reads: Vec<Read<'a>>,
    pub(crate) now: i64,
    /// The Secrets and ConfigMaps whose changes make this command or controller restart the workload.
    pub(crate) triggers: BTreeSet<Input>,
    /// The Secrets and ConfigMaps of which a pod has an old value, so that it needs a restart.
    pub(crate) stale: BTreeSet<Input>,
    /// The names of the pods that need a restart.
    pub(crate) stale_pods: BTreeSet<&'a str>,
    /// Why one of those pods needs a restart, for messages.
    pub(crate) reason: String,
    /// The Secrets and ConfigMaps that were created again, so that its pods may have earlier values from a node's
    /// cache. Those that a command has verified are left out.
    pub(crate) unverified: BTreeSet<Input>,
}

impl<'a> Member<'a> {
    pub(crate) fn new(
        controller: &'a Controller,
        pods: Vec<&'a Pod>,
        record: &'a Record,
        now: i64,
        kubelet_sync_period: Duration,
    ) -> Self {
        let named = Vec::from_iter(record.inputs.keys().filter(|it| controller.policy.names(it)));
        let live = pods.iter().filter(|pod| !pod.terminating);
        Self {
            name: controller.object.to_string(),
            reads: live.flat_map(|pod| reads::of(pod, &named, record, now, kubelet_sync_period)).collect(),
            controller,
            pods,
            now,
            triggers: BTreeSet::new(),
            stale: BTreeSet::new(),
            stale_pods: BTreeSet::new(),
            reason: String::new(),
            unverified: controller.unverified.clone(),
        }
    }

    /// Makes changes of the Secret or ConfigMap `input` a reason to restart the workload. A pod is noted as stale if
    /// `is_stale` accepts one of its keys that only a restart would update.
    pub(crate) fn select(&mut self, input: &Input, is_stale: impl Fn(&Read<'_>) -> bool) {
        self.triggers.insert(input.clone());
        for read in self.reads.iter().filter(|it| it.input == input && it.is_kept && is_stale(it)) {
            self.stale_pods.insert(&read.pod.name);
            if self.stale.insert(input.clone()) {
                self.reason = read.describe();
            }
        }
    }

    /// Notes the pod of `holder` if a trace finds that it keeps an older value, or one that has been removed.
    pub(crate) fn add(&mut self, Holder { pod, kind, input, consumer, .. }: &Holder<'a>) {
        let has_lost = consumer.state == State::Missing && *kind != UseKind::PullCredential;
        if pod.terminating || !(consumer.needs_restart || has_lost) {
            return;
        }
        if self.reason.is_empty() || consumer.certain {
            self.reason = format!("{}: {}", consumer.verdict.label(consumer.certain), consumer.message);
        }
        self.stale.insert(input.clone());
        self.stale_pods.insert(&pod.name);
    }

    /// The uses of Secrets and ConfigMaps in the workload's template and in its pods, with repetitions.
    pub(crate) fn uses(&self) -> impl Iterator<Item = &'a Use> {
        self.controller.uses.iter().flatten().chain(self.pods.iter().flat_map(|pod| &pod.uses))
    }

    pub(crate) fn has_use_of(&self, input: &Input) -> bool {
        self.uses().any(|it| it.is_of(input.kind, &input.name))
    }

    /// The pods that are not terminating.
    pub(crate) fn live(&self) -> impl Iterator<Item = &'a Pod> {
        self.pods.iter().copied().filter(|pod| !pod.terminating)
    }

    /// The keys, one for each container, of which that container lacks or may lack the present value.
    pub(crate) fn lacking(&self) -> impl Iterator<Item = &Read<'a>> {
        self.reads.iter().filter(|it| it.may_lack())
    }

    /// What a restart would or may give one of its pods for the first time.
    pub(crate) fn lacked(&self) -> Values {
        self.reads.iter().flat_map(Read::lacked).collect()
    }

    /// The names of the pods that a restart for `inputs` has to replace, whoever has begun it.
    pub(crate) fn outdated(&self, inputs: &BTreeSet<Input>) -> BTreeSet<&'a str> {
        let lacking = self.lacking().filter(|it| inputs.contains(it.input)).map(|it| it.pod.name.as_str());
        lacking.chain(self.stale_pods.iter().copied()).collect()
    }

    /// The key versions in the pods that have stayed ready for the `probation`, and so show that their values work.
    pub(crate) fn working(&self, probation: Duration) -> impl Iterator<Item = &Read<'a>> {
        self.reads.iter().filter(move |it| symptoms::unproven(it.pod, probation, self.now).is_none())
    }

    /// The pods that are trying the values of `attempt`.
    pub(crate) fn trying(&self, attempt: &Attempt) -> Vec<&'a Pod> {
        let reads = self.reads.iter().filter(|read| attempt.values.iter().any(|it| read.may_have(it)));
        let names = BTreeSet::from_iter(reads.map(|it| it.pod.name.as_str()));
        let is_new = |pod: &Pod| attempt.restart.is_some() && attempt.started <= pod.created;
        self.live()
            .filter(|pod| pod.silence.is_none() && (is_new(pod) || names.contains(pod.name.as_str())))
            .collect()
    }

    /// A pod that is trying the values of `attempt`, and whose trouble they can have caused, with a description.
    pub(crate) fn trouble(&self, attempt: &Attempt) -> Option<(&'a Pod, String)> {
        let pulls = |it: &Use| it.kind == UseKind::PullCredential && attempt.concerns(&it.input());
        let troubled = self.trying(attempt).into_iter().filter_map(|pod| {
            let pull = || symptoms::failed_pull(pod, self.now).filter(|_| pod.uses.iter().any(pulls));
            Some((pod, symptoms::trouble(pod, self.now).or_else(pull)?))
        });
        troubled.max_by_key(|(pod, _)| (pod.health.is_down(), pod.health.has_failed(self.now)))
    }

    /// Whether a restart stops all its pods, and one of them serves or may be about to.
    pub(crate) fn risks_downtime(&self) -> bool {
        let is_out = |pod: &Pod| {
            let is_late = pod.readiness_changed.unwrap_or(pod.created) + symptoms::START_UP <= self.now;
            pod.health.is_down() && (is_late || pod.health.has_failed(self.now))
        };
        self.controller.has_downtime && !self.live().all(is_out)
    }
}
