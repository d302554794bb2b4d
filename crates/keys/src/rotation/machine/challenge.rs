//! Confirms, at the moment of a promotion or removal, that every server still has the plan.
//!
//! The manager publishes a new token once the step is due. An agent repeats the token only after it has read its
//! file and its server again, so no two clocks are compared.

use std::time::Duration;

use super::{Event, Members, Problem, Step, View, Wait};

/// Answers count for this long after the challenge, on the manager's monotonic clock.
const LIFETIME: Duration = Duration::from_secs(60);

/// A step that may be performed. One that promotes or prunes needs the answers of all agents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cleared(Step);

/// Proof that every server has shown the current plan since the step became due.
struct Confirmed(());

impl Cleared {
    /// The step.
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

#[derive(Debug, Clone, Default)]
pub(super) struct Challenge {
    /// The token, the serial of the state to which it belongs, and the time of its creation.
    open: Option<(String, u64, Duration)>,
    /// The time since which the step has been due.
    due_since: Option<Duration>,
}

impl Challenge {
    pub(super) fn token(&self) -> Option<&str> {
        self.open.as_ref().map(|(token, ..)| token.as_str())
    }

    /// Closes a challenge that is too old, and returns whether it did.
    pub(super) fn expire(&mut self, view: &View<'_>) -> bool {
        self.open.take_if(|(_, _, at)| *at + LIFETIME <= view.monotonic).is_some()
    }

    /// The nodes that have not answered the open challenge.
    pub(super) fn unanswered<'a>(&self, members: &'a Members) -> Vec<&'a str> {
        let Some(token) = self.token() else { return Vec::new() };
        members.not_repeating(token)
    }

    /// Lets a step pass, or replaces it with a wait for the agents.
    pub(super) fn clear(&mut self, step: Step, view: &View<'_>, members: &Members) -> Cleared {
        if !matches!(step, Step::Save(_, Event::Promoted(_) | Event::Pruned(_))) {
            self.open = None;
            self.due_since.take_if(|_| step != Step::Audit);
            return Cleared(step);
        }
        let (serial, now) = (view.state.serial, view.monotonic);
        self.open.take_if(|(_, of, _)| *of != serial);
        self.open.get_or_insert_with(|| (format!("{serial}/{}/{now:?}", view.now), serial, now));
        if let Some(proof) = self.confirm(view, members) {
            self.due_since = None;
            return Cleared::confirmed(step, proof);
        }
        let overdue = *self.due_since.get_or_insert(now) + LIFETIME <= now;
        let problem = members.outdated().or_else(|| {
            let names = self.unanswered(members).join(", ");
            let message =
                format!("{names} did not confirm the loaded keys; start the agent and its API server");
            overdue.then(|| Problem::new("AgentMissing", message))
        });
        problem.map_or(Cleared(Step::Wait(Wait::Nodes)), Cleared::from)
    }

    fn confirm(&self, view: &View<'_>, members: &Members) -> Option<Confirmed> {
        (self.open.is_some() && view.converged() && self.unanswered(members).is_empty())
            .then_some(Confirmed(()))
    }
}
