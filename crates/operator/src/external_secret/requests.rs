//! Whether an edit of an ExternalSecret asks for other values. Pure.
//!
//! A manifest that replaces the object removes the `force-sync` that a command has left. That asks for nothing.

use std::collections::BTreeMap;

use coffer_model::annotations::rotation::FORCE_SYNC;
use coffer_model::hash;

/// The `digest` of the other annotations, followed by that of `force-sync` if there is one.
pub(super) fn stamp(
    mut annotations: BTreeMap<String, String>,
    digest: impl FnOnce(&BTreeMap<String, String>) -> String,
) -> String {
    match annotations.remove(FORCE_SYNC) {
        Some(forced) => format!("{} {}", digest(&annotations), hash::text_hash(&forced)),
        None => digest(&annotations),
    }
}

/// Whether the `present` stamp asks for nothing that the `recorded` one has not.
pub(super) fn is_covered(present: &str, recorded: &str) -> bool {
    present == recorded || recorded.split_once(' ').is_some_and(|(digest, _)| digest == present)
}
