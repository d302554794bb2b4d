//! The rows of the console's list of rotations. Pure.

use coffer_model::rotation_status::STALLED;
use coffer_ui::{Badge, Tone};
use serde::Serialize;

use crate::cmd::rotate::item::{Item, State};

/// An item of `coffer rotate --status`, with what the page shows of it.
#[derive(Serialize)]
pub(super) struct Row<'a> {
    #[serde(flatten)]
    item: &'a Item,
    badge: Badge,
    note: Option<&'a str>,
    /// Since when the note applies, in RFC 3339.
    since: Option<&'a str>,
    warnings: Vec<String>,
    /// The command that says how to continue.
    fix: Option<String>,
}

impl<'a> Row<'a> {
    /// `connection_flags` are quoted for a shell, each after a space.
    pub(super) fn new(item: &'a Item, connection_flags: &str) -> Self {
        let Item { metadata, status, .. } = item;
        let badge = match item.state {
            State::Stalled if item.overdue => Tone::Stale.badge("overdue"),
            State::Stalled if status.is_explained_by_owner() => Tone::Stale.badge("failing"),
            State::Stalled => Tone::Stale.badge("stalled"),
            State::Unknown => Tone::Unknown.badge("unknown"),
            State::InProgress => Tone::InProgress.badge("in progress"),
            State::Paused => Tone::Warning.badge("paused"),
            State::Ready if status.is_keeping() => Tone::Current.badge("keeping"),
            State::Ready => Tone::Current.badge("healthy"),
        };

        // No message is copied into a command. The API server has validated the names, so they need no quotes.
        let scope = format!("{connection_flags} -n {}", metadata.namespace);
        let fix = match status.is_explained_by_owner() {
            true => format!("kubectl describe{scope} externalsecret/{}", metadata.name),
            false => format!("coffer rotate{scope} es/{} --status", metadata.name),
        };
        Self {
            item,
            badge,
            note: item.note().map(without_command),
            since: status.holding(STALLED).map(|it| it.last_transition_time.as_str()),
            warnings: item.warnings().collect(),
            fix: (item.state == State::Stalled).then_some(fix),
        }
    }
}

/// Removes the command at the end of a condition's message, because the page has its own box for that.
fn without_command(message: &str) -> &str {
    let endings = ["; see: coffer ", "; see: kubectl ", ", or see: coffer "];
    endings.iter().find_map(|it| message.split_once(it)).map_or(message, |(start, _)| start)
}
