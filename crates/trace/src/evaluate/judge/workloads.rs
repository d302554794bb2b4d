//! The findings about the pods that use the Secret.

use std::collections::BTreeMap;

use coffer_inventory::consumers::{Consumer, Holder};
use coffer_inventory::kinds;
use coffer_inventory::verdict::{Evidence, State, Verdict};
use coffer_restart::Action;
use coffer_runtime::api::PODS;

use super::{Findings, Judge};
use crate::evaluate::cause::{Cause, Replacement, Uses};
use crate::evaluate::facts::{Facts, Trace};
use crate::evaluate::remedy::Remedy;
use crate::evaluate::under_way;
use crate::output::finding::Severity::{Problem, Undetermined, Warning};
use crate::output::standing::{Outlook, Standing};

impl<'a> Judge<'a> {
    pub(super) fn workloads(&self, facts: &'a Facts<'a>, found: &mut Findings<'a>) {
        self.failed_lists(facts, found);
        for group in groups(&facts.holders, |holder| &holder.consumer) {
            self.values(&group, facts, found);
        }
        health(facts, found);
        vacancies(facts, found);
    }

    fn failed_lists(&self, facts: &Facts<'_>, found: &mut Findings<'a>) {
        if let Some(error) = self.inventory.failure(&PODS) {
            found.add(Undetermined, Cause::PodsNotListed { error });
        }

        let mut others = self.inventory.searched.clone();
        others.retain(|search| search.resource != PODS.plural);
        for gap in facts.acknowledged.failures(&others, self.options.mode().waits()) {
            found.add_gap(gap);
        }
    }

    /// Reports whether a `group` of pods has the current value. They belong to one workload, use the Secret in the same
    /// way and have the same verdict.
    fn values(&self, group: &[&'a Holder<'a>], facts: &'a Facts<'a>, found: &mut Findings<'a>) {
        let first = group[0];
        let uses = Uses { first, pods: group.len() };
        let consumer = &first.consumer;
        let standing = under_way::standing_of_use(first, facts.restart_of(&first.pod.workload));

        let finding = match consumer.state {
            // The pod's health is worse than its value, and gets a finding of its own.
            State::Current | State::FileUpdated | State::Unknown if consumer.is_unhealthy() => return,
            State::Current => {
                if !consumer.certain && facts.secret.is_some() {
                    found.skipped("the content of mounted files");
                }
                return;
            }
            State::FileUpdated => {
                let workload = &first.pod.workload;
                let command = facts.decision_on(workload).and_then(|it| it.fix.as_deref());
                let command = command.filter(|_| facts.restart_of(workload).is_none());
                found.add(Warning, Cause::FileUpdated(uses)).remedy =
                    command.map(|command| Remedy::Restart { command });
                return;
            }
            State::Unknown => {
                found.skipped("the values that some pods hold");
                let finding = found.add(Undetermined, Cause::Use(uses));
                finding.standing = standing;
                finding
            }
            State::Silent | State::Missing => found.add(Problem, Cause::Use(uses)),
            State::Stale => {
                let (replacement, remedy) = self.replacement(group, facts);
                let finding = found.add(Problem, Cause::StaleUse(uses, replacement));
                if matches!(replacement, Replacement::CachedOnNode(_) | Replacement::StatefulSetWaits) {
                    // A restart does not help in these cases.
                    return;
                }
                finding.remedy = remedy;
                finding.standing = standing;
                finding
            }
        };
        // Coffer restarts no command of `coffer run`, so a rotation has to say that it waits for one.
        let may_be_restarted = consumer.state == State::Stale && !first.pod.is_process();
        if may_be_restarted || consumer.evidence == Evidence::SyncPeriod {
            finding.outlook = Outlook::Passing;
        }
    }

