//! Derives the exit code of `coffer rotate` from a rotation's status, for every mode of the command.

use super::reason::Reason;
use super::{Shortfall, Status};

/// The question that one mode of `coffer rotate` answers with its exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Question {
    /// Did the new value reach the target without a failed workload or an incomplete revocation? A request without
    /// `--wait` asks this once the target has the value.
    Delivered,
    /// Does the rotation end successfully? `--wait` asks this repeatedly, once the operator has accepted any request.
    Finishes,
    /// Is the Ready condition true? `--status` asks this. It is the only question that a status read from a Rotation
    /// object can answer.
    Ready,
    /// Could an emergency rotation run now? `--emergency --dry-run` asks this.
    EmergencyPossible,
}

/// The facts that [`Status::new`] takes from the record, and that the Rotation object does not store.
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
    /// Answers a yes-or-no `question` about the rotation, such as whether it has ended successfully. `coffer rotate`
    /// exits with 0 for `Some(true)`, and with 1 for `Some(false)`. Only [`Question::Finishes`] can give `None`, which
    /// means that the rotation is still under way and the caller should keep waiting.
    pub fn answer(&self, question: Question) -> Option<bool> {
        let Detail { reason, is_finished, is_stuck, has_unconfirmed, is_emergency_possible, ref shortfall } =
            self.detail;
        let is_ready = self.holding("Ready").is_some();
        let leaves_valid = has_unconfirmed || shortfall.is_some();
        let is_broken = matches!(reason, Reason::LoginRejected | Reason::CredentialExpired);

        match question {
            Question::Ready => Some(is_ready),
            Question::EmergencyPossible => Some(is_emergency_possible),
            Question::Delivered => Some(!leaves_valid && reason != Reason::WorkloadFailed),
            Question::Finishes if is_stuck => Some(false),
            Question::Finishes => is_finished.then_some(!leaves_valid && !is_broken),
        }
    }

    /// Returns why the last emergency rotation may have left a leaked credential valid, if it has.
    pub fn shortfall(&self) -> Option<&Shortfall> {
        self.detail.shortfall.as_ref()
    }

    /// Whether the annotation `coffer.dev/paused` is the reason of the conditions.
    pub fn is_paused(&self) -> bool {
        self.has_reason(&[Reason::Paused])
    }

    /// Whether all is well, and a replaced credential stays valid until a date.
    pub fn is_keeping(&self) -> bool {
        self.has_reason(&[Reason::Keeping])
    }

    /// Whether the Ready condition of the ExternalSecret has the cause of the trouble.
    pub fn is_explained_by_owner(&self) -> bool {
        self.has_reason(&[Reason::RefreshFailed, Reason::LoginRejected, Reason::CredentialExpired])
    }

    fn has_reason(&self, reasons: &[Reason]) -> bool {
        reasons.iter().any(|reason| self.reason == format!("{reason:?}"))
    }

    /// Whether a person has to act, which is the value of the metric `coffer_rotation_stuck`. A paused rotation does
    /// not count, because whoever paused it knows that it waits.
    pub fn needs_person(&self) -> bool {
        self.holding(super::STALLED).is_some_and(|it| it.reason != format!("{:?}", Reason::Paused))
    }
}
