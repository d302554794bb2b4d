//! What the pods of a Secret add to its row. Pure.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use coffer_inventory::cluster::Inventory;
use coffer_inventory::consumers::{Consumer, Evaluator, Holder};
use coffer_inventory::pod::Pod;
use coffer_inventory::pod::uses::{Use, UseKind};
use coffer_inventory::verdict::{State, Verdict};
use coffer_types::terminal::count;

use super::{ListedSecret, Records};
use crate::evaluate::problem::ProblemKind;
use crate::evaluate::under_way;
use crate::output::finding::{Finding, FindingKind, Severity};
use crate::output::standing::Standing;
use crate::search::options::Options;

/// Whether the pod would miss the Secret. The kubelet ignores a missing pull credential until a registry wants one.
pub(super) fn needs(pod: &Pod, usage: &Use) -> bool {
    usage.kind != UseKind::PullCredential || pod.health.lacks_image()
}

/// Evaluates each use. The result of a read in its container, if there was one, replaces the inferred result.
fn holders<'a>(evaluator: &Evaluator<'a, '_>, records: &Records) -> impl Iterator<Item = Holder<'a>> {
    evaluator.uses.iter().enumerate().map(|(index, (pod, usage))| {
        let mut holder = evaluator.infer(pod, usage);
        if let Some(verified) = records.verified.get(&index) {
            holder.consumer = verified.clone();
        } else if holder.consumer.state == State::Missing && !needs(pod, usage) {
            holder.consumer =
                Consumer { state: State::Current, verdict: Verdict::Current, ..holder.consumer };
        }
        holder
    })
}

impl ListedSecret {
    /// Counts the Secret's pods by their worst use of it, and notes those that are not current. `behind` names the pods
    /// from an earlier template of their workload. They count as unknown unless they have a worse verdict.
    pub(super) fn check_pods(
        &mut self,
        evaluator: &Evaluator<'_, '_>,
        mut behind: BTreeSet<&str>,
        records: &Records,
        inventory: &Inventory,
        options: &Options,
    ) {
        // `groups` collects the pods that are not current, for the findings at the end. It has their number and whether
        // all are certain, by standing (how urgently a person is needed), verdict and the label of their health.
        let mut groups = BTreeMap::new();
        // `all` has the verdict on each use of the Secret, in the order of `evaluator.uses`. Take them pod by pod.
        let mut all = holders(evaluator, records);
        for uses in evaluator.uses.chunk_by(|one, other| one.0.name == other.0.name) {
            let holders = Vec::from_iter(all.by_ref().take(uses.len()));
            let is_failing = holders.iter().any(|it| it.is_failing(inventory, options.probation));
            let pod = uses[0].0;
            let workload = &pod.workload;

            // Find the pod's `worst` use. A verdict is lowered if the pod is unhealthy, or if its workload is marked as
            // possibly served from a node's cache. The standing also depends on whether a `restart` is under way or
            // queued.
            let restart = under_way::restart_of(&records.under_way, workload)
                .max(records.queued.get(workload).copied());
            let holders = holders
                .into_iter()
                .map(|it| it.with_mark(inventory).with_health(inventory, options.probation));
            let rated = holders.map(|it| (under_way::standing_of_use(&it, restart), it.consumer));
            let Some((standing, worst)) = rated.max_by_key(|(standing, it)| {
                (
                    it.verdict,
                    *standing,
                    it.verdict == Verdict::Current && it.state == State::FileUpdated,
                    it.certain,
                )
            }) else {
                continue;
            };

            // A pod that is current but `behind` stays in that set, and is counted as unknown after the loop.
            if worst.verdict == Verdict::Current && behind.contains(worst.pod.as_str()) {
                continue;
            }
            behind.remove(worst.pod.as_str());

            // Count the pod under its verdict, and under at most one more specific state.
            self.pods += 1;
            self.stale_pods += usize::from(worst.verdict == Verdict::Stale);
            self.unknown_pods += usize::from(worst.verdict == Verdict::Unknown);
            match (worst.verdict, standing) {
                _ if is_failing => self.failing_pods += 1,
                (Verdict::Unknown, _) if worst.is_unhealthy() => self.unready_pods += 1,
                (Verdict::Unknown, Standing::InProgress) => self.updating_pods += 1,
                (_, Standing::InProgress) => self.restarting_pods += 1,
                (_, Standing::PossiblyStale) => self.possibly_stale_pods += 1,
                (Verdict::Current, _) if worst.state == State::FileUpdated => {
                    self.file_updated_pods += 1;
                    self.report(ProblemKind::FileUpdated, Some(workload), evaluator.last_change(&worst.keys));
                }
                _ => {}
            }

            let standing = if is_failing { Standing::Stale } else { standing };
            // Report a pod that is not current and add it to its group, unless `check_missing` has already reported
            // that its Secret or key is missing.
            let is_noted = worst.state == State::Missing && self.verdict == Verdict::Stale;
            if worst.verdict != Verdict::Current && !is_noted {
                if is_failing {
                    self.report(ProblemKind::Failing, Some(workload), pod.readiness_changed);
                } else {
                    self.report_pod(pod, &worst, standing, evaluator);
                }
                let health = is_failing.then_some("failing").or(worst.is_unhealthy().then(|| worst.label()));
                let group = groups.entry((Reverse(standing), worst.verdict, health)).or_insert((0, true));
                *group = (group.0 + 1, group.1 && worst.certain);
            }
        }

        self.pods += behind.len();
        self.unknown_pods += behind.len();
        // Each group becomes one finding, such as "2 pods stale", the most urgent first.
        for ((Reverse(standing), verdict, health), (number, certain)) in groups {
            let certain = certain && verdict == Verdict::Stale;
            let label = health.unwrap_or(standing.label());
            let finding =
                Finding::new(verdict.into(), FindingKind::Other, format!("{} {label}", count(number, "pod")));
            self.add_with_certainty(Finding { standing, ..finding }, certain);
        }
        if 0 < self.file_updated_pods {
            let message =
                format!("{} started before a file was updated", count(self.file_updated_pods, "pod"));
            self.add(Finding::new(Severity::Warning, FindingKind::FileUpdated, message));
        }
    }

    fn report_pod(&mut self, pod: &Pod, worst: &Consumer, standing: Standing, evaluator: &Evaluator<'_, '_>) {
        let (kind, since) = match (standing, worst.state) {
            (Standing::Current | Standing::InProgress, _) => return,
            (Standing::Stale, State::Stale) => (ProblemKind::Stale, evaluator.last_change(&worst.keys)),
            (Standing::Stale, State::Missing) => (ProblemKind::Missing, None),
            (Standing::PossiblyStale, _) => (ProblemKind::PossiblyStale, evaluator.last_change(&worst.keys)),
            _ => (ProblemKind::Unverified, None),
        };
        self.report(kind, Some(&pod.workload), since);
    }
}
