//! The advice of a trace: for each workload, whether a restart helps, and which command does it. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coffer_inventory::cluster::Inventory;
use coffer_inventory::consumers::Holder;
use coffer_inventory::consumers::settings::FileReads;
use coffer_inventory::input::Input;
use coffer_inventory::kinds::{self, JOBS, STATEFUL_SETS};
use coffer_inventory::pod::Pod;
use coffer_inventory::references::Referrer;
use coffer_inventory::text;
use coffer_inventory::verdict::{Evidence, State, Verdict};
use coffer_inventory::workload::{ONLY_POD, Obstacle};
use coffer_model::ObjectRef;
use coffer_runtime::api::{LEASES, PODS};

use crate::member::Member;
use crate::options::Options;
use crate::report::{Action, Step};

/// The advice for one workload: whether it needs a restart, and how to do that.
pub struct Decision<'a> {
    pub workload: &'a ObjectRef,
    /// The workload's pods that use the traced object, by name.
    pub pods: BTreeMap<&'a str, &'a Pod>,
    /// The worst verdict of their uses.
    pub verdict: Verdict,
    pub action: Action,
    pub message: String,
    /// Why no rolling restart replaces its stale pods.
    pub obstacle: Option<&'static str>,
    /// The command that replaces its stale pods, if there is one.
    pub fix: Option<String>,
}

impl From<Decision<'_>> for Step {
    fn from(Decision { workload, action, message, fix, .. }: Decision<'_>) -> Self {
        Self { name: workload.to_string(), action, message, fix: fix.unwrap_or_default() }
    }
}

/// Derives the advice for workloads from the verdicts on their pods.
pub struct Planner<'a> {
    pub inventory: &'a Inventory,
    pub options: &'a Options,
    pub referrers: &'a [Referrer<'a>],
}

impl Planner<'_> {
    /// One decision for each workload of `holders`, in the order of the workloads.
    pub fn decide<'p>(&self, holders: &[Holder<'p>]) -> Vec<Decision<'p>> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for holder in holders {
            groups.entry(&holder.pod.workload).or_default().push(holder);
        }
        groups.into_iter().map(|(workload, holders)| self.decision(workload, &holders)).collect()
    }

    /// Derives what `coffer trace` advises for one `workload`: whether it needs a restart, and whether that would work.
    /// `holders` are its pods' uses of the traced Secrets and ConfigMaps, each with the trace's verdict in `consumer`.
    fn decision<'p>(&self, workload: &'p ObjectRef, holders: &[&Holder<'p>]) -> Decision<'p> {
        let decision = |action, message: &str| Decision {
            workload,
            pods: pods(holders),
            verdict: holders.iter().map(|it| it.consumer.verdict).max().unwrap_or_default(),
            action,
            message: message.to_owned(),
            obstacle: None,
            fix: None,
        };

        // A restart would fail if a pod or the template requires something that is missing.
        if let Some(holder) = holders.iter().find(|it| it.consumer.state == State::Missing) {
            return decision(Action::Blocked, &holder.consumer.message);
        }
        let mut templates = self.referrers.iter().filter(|it| it.object == workload);
        if let Some(missing) = templates.find_map(|it| it.missing.as_ref()) {
            return decision(Action::Blocked, &format!("missing {missing}: a restart would fail"));
        }

        // If pods need a restart, say how to get one. The reason is that of a certain verdict, if there is one.
        // `coffer restart NAME` also restarts a program that has started before its file was updated.
        let is_restarted =
            |it: &&Holder<'_>| it.consumer.needs_restart || it.consumer.state == State::FileUpdated;
        let stale: Vec<_> = holders.iter().copied().filter(is_restarted).collect();
        if let Some(worst) =
            stale.iter().map(|it| &it.consumer).max_by_key(|it| (it.needs_restart, it.certain))
        {
            let reason = match worst.needs_restart {
                true => format!("{}: {}", worst.verdict.label(worst.certain), worst.message),
                false => worst.message.clone(),
            };
            let (action, obstacle, fix) = self.remedy(workload, &stale);
            let message = obstacle.map_or(reason.clone(), |obstacle| format!("{reason}; {obstacle}"));
            return Decision { obstacle, fix, ..decision(action, &message) };
        }

        // No pod is known to need a restart. A use that is not current either updates itself, or is undecided.
        let updates_itself = |it: &Holder<'_>| {
            // Without evidence, as on a lost node or one that caches an immutable predecessor, nothing shows an update.
            let may_be_stuck = it.consumer.evidence == Evidence::None && !it.pod.terminating;
            it.is_reread && !may_be_stuck
        };
        let not_current = holders.iter().filter(|it| it.consumer.verdict != Verdict::Current);
        let (action, message) = match not_current.min_by_key(|it| updates_itself(it)) {
            None => (Action::NotNeeded, "current"),
            Some(holder) if updates_itself(holder) => (Action::NotNeeded, "the kubelet updates its files"),
            Some(holder) => (Action::Unknown, holder.consumer.message.as_str()),
        };

        // Mention a crashing pod, if there is one.
        match (action, crash(holders.iter().map(|it| it.pod), self.inventory.now.as_second())) {
            (_, None) => decision(action, message),
            (Action::Unknown, Some(crash)) => decision(action, &crash),
            (_, Some(crash)) => decision(action, &format!("{message}; {crash}")),
        }
    }

    /// Decides how to fix a workload whose pods have these `stale` uses of a Secret or ConfigMap. Returns the action,
    /// what prevents a rolling restart, and the command to run.
    fn remedy(
        &self,
        workload: &ObjectRef,
        stale: &[&Holder<'_>],
    ) -> (Action, Option<&'static str>, Option<String>) {
        let inputs = stale.iter().map(|it| it.input.clone()).collect();
        let namespace = workload.namespace.as_deref().unwrap_or_default();
        let fix = |flags: &[String]| Some(command(self.options, namespace, &inputs, flags));

        let mut remaining = stale.iter().map(|it| it.pod).filter(|pod| !pod.terminating).peekable();
        let Some(controller) =
            self.inventory.controllers.get(workload).filter(|_| remaining.peek().is_some())
        else {
            return match workload.kind.as_str() {
                _ if remaining.peek().is_none() => (Action::InProgress, None, None),
                kind if kinds::CONTROLLERS.iter().any(|it| kinds::owner_kind(it) == kind) => {
                    (Action::Manual, Some("it cannot be read"), fix(&[]))
                }
                kind if kind == JOBS.kind => (Action::InProgress, Some("a Job is left to finish"), None),
                kind if kind == LEASES.kind => (
                    Action::Manual,
                    Some("restart this command of coffer run, or delete the Lease if it has ended"),
                    None,
                ),
                kind if kind == PODS.kind => {
                    (Action::Manual, Some("no controller would replace this pod"), None)
                }
                _ => (Action::Manual, Some("only its own controller can restart this kind safely"), None),
            };
        };

        let is_rolling = controller.restarted_at.is_some()
            && remaining.all(|pod| pod.restarted_at != controller.restarted_at);
        match controller.obstacle {
            _ if controller.would_lose_only_pod() && !is_rolling => (Action::Manual, Some(ONLY_POD), None),
            Some(obstacle) => (Action::Manual, Some(obstacle.text()), fix(&["--evict".to_owned()])),
            None if is_rolling && controller.stalled_at.is_some() => {
                (Action::Failed, Some("its rollout is past its progress deadline"), None)
            }
            None if is_rolling => (Action::InProgress, None, None),
            None => (Action::WouldRestart, None, fix(&[])),
        }
    }
}