    /// What will replace the old value in a `group` of stale pods.
    fn replacement(
        &self,
        group: &[&'a Holder<'a>],
        facts: &'a Facts<'a>,
    ) -> (Replacement<'a>, Option<Remedy<'a>>) {
        let Holder { pod, consumer, .. } = group[0];
        if let Some(cached) = group.iter().find(|it| it.may_be_cached) {
            return (Replacement::CachedOnNode(&cached.pod.node), None);
        }
        if !consumer.needs_restart {
            let was_read = consumer.evidence == Evidence::Exec;
            return (if was_read { Replacement::KubeletSync } else { Replacement::Unknown }, None);
        }
        let Some(decision) = facts.decision_on(&pod.workload) else { return (Replacement::Unknown, None) };

        // The rollout of a StatefulSet waits for a pod that is down instead of replacing it.
        let now = self.inventory.now.as_second();
        let has_pod_down = group.iter().any(|it| it.pod.health.is_down() || it.pod.health.has_failed(now));
        let is_stalled = pod.workload.kind == kinds::STATEFUL_SETS.kind && has_pod_down;

        let restart = facts.restart_of(&pod.workload);
        match (decision.action, decision.obstacle, &decision.fix) {
            _ if restart == Some(Standing::Stale) => (Replacement::RestartOnHold, None),
            (Action::InProgress, None, _) if is_stalled => (Replacement::StatefulSetWaits, None),
            (_, _, Some(_)) if restart.is_some() => (Replacement::RestartUnderWay, None),
            (_, _, Some(command)) => (Replacement::RestartNeeded, Some(Remedy::Restart { command })),
            (_, Some(why), None) => (Replacement::Obstacle(why), None),
            (Action::InProgress, None, None) => (Replacement::Rollout, None),
            (_, None, None) => (Replacement::Unknown, None),
        }
    }
}

/// Reports unhealthy pods, with one finding for each workload and verdict, however many uses the pods have.
fn health<'a>(facts: &'a Facts<'a>, found: &mut Findings<'a>) {
    let mut groups = BTreeMap::<_, BTreeMap<_, _>>::new();
    for holder in facts.holders.iter().filter(|it| it.consumer.is_unhealthy()) {
        groups
            .entry((&holder.pod.workload, holder.consumer.verdict))
            .or_default()
            .insert(&holder.pod.name, holder);
    }

    for ((workload, verdict), pods) in groups {
        let Some(&first) = pods.values().next() else { continue };
        let severity = if verdict == Verdict::Stale { Problem } else { Undetermined };

        let finding = found.add(severity, Cause::Unhealthy { first, pods: pods.len() });
        finding.remedy = Some(Remedy::DescribePod(&first.consumer.pod));
        if severity == Undetermined && facts.restart_of(workload) == Some(Standing::InProgress) {
            finding.standing = Standing::InProgress;
        }
    }
}

fn vacancies<'a>(facts: &'a Facts<'a>, found: &mut Findings<'a>) {
    for vacancy in &facts.vacancies {
        let finding = found.add(Undetermined, Cause::Vacancy(vacancy));
        finding.remedy = Some(Remedy::Describe(vacancy.workload));
        if facts.restart_of(vacancy.workload) == Some(Standing::InProgress) {
            finding.standing = Standing::InProgress;
        }
    }
}

/// Groups the `items` whose pods belong to one workload, and have the same use and result. No group is empty.
fn groups<'a, T>(items: &'a [T], consumer: impl Fn(&'a T) -> &'a Consumer) -> Vec<Vec<&'a T>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for item in items {
        let consumer = consumer(item);
        let result = (consumer.state as u8, consumer.verdict, consumer.certain);
        groups
            .entry((&consumer.workload, consumer.kind.name(), &consumer.place, result))
            .or_default()
            .push(item);
    }
    groups.into_values().collect()
}

impl Trace {
    /// The consumers, grouped where pods of one workload have the same use and result. No group is empty.
    pub fn consumer_groups(&self) -> Vec<Vec<&Consumer>> {
        groups(&self.consumers, |consumer| consumer)
    }
}
