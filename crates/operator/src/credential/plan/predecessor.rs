//! When to try the credential that a rotation replaces, and when to conclude that it has ended. Pure.
//!
//! Restarts are paced only while the old credential works, and a server can stop accepting it at any time. One rejection
//! can come from a replica that lags, so it takes two. The checks then end, so they lock no account.
//!
//! Nothing is tried during a pause, and a hand-made credential only on Redis or with `coffer.dev/check-login`.

use std::time::Duration;

use coffer_model::annotations::rotation::{Generation, Rotation};
use coffer_providers::login::Outcome;
use coffer_types::time::Timestamp;

use crate::credential::ledger::companion::{fallback, has_checked_successor};

/// The pause after the server first rejects a replaced credential, before the login that confirms it.
const CONFIRMATION: Duration = Duration::from_secs(30);

/// The replaced generation that pods still use while they wait for their turn to restart, and which therefore has to
/// work.
pub(crate) fn relied_on(record: &Rotation) -> Option<&Generation> {
    let is_paced = record.current().is_some_and(|it| !it.cut_over);
    let may_have_holders = !record.is_verified() && !record.clear;

    let number = fallback(record).filter(|_| is_paced && may_have_holders)?;
    record.previous().iter().find(|it| it.number == number && has_checked_successor(record, it))
}

/// Whether a replaced credential still works, after one login with it and one with its successor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CheckResult {
    Works,
    Rejected,
    /// The server did not respond, or did not accept the current credential either.
    Nothing,
}

impl CheckResult {
    /// Classifies the `outcomes` of the earlier generation's logins, given that the current ones were accepted.
    pub(crate) fn of(outcomes: &[Outcome]) -> Self {
        if outcomes.iter().any(|it| matches!(it, Outcome::Rejected(_))) {
            Self::Rejected
        } else if are_accepted(outcomes) {
            Self::Works
        } else {
            Self::Nothing
        }
    }
}

/// Whether there was at least one login, and all were accepted.
pub(crate) fn are_accepted(outcomes: &[Outcome]) -> bool {
    !outcomes.is_empty() && outcomes.iter().all(|it| *it == Outcome::Accepted)
}

/// When to check next that the replaced credential still logs in, during one rotation. It is not stored, so a new
/// operator starts again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Checks {
    /// The number of the current generation.
    pub(crate) generation: u64,
    pub(crate) due: Timestamp,
    /// Whether the last conclusive check was a rejection.
    was_rejected: bool,
}

impl Checks {
    /// The delivery of `current` has tried its predecessor too, so the first check is an `interval` later.
    pub(crate) fn new(current: &Generation, interval: Duration) -> Self {
        Self { generation: current.number, due: later(current.delivered, interval), was_rejected: false }
    }

    /// The schedule after a check with this result. `None` if it proves that the earlier credential has ended.
    pub(crate) fn after(self, result: CheckResult, interval: Duration, now: Timestamp) -> Option<Self> {
        let (was_rejected, pause) = match result {
            CheckResult::Rejected if self.was_rejected => return None,
            CheckResult::Rejected => (true, CONFIRMATION),
            CheckResult::Works => (false, interval),
            CheckResult::Nothing => (self.was_rejected, interval.max(CONFIRMATION)),
        };
        Some(Self { due: later(now, pause), was_rejected, ..self })
    }
}

fn later(time: Timestamp, pause: Duration) -> Timestamp {
    time.checked_add(pause).unwrap_or(Timestamp::MAX)
}
