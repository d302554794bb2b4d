//! One row of the list of rotations, with the verdict that the command and the console show.

use coffer_model::rotation_status::{Question, STALLED, Status};
use coffer_runtime::api::ObjectKey;
use coffer_types::time::Timestamp;
use serde::Serialize;

use crate::exit::Exit;
use crate::notices::Doubt;

/// How many seconds a due rotation may take to begin before it counts as overdue.
const GRACE_SECONDS: i64 = 300;
pub(super) const OVERDUE: &str = "its rotation is overdue; check that the operator is running";

/// One ExternalSecret's row in the list of rotations.
#[derive(Serialize)]
pub(crate) struct Item {
    pub(crate) metadata: Name,
    pub(crate) status: Status,
    /// Whether the next rotation is late although the status is Ready, as happens if the operator has stopped.
    pub(crate) overdue: bool,
    pub(crate) state: State,
    /// What the store, the issuer or the operator has said about a rotation that is not ready, or "". A Rotation omits
    /// it, because its readers may lack the permission to see it.
    pub(crate) cause: String,
}

#[derive(Serialize)]
pub(crate) struct Name {
    pub(crate) namespace: String,
    pub(crate) name: String,
}

/// The verdict on a rotation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum State {
    Ready,
    InProgress,
    Paused,
    /// A person has to act.
    Stalled,
    /// The rotation has no status, or no operator updates it.
    Unknown,
}

impl Item {
    pub(super) fn new(
        ObjectKey { namespace, name }: ObjectKey,
        status: Status,
        doubt: Option<Doubt>,
        now: Timestamp,
    ) -> Self {
        let is_ready = status.holding("Ready").is_some();
        let is_late = status.next.is_some_and(|next| next.as_second() + GRACE_SECONDS < now.as_second());
        let overdue = is_late && is_ready && !status.is_paused();
        let state = if overdue || status.needs_person() {
            State::Stalled
        } else if status.is_paused() {
            State::Paused
        } else if doubt.is_some_and(Doubt::is_certain) {
            State::Unknown
        } else if is_ready {
            State::Ready
        } else if status.holding("Reconciling").is_some() {
            State::InProgress
        } else {
            State::Unknown
        };
        Self { metadata: Name { namespace, name }, status, overdue, state, cause: String::new() }
    }

    /// The exit code of `--status`.
    pub(super) fn exit(&self) -> Exit {
        match self.state {
            _ if self.overdue || self.status.answer(Question::Ready) != Some(true) => Exit::Problem,
            State::Unknown => Exit::Undetermined,
            _ => Exit::Done,
        }
    }

    /// Why the rotation needs attention or is at rest, or `None` if there is nothing to say.
    pub(crate) fn note(&self) -> Option<&str> {
        let status = &self.status;
        match (status.holding(STALLED), status.conditions.first()) {
            (Some(stalled), _) => Some(&stalled.message),
            _ if self.overdue => Some(OVERDUE),
            (_, None) => Some("the operator has not written its Rotation"),
            _ if self.state == State::Unknown => Some("no running operator updates its status"),
            (_, Some(ready)) => {
                let is_notable = status.is_paused() || status.is_keeping() || status.is_explained_by_owner();
                is_notable.then_some(ready.message.as_str())
            }
        }
    }

    /// The notes about credentials and consumers that do not change the verdict.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        let leftovers =
            self.status.leftovers.iter().map(|it| format!("the leftover {} is valid too", it.name));
        leftovers.chain(self.status.warnings.iter().map(|it| it.message.clone()))
    }
}
