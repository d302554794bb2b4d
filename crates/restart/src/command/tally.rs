//! Turns the decisions of a command's rounds into its progress and its report, and says when it is over. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coffer_inventory::consumers::Holder;
use coffer_inventory::input::Input;
use coffer_inventory::pod::Pod;
use coffer_inventory::target;
use coffer_model::ObjectRef;

use super::{Reports, Request};
use crate::advice::{self, Planner};
use crate::decision::{Decision, Hindrance, Status, Wait};
use crate::engine::Round;
use crate::member::Member;
use crate::observe::Snapshot;
use crate::options::Options;
use crate::report::{Action, Report, Step};
use crate::symptoms::START_UP;
use crate::unverified;

/// Seconds for which a wait goes on after the grace period of an old pod has ended.
const TERMINATION: i64 = 60;

/// What a trace finds in one namespace.
pub(super) struct Findings<'a> {
    pub(super) holders: Vec<Holder<'a>>,
    pub(super) problems: Vec<String>,
}

/// One namespace after its last round.
#[derive(Default)]
struct Outcome {
    /// As they stand if the rollout ends now.
    steps: BTreeMap<ObjectRef, Step>,
    /// Those on the workloads that the command answers for.
    decisions: Vec<Decision>,
    problems: Vec<String>,
}

pub(super) struct Tally<'a> {
    request: &'a Request,
    options: &'a Options,
    outcomes: BTreeMap<String, Outcome>,
    /// The reason for each restart of this rollout.
    started: BTreeMap<ObjectRef, String>,
    /// The last line of progress about each workload.
    shown: BTreeMap<ObjectRef, String>,
    /// Why the last round has failed.
    error: Option<String>,
    /// Why a record could not be saved.
    refusal: Option<String>,
}

impl<'a> Tally<'a> {
    pub(super) fn new(request: &'a Request, options: &'a Options) -> Self {
        let (outcomes, started, shown) = Default::default();
        Self { request, options, outcomes, started, shown, error: None, refusal: None }
    }

