//! What the commands that read manifests from files have in common.

pub(crate) mod fields;
pub(crate) mod input;

/// The most letters by which a suggestion differs from what was typed.
const MAX_DISTANCE: usize = 2;

/// The one of `candidates` that `typed` is most likely a misspelling of.
pub(crate) fn nearest<'a>(typed: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let typed = typed.to_lowercase();
    // Two edits turn a short word into almost any other.
    let limit = MAX_DISTANCE.min(typed.len() / 3);
    let comparable =
        candidates.into_iter().filter(|candidate| candidate.len().abs_diff(typed.len()) <= limit);
    let ranked =
        comparable.map(|candidate| (strsim::osa_distance(&typed, &candidate.to_lowercase()), candidate));
    ranked.filter(|(distance, _)| *distance <= limit).min().map(|(_, candidate)| candidate)
}
