//! What the commands that read manifests from files have in common.

pub mod fields;
pub mod input;

/// The largest edit distance between what was typed and a suggested correction.
const MAX_DISTANCE: usize = 2;

/// Returns the candidate that `typed` is most likely a misspelling of, or `None` if none is close.
pub fn nearest<'a>(typed: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let typed = typed.to_lowercase();
    // Two edits turn a short word into almost any other.
    let limit = MAX_DISTANCE.min(typed.len() / 3);
    let comparable =
        candidates.into_iter().filter(|candidate| candidate.len().abs_diff(typed.len()) <= limit);
    let ranked =
        comparable.map(|candidate| (strsim::osa_distance(&typed, &candidate.to_lowercase()), candidate));
    ranked.filter(|(distance, _)| *distance <= limit).min().map(|(_, candidate)| candidate)
}
