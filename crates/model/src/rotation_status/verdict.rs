//! A one-word summary of a rotation's status.
//!
//! The operator also stores its inputs in the companion's record, for programs that do not read the Rotation object.

use super::{STALLED, Status};
use crate::annotations::rotation::Rotation;

/// The state of a rotation, reduced to whether it needs a person. `coffer trace` and the console show this instead of
/// interpreting the record themselves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The rotation has finished, or only waits for the date on which it may revoke an old credential.
    Ready,
    /// The operator is at work on a stage.
    InProgress,
    /// The rotation is unfinished, and a person has paused the ExternalSecret.
    Paused,
    /// A stage cannot end until a person acts.
    Stuck,
    /// A person has to act on something that blocks no stage, such as an unconfirmed revocation.
    Stalled,
}

impl Verdict {
    /// Derives the verdict from a `record` that the operator has updated with [`Status::note_in`].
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

    /// Whether a person has to act. This agrees with [`Status::needs_person`] and the metric `coffer_rotation_stuck`.
    pub fn needs_person(self) -> bool {
        matches!(self, Self::Stuck | Self::Stalled)
    }
}

impl Status {
    /// Sets the fields `paused` and `stalled` of the `record` from which this status was computed, so that
    /// [`Verdict::of`] can work from the record alone.
    pub fn note_in(&self, record: &mut Rotation) {
        let stalled = self.holding(STALLED);
        record.paused = stalled.is_some() && !self.needs_person();

        // A stuck record needs no message here, because its `obstacle` is more specific.
        let stalled = stalled.filter(|_| !record.paused && !record.stuck);
        record.stalled = stalled.map(|it| it.message.clone()).unwrap_or_default();
    }
}
