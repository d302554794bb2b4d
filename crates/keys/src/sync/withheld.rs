//! Values that replication has skipped: volumes that wait for their claims, and values that are too large.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::batch::Change;
use super::printable;
use crate::pair::{Problem, Reason};

/// How many keys with values too large for the Standby the checkpoint records. A full copy treats further ones as
/// edits, which need approval.
const MAX_RECORDED: usize = 32;

/// A PersistentVolume that is not written to the Standby until its claim is there.
#[derive(Clone)]
pub(super) struct Waiting {
    pub(super) change: Change,
    /// The claim's key; `None` if the volume cannot be read.
    pub(super) claim: Option<Bytes>,
    /// Whether only a Pod owns the claim, so that waiting is no problem.
    pub(super) ephemeral: bool,
}

/// The values that replication has skipped: volumes without their claims, and values that are too large. They outlive a
/// connection; after a restart, the full copy finds the same values again.
#[derive(Default)]
pub(super) struct Withheld {
    pub(super) volumes: BTreeMap<Bytes, Waiting>,
    /// Printable keys whose latest value the target has rejected for its size.
    pub(super) oversized: BTreeSet<String>,
}

impl Withheld {
    /// Returns the first keys whose values the Standby has rejected as too large, to be stored in the checkpoint.
    pub(super) fn recorded(&self) -> impl Iterator<Item = String> {
        self.oversized.iter().take(MAX_RECORDED).cloned()
    }

    pub(super) fn problem(&self) -> Option<Problem> {
        let missed = self.volumes.iter().filter(|(_, waiting)| !waiting.ephemeral);
        oversized_problem(self.oversized.iter().cloned())
            .or_else(|| volume_problem(missed.map(|(key, _)| printable(key))))
    }
}

pub(super) fn oversized_problem(keys: impl Iterator<Item = String>) -> Option<Problem> {
    let message = format!(
        "the target rejects the size of {}; shrink or ignore the object, \
         or raise the target's --max-request-bytes and restart the replicator",
        summary(keys)?
    );
    Some(Problem { reason: Reason::ValueTooLarge, message })
}

pub(super) fn volume_problem(keys: impl Iterator<Item = String>) -> Option<Problem> {
    let message = format!(
        "withholding {} until the Standby has the claim, its namespace and its owners; \
         replicate those, or ignore the volume",
        summary(keys)?
    );
    Some(Problem { reason: Reason::ClaimMissing, message })
}

/// Names the first key and counts the others. Returns `None` if there is no key.
fn summary(mut keys: impl Iterator<Item = String>) -> Option<String> {
    let first = keys.next()?;
    Some(match keys.count() {
        0 => first,
        more => format!("{first} and {more} more"),
    })
}