/// The `coffer restart` command line to suggest after the Secrets and ConfigMaps `inputs` have changed, with the
/// further `flags`. It names no workload, so that running it again cannot skip a workload that has failed.
pub fn command(options: &Options, namespace: &str, inputs: &BTreeSet<Input>, flags: &[String]) -> String {
    let inputs = Vec::from_iter(inputs.iter().map(Input::to_string));
    let ignores_annotations = options.file_reads == FileReads::OnceDespiteAnnotations;
    let evidence =
        [(options.verify, "--verify"), (ignores_annotations, "--files-read-once"), (true, "--wait")];
    let evidence = evidence.into_iter().filter_map(|(is_set, flag)| is_set.then_some(flag));
    let words = inputs.iter().chain(flags).map(String::as_str).chain(evidence);
    text::command("coffer restart", &options.connection_flags, namespace, &Vec::from_iter(words))
}

/// Describes the first of `pods` that crashes or cannot start.
pub fn crash<'a>(mut pods: impl Iterator<Item = &'a Pod>, now: i64) -> Option<String> {
    pods.find_map(|pod| {
        let (verdict, symptom) = pod.health.trouble(now, Duration::ZERO)?;
        // Between two crashes, a container is only not ready.
        let loops = pod.health.exits.iter().any(|it| it.is_short());
        (verdict == Verdict::Stale || loops).then(|| format!("pod {}: {symptom}", pod.name))
    })
}

/// The warning to append to the message of a StatefulSet's failed restart, if a scale-down would make its controller
/// give the failing value to another pod. Otherwise it is "".
pub(crate) fn hazard(member: &Member<'_>) -> &'static str {
    let controller = member.controller;
    let is_next = |pod: &Pod| pod.restarted_at != controller.restarted_at && !pod.health.is_down();
    let continues =
        controller.resource == STATEFUL_SETS && controller.obstacle.is_none_or(|it| it == Obstacle::Degraded);
    if continues && member.live().any(is_next) {
        "; a scale-down would give the value to its next pod too"
    } else {
        ""
    }
}

fn pods<'a>(holders: &[&Holder<'a>]) -> BTreeMap<&'a str, &'a Pod> {
    holders.iter().map(|holder| (holder.pod.name.as_str(), holder.pod)).collect()
}
