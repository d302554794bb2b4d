//! Confirms, at the moment of a promotion or removal, that every server still has the plan.
//!
//! The manager publishes a new token once the step is due. An agent repeats the token only after it has read its
//! file and its server again, so no two clocks are compared.

use std::time::Duration;

use super::{Event, Members, Problem, Step, View, Wait};

/// How long the agents' fresh checks of their servers stay valid, from the manager's request, on its monotonic clock.
const LIFETIME: Duration = Duration::from_secs(60);

/// A step that the key manager may perform. One that changes the write key or removes keys gets this type only after
/// all agents have just checked their servers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cleared(Step);

/// Proof that every API server has been checked again since the step became due, and still runs with the planned keys.
struct Confirmed(());

impl Cleared {
    /// The step to perform.
    pub fn step(&self) -> &Step {
        &self.0
    }

    fn confirmed(step: Step, _proof: Confirmed) -> Self {
        Self(step)
    }
}

impl From<Problem> for Cleared {
    fn from(problem: Problem) -> Self {
        Self(problem.into())
    }
}

/// The manager's request that every agent reads its file and its server again, before the write key changes or keys are
/// removed. An agent responds by repeating a token.
#[derive(Debug, Clone, Default)]
pub(super) struct Challenge {
    open: Option<OpenChallenge>,
    /// The time since which a change of the write key, or a removal of keys, has been waiting for the agents.
    due_since: Option<Duration>,
}

#[derive(Debug, Clone)]
struct OpenChallenge {
    /// The value that each agent must repeat in its report.
    token: String,
    /// The version of the rotation's state for which the token was created.
    serial: u64,
    created_at: Duration,
}

impl Challenge {
    pub(super) fn token(&self) -> Option<&str> {
        self.open.as_ref().map(|open| open.token.as_str())
    }

    /// Discards the token that the agents must repeat if it is too old, and returns whether it did.
    pub(super) fn expire(&mut self, view: &View<'_>) -> bool {
        self.open.take_if(|open| open.created_at + LIFETIME <= view.monotonic).is_some()
    }

    /// The nodes whose agents have not repeated the current token, and so have not checked their servers again.
    pub(super) fn unanswered<'a>(&self, members: &'a Members) -> Vec<&'a str> {
        let Some(token) = self.token() else { return Vec::new() };
        members.not_repeating(token)
    }

    /// Returns `step`, unless it changes the write key or removes keys, and some agent has yet to check its server
    /// again. Then it returns a wait.
    pub(super) fn clear(&mut self, step: Step, view: &View<'_>, members: &Members) -> Cleared {
        if !matches!(step, Step::Save(_, Event::Promoted(_) | Event::Pruned(_))) {
            self.open = None;
            // An expired challenge causes an audit, which must not restart the wait for the agents.
            if step != Step::Audit {
                self.due_since = None;
            }
            return Cleared(step);
        }

        let serial = view.state.serial;
        let now = view.monotonic;
        self.open.take_if(|open| open.serial != serial);
        self.open.get_or_insert_with(|| OpenChallenge {
            token: format!("{serial}/{}/{now:?}", view.now),
            serial,
            created_at: now,
        });

        if let Some(proof) = self.confirm(view, members) {
            self.due_since = None;
            return Cleared::confirmed(step, proof);
        }

        let is_overdue = *self.due_since.get_or_insert(now) + LIFETIME <= now;
        let problem = members.outdated_agents().or_else(|| {
            let names = self.unanswered(members).join(", ");
            let message =
                format!("{names} did not confirm the loaded keys; start the agent and its API server");
            is_overdue.then(|| Problem::new("AgentMissing", message))
        });
        problem.map_or(Cleared(Step::Wait(Wait::Nodes)), Cleared::from)
    }

    fn confirm(&self, view: &View<'_>, members: &Members) -> Option<Confirmed> {
        let is_confirmed = self.open.is_some() && view.converged() && self.unanswered(members).is_empty();
        is_confirmed.then_some(Confirmed(()))
    }
}
