//! Holds back the workloads that have to wait for another (invariants 3 and 4).
//!
//! Those that are due are taken by their [`Rank`](crate::decision::Rank). The first row that applies decides.
//!
//! | Another workload | Status |
//! |---|---|
//! | has failed with a value that this one would get, or with the object that it needs | halted |
//! | does anything else during a cut-over | goes ahead |
//! | is in a lower wave of the same change, and has not finished | waits for the wave |
//! | is trying the same change or is about to, and `max_parallel` is reached | waits for its turn |
//! | can try a value without downtime, for which this one would stop all its pods | waits for that one |
//! | has abandoned such a value | halted |
//!
//! A failed workload tries a correction first. Then come the lower waves, and within a wave the rolling workloads. A
//! workload with downtime does not wait for a rolling one that is stalled, outside its window or in a long cooldown.

use std::collections::BTreeSet;

use coffer_inventory::input::Input;
use coffer_model::ObjectRef;

use super::{Facts, attempts};
use crate::decision::{Decision, Status, Wait};
use crate::member::Member;
use crate::record::{Attempt, State, Value, Values, find_same};

/// The most seconds of a rolling workload's cooldown that a workload with downtime waits for.
const MAX_COOLDOWN_WAIT: i64 = 300;

/// A workload that is due for a restart, with the facts about other workloads that decide whether it has to wait.
struct Candidate<'a> {
    facts: &'a Facts<'a>,
    attempts: &'a [Attempt],
    /// The other workloads that are not idle, in all namespaces.
    others: Vec<&'a Decision>,
    member: &'a Member<'a>,
    own: &'a Decision,
    lacked: Values,
}

/// Orders the restarts that are due. A workload that has to wait for another gets a waiting or halted status, and each
/// that may start gets a new attempt.
pub(super) fn apply(facts: &Facts<'_>, attempts: &mut Vec<Attempt>, decisions: &mut [Decision]) {
    let is_due = |it: &Decision| it.status.is_action() || matches!(it.status, Status::Waiting(_));
    let mut queue = Vec::from_iter((0..decisions.len()).filter(|index| is_due(&decisions[*index])));
    queue.sort_by(|one, other| place(&decisions[*one]).cmp(&place(&decisions[*other])));

    let mut has_turn = facts.context.has_turn;
    for &index in &queue {
        let (member, own) = (&facts.snapshot.members[index], &decisions[index]);
        let all = decisions.iter().chain(facts.context.others.iter().flat_map(|it| &it.decisions));
        let others = all.filter(|it| it.status != Status::Idle && it.workload != own.workload).collect();
        let candidate = Candidate { facts, attempts, others, member, own, lacked: member.lacked() };

        let refusal = facts.context.refusals.get(&member.name).filter(|_| own.status.is_action());
        let mut status = candidate.hold().unwrap_or_else(|| refusal.unwrap_or(&own.status).clone());
        if let Status::Start(method) = status
            && !facts.policy.is_dry_run
        {
            if has_turn || candidate.is_all_at_once() {
                attempts.push(attempts::open(facts, member, method, &own.inputs, own.is_repair));
                has_turn &= facts.policy.interval.is_zero();
            } else {
                status = Status::Waiting(Wait::Delay(facts.now + 2));
            }
        }
        decisions[index].status = status;
    }

    // Nobody has to act while the workload that has failed is trying a correction.
    for index in queue {
        let is_repairing = |it: &Decision| it.is_repair && (it.status.is_moving() || is_next(it));
        if let Status::Halted { by, .. } = &decisions[index].status
            && decisions.iter().any(|it| it.workload == *by && is_repairing(it))
        {
            decisions[index].status = Status::Waiting(Wait::Turn(by.clone()));
        }
    }
}

/// The key by which workloads are sorted for their restarts.
fn place(decision: &Decision) -> impl Ord {
    (decision.rank, &decision.workload.namespace, &decision.workload)
}

/// Whether a workload keeps its place in the order although it cannot start in this round.
fn is_next(decision: &Decision) -> bool {
    matches!(
        (&decision.status, decision.is_repair),
        (Status::Waiting(Wait::Delay(_)), _) | (Status::Waiting(Wait::Retry(_)), true)
    )
}