    pub(super) fn add(
        &mut self,
        snapshot: &Snapshot<'_>,
        findings: Findings<'_>,
        round: Round,
        refusal: Option<&str>,
    ) {
        let Findings { holders, problems } = findings;
        let planner =
            Planner { inventory: &snapshot.observed.inventory, options: self.options, referrers: &[] };
        let steps = planner.decide(&holders).into_iter().map(|it| (it.workload.clone(), it.into())).collect();
        let mut outcome = Outcome { steps, decisions: Vec::new(), problems };
        for (member, mut decision) in snapshot.members.iter().zip(round.plan.decisions) {
            if member.triggers.is_empty() {
                continue;
            }
            if !decision.is_selected || decision.status == Status::Idle {
                let status = self.awaited(member, &holders).unwrap_or(Status::Idle);
                decision = Decision { status, has_failed: false, has_work: false, ..decision };
            }
            let skipped = round.moved.get(&member.name);
            if let Some(skipped) = skipped.filter(|_| !self.started.contains_key(&decision.workload)) {
                let reason = if decision.reason.is_empty() {
                    "its last restart has not succeeded"
                } else {
                    &decision.reason
                };
                self.started.insert(decision.workload.clone(), format!("{reason}{skipped}"));
                if let Some(listener) = self.options.on_restart.as_ref().filter(|_| !self.request.dry_run) {
                    let inputs = Vec::from_iter(member.triggers.iter().map(Input::to_string)).join(" and ");
                    listener(
                        &member.controller.reference(),
                        &format!("restarted for a new value of {inputs}"),
                    );
                }
            }
            let marked = skipped.into_iter().flat_map(|it| &it.recreated).chain(&member.unverified);
            let doubted = marked.into_iter().find(|it| member.triggers.contains(it));
            if let Some((action, message)) = self.action(member, &decision, doubted) {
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

    /// What a wait still has to see of a workload that needs no restart. It delays no other workload.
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

    /// `None` leaves the advice of a trace. New pods may have a predecessor of the `doubted` input.
    fn action(
        &self,
        member: &Member<'_>,
        decision: &Decision,
        doubted: Option<&Input>,
    ) -> Option<(Action, String)> {
        let (Request { wait, dry_run, .. }, status) = (self.request, &decision.status);
        let (started, text) = (self.started.get(&decision.workload).cloned(), decision.describe());
        let is_left_rolling = is_rolling(status) && !(*wait || decision.has_work);
        let is_done =
            (is_left_rolling && !dry_run) || (*status == Status::Idle && member.live().next().is_some());
        if let Some(input) = doubted.filter(|_| is_done) {
            return Some((Action::Unknown, unverified::describe(input)));
        }
        Some(match (status, started) {
            // It was failing before the change, so nothing shows whether it works with the value.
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

    /// It repeats the whole request, because a part would lack its order.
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

    pub(super) fn is_hindered(&self) -> bool {
        self.error.is_some()
            || (!self.any(Status::is_moving)
                && self.any(|it| matches!(it, Status::Waiting(Wait::Retry(_) | Wait::Budget))))
    }

    /// Whether another round can move anything. A failure on a value ends the rollout at once.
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

    /// Reports the `error` of the last round, or the workloads that have moved since the last call.
    pub(super) fn show(&mut self, error: Option<String>, progress: &mut dyn FnMut(&str)) {
        if let Some(error) = error.as_ref().filter(|_| error != self.error) {
            progress(&format!("retrying: {error}"));
        }
        self.error = error;
        let own = BTreeSet::from_iter(self.decisions().map(|it| it.workload.clone()));
        for decision in self.outcomes.values().flat_map(|it| &it.decisions) {
            let (object, line) = (&decision.workload, decision.describe());
            let is_quiet = match &decision.status {
                Status::Idle => !self.shown.contains_key(object),
                Status::Waiting(Wait::Delay(_)) => true,
                status => {
                    matches!(status, Status::Waiting(_))
                        && status.awaited().is_some_and(|it| own.contains(it))
                }
            };
            if !is_quiet && self.shown.get(object) != Some(&line) {
                let namespace = object.namespace.as_ref().filter(|_| self.request.namespace.is_empty());
                let prefix = namespace.map(|it| format!("{it}:")).unwrap_or_default();
                // A rotation shows the last line as what it waits for, which a workload that is done is not.
                if self.options.is_rotation && decision.status == Status::Idle {
                    progress(&format!("{prefix}{object} has restarted; checking whether a restart is left"));
                } else {
                    progress(&format!("{prefix}{object}: {line}"));
                }
                self.shown.insert(object.clone(), line);
            }
        }
    }

    /// If the rollout was `cut_short`, that has a namespace and the reason.
    pub(super) fn finish(
        mut self,
        cut_short: Option<(String, String)>,
        progress: &mut dyn FnMut(&str),
    ) -> Reports {
        let cause = self.error.take().map(|error| format!(": {error}")).unwrap_or_default();
        if !self.shown.is_empty() {
            self.show(None, progress);
        }
        let mut culprits =
            BTreeSet::from_iter(self.decisions().filter(|it| it.has_failed).map(|it| it.workload.clone()));
        let hindered = self.decisions().find(|it| it.phase().needs_person());
        let hindrance = hindered.map(|it| format!("{}: {}", it.workload, it.describe()));
        let mut has_failed = !culprits.is_empty();
        for outcome in self.outcomes.values_mut() {
            for decision in &outcome.decisions {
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
        let reports = self.outcomes.into_iter().map(|(namespace, Outcome { mut steps, problems, .. })| {
            // After a failure, evictions would not take place either.
            steps
                .values_mut()
                .filter(|it| it.action == Action::Manual && !culprits.is_empty())
                .for_each(|it| it.fix.clear());
            Report::new(&namespace, steps.into_values().collect(), problems)
        });
        let reports = Reports::new(reports.collect());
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

/// The pods that use an object of the command, with repetitions.
fn users<'m>(member: &'m Member<'_>) -> impl Iterator<Item = (&'m Pod, &'m Input)> {
    let reads = member.reads.iter().filter(|it| member.triggers.contains(it.input));
    reads.filter(|it| member.has_use_of(it.input)).map(|it| (it.pod, it.input))
}

/// Describes one of them, if none serves.
fn outage(member: &Member<'_>) -> Option<String> {
    let (pod, input) = users(member).next().filter(|_| users(member).all(|it| it.0.health.is_down()))?;
    let (_, symptom) = pod.health.trouble(member.now, Duration::ZERO)?;
    Some(format!("no pod works with {input}; pod {}: {symptom}", pod.name))
}
