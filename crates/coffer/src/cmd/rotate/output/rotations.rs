//! The list of rotations, and the history of one.

use coffer_inventory::text::span;
use coffer_model::annotations::history::Outcome;
use coffer_model::annotations::rotation::Rotation;
use coffer_model::eso::Condition;
use coffer_types::terminal::{columns, printable};
use coffer_types::time::{Timestamp, rfc3339};

use crate::cmd::rotate::item::Item;

/// Formats a table with a row for each rotation, followed by notes on those that need attention.
pub(crate) fn list(items: &[Item], now: Timestamp) -> String {
    if items.is_empty() {
        return "No ExternalSecret has the annotation coffer.dev/retire.\n".to_owned();
    }

    let mut rows = vec![cells(["NAMESPACE", "NAME", "READY", "STAGE", "VALID", "LAST", "NEXT", "REASON"])];
    let mut notes = String::new();
    for item @ Item { metadata, status, .. } in items {
        rows.push(cells([
            &metadata.namespace,
            &metadata.name,
            Condition::ready(&status.conditions).map_or("Unknown", |it| &it.status),
            &status.stage,
            &status.valid.to_string(),
            &or_dash(status.last.map(|time| between(time, now))),
            &or_dash(status.next.map(rfc3339)),
            &status.reason,
        ]));

        let cause = (!item.cause.is_empty()).then(|| format!("cause: {}", item.cause));
        for note in item.note().map(str::to_owned).into_iter().chain(cause).chain(item.warnings()) {
            notes += &(printable(&format!("{}/{}: {note}", metadata.namespace, metadata.name)) + "\n");
        }
    }
    columns(&rows, "") + if notes.is_empty() { "" } else { "\n" } + &notes
}

/// Formats a table of the past rotations, oldest first, followed by the time of the next one.
pub(crate) fn history(record: &Rotation, now: Timestamp) -> String {
    if record.history.is_empty() {
        return String::new();
    }
    let mut rows = vec![cells(["DELIVERED", "GENERATION", "TRIGGER", "TOOK", "RESTARTS", "OUTCOME"])];
    rows.extend(record.history.iter().map(|entry| {
        cells([
            &rfc3339(entry.delivered),
            &entry.generation.to_string(),
            &format!("{:?}", entry.trigger),
            &or_dash(entry.finished.map(|end| between(entry.delivered, end))),
            &entry.restarts.to_string(),
            &match entry.outcome {
                Outcome::Halted => "Stalled".to_owned(),
                other => format!("{other:?}"),
            },
        ])
    }));
    let next = match record.next {
        None => "none is scheduled".to_owned(),
        Some(time) if now < time => format!("{}, in {}", rfc3339(time), between(now, time)),
        Some(time) => format!("due since {}", rfc3339(time)),
    };
    format!("{}Next rotation: {next}\n\n", columns(&rows, ""))
}

fn between(start: Timestamp, end: Timestamp) -> String {
    span(end.as_second() - start.as_second())
}

fn or_dash(text: Option<String>) -> String {
    text.unwrap_or_else(|| "-".to_owned())
}

fn cells<const N: usize>(texts: [&str; N]) -> Vec<String> {
    texts.map(printable).into()
}
