//! The last line of a report.

use std::fmt;

use coffer_types::terminal::count;

use super::standing::Standing;

/// The warning that a searched value was not found. A finished rotation and a wrong file look the same, so it does
/// not affect the verdict.
pub(crate) const OLD_VALUE_NOT_FOUND: &str = "the given old value was found nowhere";
pub(crate) const CHECK_FILE: &str = "Check that the file has exactly that value and nothing else";
/// What every search for a value from `--old-value-file` lists as not checked, because no list of references or
/// encodings is complete.
pub(crate) const UNRECOGNIZED: &str = "unrecognized references and encodings";

/// Returns the last line of the report on one Secret, such as "Found 2 problems". `standing` is the overall urgency,
/// and `findings` has that of each finding.
pub(crate) fn of_one(standing: Standing, findings: &[Standing], is_fully_checked: bool) -> String {
    let number = |noun| count(findings.iter().filter(|it| **it == standing).count(), noun);
    match standing {
        Standing::Current if findings.is_empty() && is_fully_checked => {
            "Everything that was traced is current".to_owned()
        }
        Standing::Current => "No problem was found".to_owned(),
        Standing::InProgress => "In progress: the change has not finished yet".to_owned(),
        Standing::Unknown => format!("Unknown: {} gave no result", number("check")),
        Standing::PossiblyStale => format!("Possibly stale: {} may have an older value", number("use")),
        Standing::Stale => format!("Found {}", number("problem")),
    }
}

/// Returns the last line of a report on several `objects`, such as "3 Secrets: 1 stale or broken, 0 unknown, 2
/// current".
pub(crate) fn of_several(objects: &str, standings: &[Standing]) -> String {
    let parts = Standing::ALL.iter().filter_map(|wanted| {
        match (wanted, standings.iter().filter(|it| *it == wanted).count()) {
            (Standing::PossiblyStale | Standing::InProgress, 0) => None,
            (Standing::Stale, number) => Some(format!("{number} stale or broken")),
            (other, number) => Some(format!("{number} {}", other.label())),
        }
    });
    format!("{objects}: {}", Vec::from_iter(parts).join(", "))
}

/// Returns the last line of a list of Secrets, which counts how many are stale, unknown, current and so on.
pub(crate) fn of_listing(standings: &[Standing]) -> String {
    of_several(&count(standings.len(), "Secret"), standings)
}

/// Adds a warning to a report's last line if the value from `--old-value-file` was found nowhere, so that a wrong file
/// does not look like success.
pub(crate) fn qualified(result: String, has_unfound_value: bool) -> String {
    if has_unfound_value { format!("{result}, but {OLD_VALUE_NOT_FOUND}. {CHECK_FILE}") } else { result }
}

/// The two parts of a report's last line. `Display` gives the whole line.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Summary {
    /// What was found, without a final period.
    pub result: String,
    /// The parts that were not checked.
    pub not_checked: Vec<String>,
}

impl Summary {
    /// Creates a summary. `result` must not end with a period.
    pub fn new(result: &str, not_checked: &[String]) -> Self {
        Self { result: result.to_owned(), not_checked: not_checked.to_vec() }
    }

    /// Returns the line with as many unchecked parts as fit into `width` bytes, but at least one. The others are
    /// counted, and followed by `hint`.
    pub fn shortened(&self, width: usize, hint: &str) -> String {
        let whole = self.to_string();
        let all = self.not_checked.len();
        if whole.len() <= width {
            return whole;
        }

        let line = |shown: usize| {
            let parts = self.not_checked[..shown].join(", ");
            self.with_gaps(&format!("{parts} and {} more; {hint}", all - shown))
        };
        let shown = (1..all).rfind(|shown| *shown == 1 || line(*shown).len() <= width);
        shown.map_or(whole, line)
    }

    fn with_gaps(&self, gaps: &str) -> String {
        format!("{}. Not checked: {gaps}.", self.result)
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.not_checked.as_slice() {
            [] => write!(out, "{}.", self.result),
            parts => out.write_str(&self.with_gaps(&parts.join(", "))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortened_line_counts_parts_and_not_commas() {
        let parts = ["pods", "the source of a, b and c", "copies"].map(str::to_owned);
        assert_eq!(
            Summary::new("Fine", &parts).shortened(40, "see -v"),
            "Fine. Not checked: pods and 2 more; see -v."
        );
    }
}
