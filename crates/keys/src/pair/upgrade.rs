//! Reads the forms that earlier releases have stored. A restore can bring one back at any time.

use serde::Deserialize;

use super::{Problem, Reason};

/// A [`Problem`] in a published status. Up to 0.1.2, most reasons are stored in `cause`, with `KeyUnknown` in `reason`.
#[derive(Deserialize)]
pub(super) struct StoredProblem {
    reason: Reason,
    message: String,
    cause: Option<serde_json::Value>,
}

impl From<StoredProblem> for Problem {
    fn from(StoredProblem { reason, message, cause }: StoredProblem) -> Self {
        Self { reason: cause.and_then(|cause| Reason::deserialize(cause).ok()).unwrap_or(reason), message }
    }
}
