//! The rules of `coffer rotate`. The command reads the objects, calls these functions and prints their results. Pure.
//!
//! | Question | Module |
//! |---|---|
//! | May the request run, and what does it cover? | `coverage` |
//! | Why do the records not reflect it yet? | `pending` |
//! | What does the operator record about it? | `receipt` |
//! | What does that mean for the caller? | `follower`, with the table in `outcome` |
//! | What has it left unchanged? | `remainder` |
//!
//! Until the operator has stored a receipt, the follower keeps one with the same function.

mod coverage;
mod follower;
mod outcome;
mod pending;
pub(crate) mod receipt;
mod remainder;

use coffer_model::annotations::rotation::{COMPANION_TYPE, Rotation, UNDO};
use coffer_model::secret::{Secret, SecretMap};

pub use self::coverage::{Coverage, Refusal, refreshable, rotatable};
pub use self::follower::{Follower, Position, Progress};
pub use self::outcome::{Completion, Outcome};
pub use self::pending::Pending;
pub use self::remainder::{Before, Remainder};

/// What `coffer rotate` needs to know of a companion Secret.
#[derive(Default)]
pub struct Companion {
    pub record: Rotation,
    /// The values of the current generation.
    pub values: SecretMap,
    /// The values of the generation before it, until they are retired.
    pub replaced: SecretMap,
    pub resource_version: String,
    /// Whether an undo waits for the operator.
    pub has_undo_request: bool,
}

impl Companion {
    /// Parses a companion. Returns `None` if `secret` is not one, or its record is damaged.
    pub fn of(secret: &Secret) -> Option<Self> {
        if secret.secret_type.as_deref() != Some(COMPANION_TYPE) {
            return None;
        }
        let record = Rotation::of(&secret.metadata)?;
        Some(Self {
            values: record.current().map(|it| it.values(&secret.data)).unwrap_or_default(),
            replaced: record.previous().last().map(|it| it.values(&secret.data)).unwrap_or_default(),
            record,
            resource_version: secret.resource_version().to_owned(),
            has_undo_request: secret.annotation(UNDO).is_some(),
        })
    }
}
