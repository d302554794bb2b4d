//! The one table from a status to the result of `coffer rotate`.

use super::reason::Reason;
use super::{Shortfall, Status};

/// What a mode of the command asks about a rotation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Question {
    /// A request without `--wait`, once the target has the new value.
    Delivered,
    /// `--wait`, once the operator has taken any request.
    Finishes,
    /// `--status` for one ExternalSecret.
    Finished,
    /// `--status` for a list. Only this question suits a status that was read from a Rotation object.
    Ready,
    /// `--emergency --dry-run`.
    EmergencyPossible,
}

/// What a status knows beyond the Rotation object.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Detail {
    pub(super) reason: Reason,
    /// Whether the latest rotation has ended its stages. A later refresh may be failing or waiting.
    pub(super) is_finished: bool,
    pub(super) is_stuck: bool,
    pub(super) has_unconfirmed: bool,
    pub(super) is_emergency_possible: bool,
    pub(super) shortfall: Option<Shortfall>,
}

impl Status {
    /// `true` is the exit code 0, and `false` is 1. With `None`, the command goes on waiting.
    pub fn answer(&self, question: Question) -> Option<bool> {
        let Detail { reason, is_finished, is_stuck, has_unconfirmed, is_emergency_possible, ref shortfall } =
            self.detail;
        let is_ready = self.holding("Ready").is_some();
        let leaves_valid = has_unconfirmed || shortfall.is_some();
        let is_broken = matches!(reason, Reason::LoginRejected | Reason::CredentialExpired);
        match question {
            Question::Ready => Some(is_ready),
            Question::EmergencyPossible => Some(is_emergency_possible),
            Question::Finished => Some(is_finished && (is_ready || reason == Reason::EmergencyImpossible)),
            Question::Delivered => Some(!leaves_valid && reason != Reason::WorkloadFailed),
            Question::Finishes if is_stuck => Some(false),
            Question::Finishes => is_finished.then_some(!leaves_valid && !is_broken),
        }
    }

    /// What the last emergency has left valid.
    pub fn shortfall(&self) -> Option<&Shortfall> {
        self.detail.shortfall.as_ref()
    }

    /// The value of the metric `coffer_rotation_stuck`. Whoever has paused a rotation knows that it waits.
    pub fn needs_person(&self) -> bool {
        self.holding(super::STALLED).is_some_and(|it| it.reason != format!("{:?}", Reason::Paused))
    }
}
