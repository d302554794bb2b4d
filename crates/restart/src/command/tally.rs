//! Turns the decisions of a command's rounds into its progress and its report, and says when it is over. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coffer_inventory::consumers::Holder;
use coffer_inventory::input::Input;
use coffer_inventory::pod::Pod;
use coffer_inventory::target;
use coffer_model::ObjectRef;

use super::{Reports, Request};
use crate::admission::Skipped;
use crate::advice::{self, Planner};
use crate::decision::{Decision, Hindrance, Status, Wait};
use crate::engine::Round;
use crate::member::Member;
use crate::observe::Snapshot;
use crate::options::Options;
use crate::report::{Action, Report, Step};
use crate::symptoms::START_UP;
use crate::unverified;

/// The seconds for which `--wait` still waits for an old pod to go away after its grace period has ended.
const TERMINATION: i64 = 60;

/// What a trace finds in one namespace.
pub(super) struct Findings<'a> {
    pub(super) holders: Vec<Holder<'a>>,
    pub(super) problems: Vec<String>,
}

/// Where a restart command stands in one namespace, as of its latest decisions.
#[derive(Default)]
struct Outcome {
    /// The report's step for each workload, as it stands if the rollout ends now.
    steps: BTreeMap<ObjectRef, Step>,
    /// The decisions on the workloads that the command has selected.
    decisions: Vec<Decision>,
    problems: Vec<String>,
}

/// Collects the decisions of a restart command in all namespaces, for its progress lines and its final report.
pub(super) struct Tally<'a> {
    request: &'a Request,
    options: &'a Options,
    outcomes: BTreeMap<String, Outcome>,
    /// The reason for each restart of this rollout.
    started: BTreeMap<ObjectRef, String>,
    /// The last line of progress about each workload.
    shown: BTreeMap<ObjectRef, String>,
    /// Why the latest try to read the cluster or save a record has failed, if it has.
    error: Option<String>,
    /// Why a record could not be saved.
    refusal: Option<String>,
}

impl<'a> Tally<'a> {
    pub(super) fn new(request: &'a Request, options: &'a Options) -> Self {
        Self {
            request,
            options,
            outcomes: BTreeMap::new(),
            started: BTreeMap::new(),
            shown: BTreeMap::new(),
            error: None,
            refusal: None,
        }
    }

    /// Replaces the report of a namespace with the decisions of its latest `round`, which is one pass over its
    /// workloads. `refusal` says why its restart record could not be saved.
    pub(super) fn add(
        &mut self,
        snapshot: &Snapshot<'_>,
        findings: Findings<'_>,
        round: Round,
        refusal: Option<&str>,
    ) {
        let Findings { holders, problems } = findings;

        // The report has one step for each workload. It starts as the advice that `coffer trace` would give for the
        // pods in `holders`, which the round's decision then overrides.
        let planner =
            Planner { inventory: &snapshot.observed.inventory, options: self.options, referrers: &[] };
        let steps = planner.decide(&holders).into_iter().map(|it| (it.workload.clone(), it.into())).collect();
        let mut outcome = Outcome { steps, decisions: Vec::new(), problems };

        for (member, mut decision) in snapshot.members.iter().zip(round.plan.decisions) {
            // Skip a workload that this command restarts for no Secret or ConfigMap.
            if member.triggers.is_empty() {
                continue;
            }

            // If the command has no restart to do or follow, the workload is idle, unless `--wait` awaits one of its
            // pods.
            if !decision.is_selected || decision.status == Status::Idle {
                let status = self.awaited(member, &holders).unwrap_or(Status::Idle);
                decision = Decision { status, has_failed: false, has_work: false, ..decision };
            }

            // A workload is in `moved` if this round has restarted it, with the checks that had to be skipped.
            let skipped_checks = round.moved.get(&member.name);
            if let Some(skipped_checks) = skipped_checks {
                self.note_start(member, &decision, skipped_checks);
            }

            // Write the workload's step. It mentions a Secret or ConfigMap that was created again, because a node may
            // still serve its earlier values.
            let all_recreated =
                skipped_checks.into_iter().flat_map(|it| &it.recreated).chain(&member.unverified);
            let recreated = all_recreated.into_iter().find(|it| member.triggers.contains(it));
            if let Some((action, message)) = self.action(member, &decision, recreated) {
                let fix =
                    self.fix(&decision, action).filter(|_| !member.stale.is_empty()).unwrap_or_default();
                outcome.steps.insert(
                    decision.workload.clone(),
                    Step { name: member.name.clone(), action, message, fix },
                );
            }
            outcome.decisions.push(decision);
        }

        self.refusal = self.refusal.take().or(refusal.map(str::to_owned));
        self.outcomes.insert(round.plan.namespace, outcome);
    }

