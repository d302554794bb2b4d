//! Decides for each workload whether a restart helps, and which command does it. Pure.

use std::collections::BTreeMap;

use coffer_model::ObjectRef;

use super::{Action, Step};
use crate::cluster::Inventory;
use crate::cluster::kinds::{DAEMON_SETS, DEPLOYMENTS, PODS, STATEFUL_SETS};
use crate::cluster::references::Referrer;
use crate::consumers::Holder;
use crate::consumers::pod::Pod;
use crate::{Options, State, UseKind, Verdict, Workload};

/// The decision on one workload.
pub(crate) struct Decision<'a> {
    pub(crate) workload: &'a ObjectRef,
    /// Its consuming pods, by name.
    pods: BTreeMap<&'a str, &'a Pod>,
    /// The worst verdict of their uses.
    verdict: Verdict,
    pub(crate) action: Action,
    pub(crate) message: String,
    /// The command that replaces its stale pods.
    pub(crate) fix: Option<String>,
}

impl From<Decision<'_>> for Workload {
    fn from(decision: Decision<'_>) -> Self {
        Self {
            name: decision.workload.to_string(),
            pods: decision.pods.into_keys().map(str::to_owned).collect(),
            verdict: decision.verdict,
            fix: decision.fix.unwrap_or_default(),
            restarting: decision.action == Action::InProgress,
        }
    }
}

impl From<Decision<'_>> for Step {
    fn from(Decision { workload, action, message, fix, .. }: Decision<'_>) -> Self {
        Self { name: workload.to_string(), action, message, fix: fix.unwrap_or_default() }
    }
}

pub(crate) struct Planner<'a> {
    pub(crate) inventory: &'a Inventory,
    pub(crate) options: &'a Options,
    pub(crate) referrers: &'a [Referrer<'a>],
}

impl Planner<'_> {
    /// One decision for each workload of `holders`, in the order of the workloads.
    pub(crate) fn decide<'p>(&self, holders: &[Holder<'p>]) -> Vec<Decision<'p>> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for holder in holders {
            groups.entry(&holder.pod.workload).or_default().push(holder);
        }
        groups.into_iter().map(|(workload, holders)| self.decision(workload, &holders)).collect()
    }

    fn decision<'p>(&self, workload: &'p ObjectRef, holders: &[&Holder<'p>]) -> Decision<'p> {
        let decision = |action, message: &str| Decision {
            workload,
            pods: pods(holders),
            verdict: holders.iter().map(|it| it.consumer.verdict).max().unwrap_or_default(),
            action,
            message: message.to_owned(),
            fix: None,
        };
        if let Some(holder) = holders.iter().find(|it| it.consumer.state == State::Missing) {
            return decision(Action::Blocked, &holder.consumer.message);
        }
        let mut templates = self.referrers.iter().filter(|it| it.object == workload);
        if let Some(missing) = templates.find_map(|it| it.missing.as_ref()) {
            return decision(Action::Blocked, &format!("missing {missing}: a restart would fail"));
        }
        let stale: Vec<_> = holders.iter().copied().filter(|it| it.consumer.needs_restart).collect();
        if let Some(worst) = stale.iter().map(|it| &it.consumer).max_by_key(|consumer| consumer.certain) {
            let reason = format!("{}: {}", worst.verdict.label(worst.certain), worst.message);
            let (action, obstacle, fix) = self.remedy(workload, &pods(&stale));
            let message = obstacle.map_or(reason.clone(), |obstacle| format!("{reason}; {obstacle}"));
            return Decision { fix, ..decision(action, &message) };
        }
        let updates_itself = |it: &Holder<'_>| it.kind == UseKind::File && !self.options.files_read_once;
        let open = holders.iter().filter(|it| it.consumer.verdict != Verdict::Current);
        match open.min_by_key(|it| updates_itself(it)) {
            None => decision(Action::NotNeeded, "current"),
            Some(holder) if updates_itself(holder) => {
                decision(Action::NotNeeded, "the kubelet updates its files")
            }
            Some(holder) => decision(Action::Unknown, &holder.consumer.message),
        }
    }

    /// The action for a workload with these stale pods, what prevents a rollout, and the command.
    fn remedy(
        &self,
        workload: &ObjectRef,
        pods: &BTreeMap<&str, &Pod>,
    ) -> (Action, Option<&'static str>, Option<String>) {
        let ObjectRef { kind, namespace, name, .. } = workload;
        let namespace = namespace.as_deref().unwrap_or_default();
        let command = |program, arguments: &[&str]| self.options.command(program, namespace, arguments);
        let names = Vec::from_iter(pods.keys().copied());
        let rollout = command("kubectl rollout restart", &[&format!("{}/{name}", kind.to_lowercase())]);
        let delete = command("kubectl delete pod", &names);
        let mut remaining = pods.values().filter(|pod| !pod.terminating).peekable();
        match self.inventory.controllers.get(workload) {
            _ if remaining.peek().is_none() => (Action::InProgress, None, None),
            Some(controller) if controller.obstacle.is_some() => {
                (Action::Manual, controller.obstacle, Some(delete))
            }
            Some(controller) if remaining.all(|pod| pod.restarted_at != controller.restarted_at) => {
                (Action::InProgress, None, None)
            }
            Some(_) => (Action::WouldRestart, None, Some(rollout)),
            None if [DEPLOYMENTS, STATEFUL_SETS, DAEMON_SETS].iter().any(|it| it.kind == kind) => {
                (Action::Manual, Some("it cannot be read"), Some(rollout))
            }
            None if kind == PODS.kind => {
                let get = command("kubectl get pod", &[names[0], "-o", "yaml"]);
                let replace = command("kubectl replace", &["--force", "-f", "-"]);
                (Action::Manual, Some("it has no controller"), Some(format!("{get} | {replace}")))
            }
            None => (Action::Manual, Some("this kind has no rolling restart"), Some(delete)),
        }
    }
}

fn pods<'a>(holders: &[&Holder<'a>]) -> BTreeMap<&'a str, &'a Pod> {
    holders.iter().map(|holder| (holder.pod.name.as_str(), holder.pod)).collect()
}
