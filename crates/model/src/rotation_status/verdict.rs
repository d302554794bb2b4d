//! The verdict of a status, which the operator also notes in the record for those who read no Rotation object.

use super::{STALLED, Status};
use crate::annotations::rotation::Rotation;

/// Whether a rotation needs a person. Trace and the console show this, and read none of its inputs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verdict {
    /// No stage is left, apart from a wait for a date.
    Ready,
    /// The operator is at work on a stage.
    InProgress,
    /// A stage is left, and a person has paused the ExternalSecret.
    Paused,
    /// A stage cannot end until a person acts.
    Stuck,
    /// A person has to act on something that holds no stage, such as an unconfirmed revocation.
    Stalled,
}

impl Verdict {
    /// The verdict that the operator has noted in `record`.
    pub fn of(record: &Rotation) -> Self {
        if record.stuck {
            Self::Stuck
        } else if !record.stalled.is_empty() {
            Self::Stalled
        } else if record.is_at_rest() {
            Self::Ready
        } else if record.paused {
            Self::Paused
        } else {
            Self::InProgress
        }
    }

    /// The same as [`Status::needs_person`], and so as the metric `coffer_rotation_stuck`.
    pub fn needs_person(self) -> bool {
        matches!(self, Self::Stuck | Self::Stalled)
    }
}

impl Status {
    /// Notes in the `record` from which this status was computed what [`Verdict::of`] needs.
    pub fn note_in(&self, record: &mut Rotation) {
        let stalled = self.holding(STALLED);
        record.paused = stalled.is_some() && !self.needs_person();

        // The obstacle of a stuck stage says more.
        let stalled = stalled.filter(|_| !record.paused && !record.stuck);
        record.stalled = stalled.map(|it| it.message.clone()).unwrap_or_default();
    }
}
