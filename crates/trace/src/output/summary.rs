//! The last line of a report.

pub(crate) const CHECK_FILE: &str = "Check that the file has exactly that value and nothing else";

/// No list of forms is complete, so every search for a given value names this as not checked.
pub(crate) const UNRECOGNIZED: &str = "unrecognized references and encodings";

/// Appends the parts that were not checked to `result`.
pub(crate) fn with_gaps(result: &str, not_checked: &[String]) -> String {
    match not_checked {
        [] => format!("{result}."),
        parts => format!("{result}. Not checked: {}.", parts.join(", ")),
    }
}
