//! The ways in which a request can end.

use coffer_model::rotation_status::Shortfall;

/// How a request, or a query of the latest rotation's status, has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// Nobody holds an earlier value, and those that can be revoked are.
    Finished,
    /// The target has the new value, which is enough for a request that does not wait.
    Delivered,
    /// `coffer.dev/retire` was removed, and the last credential from before has ended. The record is gone too.
    Left,
    /// A query of the status has found the Rotation ready, but paused, keeping a credential or after an undo. The
    /// message says which.
    AtRest(String),

    /// The rotation has not finished, and the caller does not wait for it.
    Unfinished,
    /// A stage cannot end until a person acts.
    Stuck,
    /// A workload has failed with the new value. Only an eviction replaces a StatefulSet's pod that is not ready.
    Halted { needs_eviction: bool },
    /// A credential has ended without the confirmation of its server.
    Unconfirmed,
    /// An emergency rotation has done what it could, and left this leaked value valid.
    Shortfall(Shortfall),
    /// The operator has no GeneratorState for a lease that an emergency rotation names, and so cannot revoke it.
    LeaseUnrecorded,

    /// The operator has removed the request without causing a refresh.
    Rejected,
    /// The rotation that a query of the status waits for will not happen.
    Dropped,
    /// The operator has not restored the generation that an undo names.
    UndoRefused,
    /// An earlier value has returned since the request was carried out.
    Undone,

    /// The refresh has found the values that the target had.
    Unchanged,
    /// The target has changed, but none of its credentials is known to have.
    Doubtful,
    /// The operator has seen no earlier value, so it has searched for none.
    NoEarlierValue,
}

/// What an [`Outcome`] means for a script. Each has one exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Completion {
    Success,
    Problem,
    /// Nothing is wrong, but nothing shows that a credential was replaced either.
    Undetermined,
}

impl Outcome {
    pub fn completion(&self) -> Completion {
        match self {
            Self::Finished | Self::Delivered | Self::Left | Self::AtRest(_) => Completion::Success,
            Self::Unfinished
            | Self::Stuck
            | Self::Halted { .. }
            | Self::Unconfirmed
            | Self::Shortfall(_)
            | Self::LeaseUnrecorded
            | Self::Rejected
            | Self::Dropped
            | Self::UndoRefused
            | Self::Undone => Completion::Problem,
            Self::Unchanged | Self::Doubtful | Self::NoEarlierValue => Completion::Undetermined,
        }
    }

    /// Whether the stages in the record are those of another rotation than the requested one.
    pub fn is_without_rotation(&self) -> bool {
        matches!(
            self,
            Self::Left
                | Self::Shortfall(Shortfall::StillDelivered)
                | Self::Rejected
                | Self::Dropped
                | Self::UndoRefused
                | Self::Unchanged
                | Self::NoEarlierValue
        )
    }
}