    /// Records the reason for a workload's restart and notifies the listener, once for each workload.
    fn note_start(&mut self, member: &Member<'_>, decision: &Decision, skipped: &Skipped) {
        if self.started.contains_key(&decision.workload) {
            return;
        }

        let reason =
            if decision.reason.is_empty() { "its last restart has not succeeded" } else { &decision.reason };
        self.started.insert(decision.workload.clone(), format!("{reason}{skipped}"));

        if !self.request.dry_run
            && let Some(listener) = &self.options.on_restart
        {
            let inputs = Vec::from_iter(member.triggers.iter().map(Input::to_string)).join(" and ");
            listener(&member.controller.reference(), &format!("restarted for a new value of {inputs}"));
        }
    }

    /// The status of a workload that needs no restart, if `--wait` still has to see an old pod end or a new one start.
    /// That delays no other workload.
    fn awaited(&self, member: &Member<'_>, holders: &[Holder<'_>]) -> Option<Status> {
        if !self.request.wait {
            return None;
        }

        let mut own = holders.iter().filter(|it| it.pod.workload == member.controller.object);
        if let Some(Holder { pod, .. }) = own.find(|it| it.pod.terminating && it.consumer.needs_restart) {
            return Some(match pod.deadline.is_some_and(|deadline| member.now < deadline + TERMINATION) {
                true => Status::Rolling(format!("the old pod {} is still terminating", pod.name)),
                false => Status::Stuck(
                    Hindrance::Unknown,
                    format!("the old pod {} has outlasted its grace period, and may still run", pod.name),
                ),
            });
        }

        let is_starting = member.live().all(|pod| member.now < pod.created + START_UP)
            && advice::crash(member.live(), member.now).is_none();
        outage(member).filter(|_| is_starting).map(Status::Rolling)
    }

    /// The action and the message that the report shows for the workload `member`, or `None` to keep what `coffer
    /// trace` would advise. `recreated` is a Secret or ConfigMap that was created again, so that nodes may give new
    /// pods its cached earlier values.
    fn action(
        &self,
        member: &Member<'_>,
        decision: &Decision,
        recreated: Option<&Input>,
    ) -> Option<(Action, String)> {
        let Request { wait, dry_run, .. } = self.request;
        let status = &decision.status;
        // This is set only if this command has begun a restart of the workload, or would in a dry run.
        let restart_reason = self.started.get(&decision.workload).cloned();
        let text = decision.describe();

        // Without `--wait`, a rollout that needs nothing more from Coffer counts as done.
        let is_left_rolling = is_rolling(status) && !(*wait || decision.has_work);
        let is_done =
            (is_left_rolling && !dry_run) || (*status == Status::Idle && member.live().next().is_some());
        if let Some(input) = recreated.filter(|_| is_done) {
            return Some((Action::Unknown, unverified::describe(input)));
        }

        Some(match (status, restart_reason) {
            // If a workload that was not restarted is crashing or down, nothing shows whether it works with the value.
            (Status::Idle, None) if *wait => {
                let crash = advice::crash(users(member).map(|it| it.0), member.now)
                    .filter(|_| self.request.inputs.is_some());
                (Action::Unknown, crash.or_else(|| outage(member))?)
            }
            (Status::Idle, None) => return None,
            (Status::Idle, Some(_)) if member.controller.wanted == 0 => {
                (Action::NotNeeded, "it was scaled to zero during its restart".to_owned())
            }
            (Status::Idle, Some(reason)) => (Action::Restarted, reason),
            (Status::Start(_), Some(reason)) if *dry_run => {
                let downtime =
                    if member.controller.has_downtime { "; it stops all its pods first" } else { "" };
                (Action::WouldRestart, reason + downtime)
            }
            (_, Some(reason)) if is_left_rolling && !matches!(status, Status::Stalled(_)) => {
                (Action::Restarted, reason)
            }
            (Status::Start(_) | Status::Evict { .. } | Status::Rolling(_) | Status::Stalled(_), _) => {
                (Action::InProgress, text)
            }
            (Status::Waiting(Wait::Retry(_)) | Status::Failed(_), _) => (Action::Failed, text),
            (Status::Waiting(_) | Status::Halted { .. }, _) => {
                // If none of the pods that use the value is serving, the message says so first.
                (Action::Blocked, outage(member).into_iter().fold(text, |text, it| format!("{it}; {text}")))
            }
            (Status::Stuck(hindrance, _), _) => match hindrance {
                _ if decision.has_failed => (Action::Failed, text),
                Hindrance::NeedsEviction | Hindrance::Reverted | Hindrance::OnlyPod => (Action::Manual, text),
                Hindrance::Blocked => (Action::Blocked, text),
                Hindrance::Unknown | Hindrance::Unanswered => (Action::Unknown, text),
                Hindrance::Rejected => (Action::Failed, text),
            },
        })
    }

    /// The command to suggest for a workload, if one would help. It repeats the whole request, because a command
    /// for a part of it would not keep the order of restarts.
    fn fix(&self, decision: &Decision, action: Action) -> Option<String> {
        let Request { namespace, inputs, selector, excluded, evict, .. } = self.request;
        let mut flags = Vec::from_iter((action == Action::Manual || *evict).then(|| "--evict".to_owned()));
        flags.extend(selector.iter().map(|it| format!("--selector={it}")));
        flags.extend(excluded.iter().map(|it| format!("--exclude={it}")));
        let helps = matches!(action, Action::Manual | Action::WouldRestart | Action::Restarted)
            && !matches!(decision.status, Status::Stuck(Hindrance::OnlyPod, _));
        helps.then(|| {
            advice::command(self.options, namespace, &inputs.iter().flatten().cloned().collect(), &flags)
        })
    }

    fn decisions(&self) -> impl Iterator<Item = &Decision> {
        self.outcomes.values().flat_map(|it| &it.decisions)
    }

    fn any(&self, test: impl Fn(&Status) -> bool) -> bool {
        self.decisions().any(|it| test(&it.status))
    }

    pub(super) fn is_done(&self, namespace: &str) -> bool {
        self.outcomes.get(namespace).is_some_and(|it| it.decisions.iter().all(|it| it.status == Status::Idle))
    }

    /// Whether nothing moves, because requests fail or a disruption budget denies an eviction.
    pub(super) fn is_hindered(&self) -> bool {
        self.error.is_some()
            || (!self.any(Status::is_moving)
                && self.any(|it| matches!(it, Status::Waiting(Wait::Retry(_) | Wait::Budget))))
    }

    /// Whether the command should keep running, because a restart can still begin or has to be awaited. A workload that
    /// fails with a new value ends the rollout at once.
    pub(super) fn continues(&self) -> bool {
        let is_awaited = self.request.wait || self.any(|it| it.awaited().is_some());
        let goes_on = |it: &Decision| match &it.status {
            Status::Waiting(Wait::Window(_) | Wait::Wave(_) | Wait::Trouble(..)) => false,
            Status::Waiting(_) => true,
            status => is_rolling(status) && (is_awaited || it.has_work),
        };
        self.any(|it| matches!(it, Status::Waiting(Wait::Delay(_))))
            || (self.decisions().all(|it| !it.has_failed) && self.decisions().any(goes_on))
    }

    /// Passes a line to `progress` for a new `error`, and for each workload whose state has changed since the last
    /// call.
    pub(super) fn show(&mut self, error: Option<String>, progress: &mut dyn FnMut(&str)) {
        if let Some(error) = error.as_ref().filter(|_| error != self.error) {
            progress(&format!("retrying: {error}"));
        }
        // A rotation shows only the last line, so the state of each unfinished workload has to follow an error again.
        let repeats = self.options.is_rotation && self.error.is_some() && error.is_none();
        self.error = error;

        let own = BTreeSet::from_iter(self.decisions().map(|it| it.workload.clone()));
        for decision in self.outcomes.values().flat_map(|it| &it.decisions) {
            let object = &decision.workload;
            let line = decision.describe();
            let is_quiet = match &decision.status {
                Status::Idle => !self.shown.contains_key(object),
                Status::Waiting(Wait::Delay(_)) => true,
                status => {
                    matches!(status, Status::Waiting(_))
                        && status.awaited().is_some_and(|it| own.contains(it))
                }
            };
            let is_due =
                self.shown.get(object) != Some(&line) || (repeats && decision.status != Status::Idle);
            if is_due && !is_quiet {
                let namespace = object.namespace.as_ref().filter(|_| self.request.namespace.is_empty());
                let prefix = namespace.map(|it| format!("{it}:")).unwrap_or_default();
                // A rotation shows the last line as what it is waiting for, and "done" would be misleading there.
                if self.options.is_rotation && decision.status == Status::Idle {
                    progress(&format!("{prefix}{object} has restarted; checking whether a restart is left"));
                } else {
                    progress(&format!("{prefix}{object}: {line}"));
                }
                self.shown.insert(object.clone(), line);
            }
        }
    }

    /// Builds the reports. If the rollout was `cut_short`, that has the namespace to report it in, and the reason.
    pub(super) fn finish(
        mut self,
        cut_short: Option<(String, String)>,
        progress: &mut dyn FnMut(&str),
    ) -> Reports {
        // Keep the last round's error for the message, and bring the progress display up to date if there was one.
        let cause = self.error.as_ref().map(|error| format!(": {error}")).unwrap_or_default();
        if !self.shown.is_empty() {
            self.show(None, progress);
        }

        // The culprits are the workloads that have failed with a value, or that keep others from their restart.
        let mut culprits =
            BTreeSet::from_iter(self.decisions().filter(|it| it.has_failed).map(|it| it.workload.clone()));
        // The hindrance describes the first workload that needs a person.
        let hindered = self.decisions().find(|it| it.phase().needs_person());
        let hindrance = hindered.map(|it| format!("{}: {}", it.workload, it.describe()));
        let mut has_failed = !culprits.is_empty();
        for outcome in self.outcomes.values_mut() {
            for decision in &outcome.decisions {
                // The workload `by` has halted this one. If that is not known to have failed and this command restarted
                // it, report that its restart ended before it worked.
                if let Status::Halted { by, trouble, .. } = &decision.status
                    && culprits.insert(by.clone())
                    && self.started.contains_key(by)
                {
                    let why = trouble.as_deref().unwrap_or("it was deleted, scaled to zero or reverted");
                    outcome.problems.push(format!(
                        "the restart of {} ended before it had worked: {why}",
                        decision.name_of(by)
                    ));
                    has_failed = true;
                }

                // The command has waited in vain for a restart that is under way, so that does not count as done.
                if let Some(step) = outcome.steps.get_mut(&decision.workload)
                    && cut_short.is_some()
                    && is_rolling(&decision.status)
                {
                    (step.action, step.message, step.fix) =
                        (Action::InProgress, decision.describe(), String::new());
                }
            }
        }

        if let Some((namespace, why)) = cut_short {
            self.outcomes
                .entry(namespace)
                .or_default()
                .problems
                .push(format!("the rollout is unfinished, because {why}{cause}"));
        }

        // Build the report of each namespace.
        let reports = self.outcomes.into_iter().map(|(namespace, Outcome { mut steps, problems, .. })| {
            // Suggest no command for a manual step after a failure, because evictions would not take place either.
            if !culprits.is_empty() {
                for step in steps.values_mut().filter(|it| it.action == Action::Manual) {
                    step.fix.clear();
                }
            }
            Report::new(&namespace, steps.into_values().collect(), problems)
        });
        let reports = Reports::new(reports.collect());

        // Add what concerns the whole rollout. `self.refusal` says why a restart record could not be saved.
        let warning = |why| {
            format!(
                "the restart record was not saved, so a failure will not outlast a rollback or a deletion: {why}"
            )
        };
        let culprits = culprits.iter().flat_map(|it| target::parse(&[it.to_string()])).flatten().collect();
        Reports {
            has_failed,
            culprits,
            hindrance,
            warnings: self.refusal.into_iter().map(warning).collect(),
            ..reports
        }
    }
}

