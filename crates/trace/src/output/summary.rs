//! The last line of a report.

use coffer_inventory::text::count;

use super::standing::Standing;

/// Separates the result in a summary from the list of the parts that were not checked.
pub const NOT_CHECKED: &str = " Not checked: ";
/// A finished rotation and a wrong file look the same, so this does not affect the verdict.
pub(crate) const OLD_VALUE_NOT_FOUND: &str = "the given old value was found nowhere";
pub(crate) const CHECK_FILE: &str = "Check that the file has exactly that value and nothing else";
/// No list of forms is complete, so every search for a given value names this as not checked.
pub(crate) const UNRECOGNIZED: &str = "unrecognized references and encodings";

/// The result for one Secret, which has this `standing` and `findings` with those.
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

/// The result for several `objects`, such as "3 Secrets": how many have each standing.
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

/// The whole line for a listing of Secrets.
pub(crate) fn of_listing(standings: &[Standing], not_checked: &[String]) -> String {
    with_gaps(&of_several(&count(standings.len(), "Secret"), standings), not_checked)
}

/// Keeps a wrong file from looking like a clean `result`.
pub(crate) fn qualified(result: String, has_unfound_value: bool) -> String {
    if has_unfound_value { format!("{result}, but {OLD_VALUE_NOT_FOUND}. {CHECK_FILE}") } else { result }
}

/// Appends the parts that were not checked to `result`.
pub(crate) fn with_gaps(result: &str, not_checked: &[String]) -> String {
    match not_checked {
        [] => format!("{result}."),
        parts => format!("{result}.{NOT_CHECKED}{}.", parts.join(", ")),
    }
}
