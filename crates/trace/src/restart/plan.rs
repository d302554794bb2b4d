//! Decides for each workload whether a restart helps, and which command does it. Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use coffer_runtime::api::ObjectKey;

use super::{Action, Step};
use crate::cluster::Inventory;
use crate::consumers::pod::Pod;
use crate::consumers::uses::Kind;
use crate::{Consumer, Life, Options, Reference, State, Verdict, Workload};

/// Groups the consumers of `life` by workload.
pub(crate) fn workloads(inventory: &Inventory, options: &Options, life: &Life) -> Vec<Workload> {
    let planner = Planner::new(inventory, options, &life.namespace, &life.references);
    let workloads = by_workload(&life.consumers).into_iter().map(|(name, consumers)| {
        let Step { action, fix, .. } = planner.step(name, &consumers);
        Workload {
            name: name.to_owned(),
            pods: pod_names(&consumers).into_iter().map(str::to_owned).collect(),
            verdict: consumers.iter().map(|consumer| consumer.verdict).max().unwrap_or_default(),
            fix,
            restarting: action == Action::InProgress,
        }
    });
    workloads.collect()
}

fn by_workload(consumers: &[Consumer]) -> BTreeMap<&str, Vec<&Consumer>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for consumer in consumers {
        groups.entry(consumer.workload.as_str()).or_default().push(consumer);
    }
    groups
}

fn pod_names<'a>(consumers: &[&'a Consumer]) -> Vec<&'a str> {
    consumers.iter().map(|consumer| consumer.pod.as_str()).collect::<BTreeSet<_>>().into_iter().collect()
}

pub(super) struct Planner<'a> {
    inventory: &'a Inventory,
    options: &'a Options,
    namespace: &'a str,
    references: &'a [Reference],
    pods: HashMap<&'a str, &'a Pod>,
}

impl<'a> Planner<'a> {
    /// `inventory` has the pods of `namespace` only.
    pub(super) fn new(
        inventory: &'a Inventory,
        options: &'a Options,
        namespace: &'a str,
        references: &'a [Reference],
    ) -> Self {
        let pods = inventory.pods.iter().map(|pod| (pod.name.as_str(), pod)).collect();
        Self { inventory, options, namespace, references, pods }
    }

    pub(super) fn steps(&self, consumers: &[Consumer]) -> Vec<Step> {
        by_workload(consumers).into_iter().map(|(name, consumers)| self.step(name, &consumers)).collect()
    }

    fn step(&self, name: &str, consumers: &[&Consumer]) -> Step {
        let step = |action, message: &str| Step {
            name: name.to_owned(),
            action,
            message: message.to_owned(),
            fix: String::new(),
        };
        if let Some(consumer) = consumers.iter().find(|consumer| consumer.state == State::Missing) {
            return step(Action::Blocked, &consumer.message);
        }
        if let Some(reference) = self.references.iter().find(|it| it.object == name && !it.missing.is_empty())
        {
            return step(Action::Blocked, &format!("missing {}: a restart would fail", reference.missing));
        }
        let stale: Vec<&Consumer> =
            consumers.iter().copied().filter(|consumer| consumer.needs_restart).collect();
        if let Some(worst) = stale.iter().max_by_key(|consumer| consumer.certain) {
            let reason = format!("{}: {}", worst.verdict.label(worst.certain), worst.message);
            let (action, obstacle, fix) = self.remedy(name, &pod_names(&stale));
            let message = obstacle.map_or(reason.clone(), |obstacle| format!("{reason}; {obstacle}"));
            return Step { fix, ..step(action, &message) };
        }
        let updates_itself = |it: &Consumer| it.kind == Kind::File.name() && !self.options.files_read_once;
        match consumers.iter().filter(|it| it.verdict != Verdict::Current).min_by_key(|it| updates_itself(it))
        {
            None => step(Action::NotNeeded, "current"),
            Some(consumer) if updates_itself(consumer) => {
                step(Action::NotNeeded, "the kubelet updates its files")
            }
            Some(consumer) => step(Action::Unknown, &consumer.message),
        }
    }

    /// The action for a workload with these stale pods, what prevents a rollout, and the command.
    fn remedy(&self, workload: &str, pods: &[&str]) -> (Action, Option<&'static str>, String) {
        let command = |program, arguments: &[&str]| self.options.command(program, self.namespace, arguments);
        let (kind, name) = workload.split_once('/').unwrap_or_default();
        let rollout = command("kubectl rollout restart", &[&format!("{}/{name}", kind.to_lowercase())]);
        let delete = command("kubectl delete pod", pods);
        let controller = self.inventory.controllers.get(&ObjectKey::new(self.namespace, workload));
        let mut remaining =
            pods.iter().filter_map(|name| self.pods.get(*name)).filter(|pod| !pod.terminating).peekable();
        match (controller, kind) {
            _ if remaining.peek().is_none() => (Action::InProgress, None, String::new()),
            (Some(controller), _) if controller.obstacle.is_some() => {
                (Action::Manual, controller.obstacle, delete)
            }
            (Some(controller), _) if remaining.all(|pod| pod.restarted_at != controller.restarted_at) => {
                (Action::InProgress, None, String::new())
            }
            (Some(_), _) => (Action::WouldRestart, None, rollout),
            (None, "Deployment" | "StatefulSet" | "DaemonSet") => {
                (Action::Manual, Some("it cannot be read"), rollout)
            }
            (None, "Pod") => {
                let get = command("kubectl get pod", &[pods[0], "-o", "yaml"]);
                let replace = command("kubectl replace", &["--force", "-f", "-"]);
                (Action::Manual, Some("it has no controller"), format!("{get} | {replace}"))
            }
            (None, _) => (Action::Manual, Some("this kind has no rolling restart"), delete),
        }
    }
}