impl Candidate<'_> {
    /// The status that holds this workload back, or `None` if it may restart. It is halted if another workload has
    /// failed with a value that it would get, and waits for lower waves and for other restarts of the same change.
    fn hold(&self) -> Option<Status> {
        self.failure().or_else(|| match self.own.status {
            Status::Evict { .. } | Status::Waiting(Wait::Window(_)) => None,
            _ if self.own.is_cut_over => None,
            _ if self.facts.policy.is_dry_run => {
                self.trouble().map(Status::Waiting).or_else(|| self.abandonment())
            }
            _ => {
                let wait = self.wave().or_else(|| self.turn()).or_else(|| self.canary());
                wait.map(Status::Waiting).or_else(|| self.abandonment())
            }
        })
    }

    fn is_all_at_once(&self) -> bool {
        self.own.inputs.iter().any(|it| self.facts.is_all_at_once(it))
    }

    /// Whether its restart would stop all its pods for a value that has worked nowhere, and is not an urgent repair.
    fn is_risky(&self) -> bool {
        self.own.rank.is_risky && self.own.rank.can_wait
    }

    /// Whether this workload and `other` are selected by the same command.
    fn is_asked_with(&self, other: &Decision) -> bool {
        self.facts.policy.asked_at.is_some() && other.is_selected
    }

    fn shares_input(&self, other: &Decision) -> bool {
        self.is_asked_with(other)
            || (other.workload.namespace == self.own.workload.namespace
                && !other.inputs.is_disjoint(&self.own.inputs))
    }

    /// Whether this workload and `other` would both get a value that has worked nowhere.
    fn shares_untried(&self, other: &Decision) -> bool {
        match other.workload.namespace == self.own.workload.namespace {
            true => self.untried_among(&other.untried).is_some(),
            false => !(self.is_all_at_once() || other.digests.is_disjoint(&self.own.digests)),
        }
    }

    /// The Secret or ConfigMap through which a restart would give this workload one of `values` that no pod has worked
    /// with yet.
    fn untried_among(&self, values: &Values) -> Option<&Input> {
        let mut inputs = values.iter().filter_map(|it| find_same(&self.own.untried, it)).map(|it| &it.input);
        inputs.find(|it| !self.facts.is_all_at_once(it))
    }

    /// The attempts of other workloads with values that this one would get too, each with the Secret or ConfigMap
    /// through which it would.
    fn obstacles(&self) -> impl Iterator<Item = (&Attempt, &Input)> {
        // A value on which this workload is failing too is no obstacle. Otherwise two workloads that are failing
        // together could never try the correction of one of two keys.
        let has_failed_too = |value: &Value| {
            let mut own =
                self.attempts.iter().filter(|it| it.is_of(&self.member.name) && it.trouble.is_some());
            own.any(|it| {
                find_same(&it.values, value)
                    .is_some_and(|same| self.member.reads.iter().any(|read| read.may_have(same)))
            })
        };

        self.attempts.iter().filter(|it| !it.is_of(&self.member.name)).flat_map(move |attempt| {
            let by_value = attempt.values.iter().filter(|it| !has_failed_too(it)).filter_map(|value| {
                let needed =
                    self.own.inputs.get(&value.input).filter(|_| self.facts.record.is_present(value));
                find_same(&self.lacked, value).map(|it| &it.input).or(needed)
            });
            // The next pods of a healthy restart get whatever its objects have by then.
            let healthy =
                attempt.restart.iter().filter(|_| attempt.is_running() && attempt.trouble.is_none());
            let by_object = healthy.flat_map(|it| it.inputs.intersection(&self.own.inputs));
            let inputs = by_value.chain(by_object).filter(|it| !self.facts.is_all_at_once(it));
            Vec::from_iter(inputs.map(|it| (attempt, it)))
        })
    }

    fn halted(&self, attempt: &Attempt, input: &Input) -> Status {
        let by = attempt.object(self.facts.namespace);
        let alike = self.obstacles().filter(|(it, _)| {
            it.state == attempt.state && !it.is_ignored && it.object(self.facts.namespace) == by
        });
        let further = alike.map(|(_, it)| it).filter(|it| *it != input).cloned().collect();
        Status::Halted { by, input: input.clone(), further, trouble: attempt.trouble.clone() }
    }

    /// The status `Halted`, if another workload has failed with a value that this one would get, or in the same
    /// command.
    fn failure(&self) -> Option<Status> {
        if let Some((attempt, input)) = self.obstacles().find(|(it, _)| it.halts()) {
            return Some(self.halted(attempt, input));
        }

        // A command stops at its first failure.
        let failed = self.others.iter().find(|it| it.has_failed && self.is_asked_with(it))?;
        let by = failed.workload.clone();
        let input = failed.inputs.first()?.clone();
        let trouble = Some(failed.describe());
        let further = failed.inputs.iter().skip(1).cloned().collect();
        (!self.own.is_repair && !self.is_all_at_once()).then_some(Status::Halted {
            by,
            input,
            further,
            trouble,
        })
    }

    /// The wait for an unfinished workload of the same change in a lower wave, if there is one.
    fn wave(&self) -> Option<Wait> {
        let is_excluded = |other: &Decision| {
            matches!(other.status, Status::Failed(_))
                && self
                    .attempts
                    .iter()
                    .any(|it| it.is_ignored && it.object(self.facts.namespace) == other.workload)
        };
        let lower = self.others.iter().filter(|it| it.is_selected && it.rank.wave < self.own.rank.wave);
        let first =
            lower.filter(|it| self.shares_input(it) && !is_excluded(it)).min_by_key(|it| it.rank.wave)?;
        (!self.own.is_repair).then(|| Wait::Wave(first.workload.clone()))
    }

    /// The wait for a workload that is in trouble with a shared object, and that this caller does not restart.
    fn trouble(&self) -> Option<Wait> {
        self.obstacles().filter(|(it, _)| it.is_running() && it.trouble.is_some()).find_map(
            |(attempt, input)| {
                let by = attempt.object(self.facts.namespace);
                let is_followed = self.others.iter().any(|it| it.workload == by && it.is_selected);
                (!is_followed).then(|| Wait::Trouble(by, input.clone()))
            },
        )
    }

    /// Whether this workload may restart without waiting for another workload's `attempt`. That is so if an urgent
    /// rotation has replaced the values that both are trying, and this one is first in order. Each would otherwise wait
    /// for the other's probation.
    fn overtakes(&self, attempt: &Attempt) -> bool {
        let workload = attempt.object(self.facts.namespace);
        let is_due_later =
            |it: &Decision| matches!(it.status, Status::Start(_)) && place(self.own) < place(it);
        self.facts.policy.is_urgent_rotation()
            && self.attempts.iter().any(|it| it.is_of(&self.member.name) && it.is_running())
            && self.others.iter().any(|it| it.workload == workload && is_due_later(it))
    }

    /// The wait for another workload of the same change, if `max_parallel` of them are restarting or next. A
    /// workload that risks downtime waits for any attempt with its untried values.
    fn turn(&self) -> Option<Wait> {
        let obstacles = self.obstacles().map(|(it, _)| it);
        let running = Vec::from_iter(obstacles.filter(|it| it.is_running() && !self.overtakes(it)));
        let mut busy: BTreeSet<ObjectRef> =
            running.iter().map(|it| it.object(self.facts.namespace)).collect();

        for other in self.others.iter().filter(|_| !self.is_all_at_once()) {
            let is_ahead = place(other) < place(self.own);
            let takes_turn = match other.status {
                // One that is further back in this namespace has not been decided yet.
                Status::Start(_) if !is_ahead && other.workload.namespace == self.own.workload.namespace => {
                    false
                }
                _ if other.status.is_moving() => self.is_asked_with(other),
                _ => is_ahead && is_next(other) && (self.shares_input(other) || self.shares_untried(other)),
            };
            if takes_turn {
                busy.insert(other.workload.clone());
            }
        }

        let is_exposed = self.is_risky() && running.iter().any(|it| self.untried_among(&it.values).is_some());
        let first = busy.first().filter(|_| is_exposed || self.facts.policy.max_parallel <= busy.len())?;
        self.trouble().or_else(|| Some(Wait::Turn(first.clone())))
    }

    /// If this workload's restart would stop all its pods, the wait for another that can try the new values without
    /// downtime. It never waits for one that a restart window, a person or this very workload holds up.
    fn canary(&self) -> Option<Wait> {
        let moves_soon = |other: &Decision| match &other.status {
            Status::Waiting(Wait::Cooldown(end)) => *end <= self.facts.now + MAX_COOLDOWN_WAIT,
            Status::Waiting(Wait::Turn(by) | Wait::Trouble(by, _)) => *by != self.own.workload,
            status => {
                status.is_moving() || matches!(status, Status::Waiting(Wait::Delay(_) | Wait::Retry(_)))
            }
        };
        let mut rolling = self
            .others
            .iter()
            .filter(|it| self.is_risky() && it.is_canary && it.rank.wave <= self.own.rank.wave);
        rolling
            .find(|it| moves_soon(it) && self.shares_untried(it))
            .map(|it| Wait::RollingFirst(it.workload.clone()))
    }

    /// If this workload's restart would stop all its pods, the status `Halted` for a doubtful value: one whose trial
    /// another workload has ended without a result, or with which this one has failed. Only a command repeats the
    /// workload's own failure.
    fn abandonment(&self) -> Option<Status> {
        let counts = |it: &&Attempt| match it.is_of(&self.member.name) {
            true => it.halts() && self.facts.policy.asked_at.is_none(),
            false => it.state == State::Abandoned && !it.is_ignored,
        };
        let mut ended = self.attempts.iter().filter(|_| self.is_risky()).filter(counts);
        ended.find_map(|it| Some(self.halted(it, self.untried_among(&it.values)?)))
    }
}