fn is_rolling(status: &Status) -> bool {
    status.is_moving() || matches!(status, Status::Stalled(_))
}

/// The workload's pods that use a Secret or ConfigMap of the command, each with that object. A pod can appear several
/// times.
fn users<'m>(member: &'m Member<'_>) -> impl Iterator<Item = (&'m Pod, &'m Input)> {
    let reads = member.reads.iter().filter(|it| member.triggers.contains(it.input));
    reads.filter(|it| member.has_use_of(it.input)).map(|it| (it.pod, it.input))
}

/// If none of the workload's pods that use the command's Secrets or ConfigMaps is serving, describes the trouble of
/// one.
fn outage(member: &Member<'_>) -> Option<String> {
    let (pod, input) = users(member).next().filter(|_| users(member).all(|it| it.0.health.is_down()))?;
    let (_, symptom) = pod.health.trouble(member.now, Duration::ZERO)?;
    Some(format!("no pod works with {input}; pod {}: {symptom}", pod.name))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use coffer_runtime::clock::SystemClock;

    use super::*;
    use crate::decision::Rank;

    #[test]
    fn an_error_that_has_passed_is_not_the_last_line_of_a_rotation() {
        let decision = Decision {
            workload: ObjectRef::new("Deployment", "shop", "web"),
            status: Status::Waiting(Wait::Budget),
            inputs: [].into(),
            reason: String::new(),
            is_selected: true,
            has_failed: false,
            is_repair: false,
            is_cut_over: false,
            has_work: true,
            rank: Rank::default(),
            untried: [].into(),
            digests: [].into(),
            is_canary: false,
        };
        let request = Request::default();
        let mut options = Options::new(Arc::new(SystemClock::new()));
        options.is_rotation = true;
        let mut tally = Tally::new(&request, &options);
        tally.outcomes.insert("shop".to_owned(), Outcome { decisions: vec![decision], ..Outcome::default() });

        let mut lines = Vec::new();
        for error in [None, Some("conflict".to_owned()), None, None] {
            tally.show(error, &mut |line| lines.push(line.to_owned()));
        }
        let waiting = "shop:Deployment/web: its disruption budget allows no eviction";
        assert_eq!(lines, [waiting, "retrying: conflict", waiting]);
    }
}
