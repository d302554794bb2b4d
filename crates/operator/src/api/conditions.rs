//! The Ready conditions that one controller writes and another reads. Pure.

use coffer_model::eso::Condition;
use coffer_types::time::{Timestamp, rfc3339};

// The reasons and messages of an ExternalSecret's Ready condition that other controllers read.
pub(crate) const DELETED: &str = "SecretDeleted";
pub(crate) const SYNCED: &str = "SecretSynced";
pub(crate) const RETAINED: &str = "secret retained due to DeletionPolicy=Retain";
/// The text in the Ready message of a refresh that has succeeded without some entries.
pub(crate) const LACKS_ENTRIES: &str = "entries do not exist at the provider";

/// The most characters of a cause in a message. It needs a limit because a store or a manifest controls its length.
const MAX_CAUSE: usize = 1000;
/// The most characters of any message. Kubernetes' convention for conditions allows 32,768 bytes.
const MAX_MESSAGE: usize = 4000;

/// `cause` in the form in which it follows ESO's text in a message.
pub(crate) fn appended_cause(cause: &str) -> String {
    format!(": {}", shortened(cause, MAX_CAUSE))
}

fn shortened(text: &str, characters: usize) -> String {
    match text.char_indices().nth(characters) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// How much of its sources a target got at a successful refresh.
#[derive(PartialEq, Eq)]
pub(crate) enum Received {
    All,
    Part,
    Nothing,
}

impl Received {
    /// Reads from the message of a Ready condition how much the target got. ESO's status has one reason for all three
    /// cases and no other field, so the fixed messages are their stored form.
    pub(crate) fn decode(message: &str) -> Self {
        let kept = [RETAINED, coffer_model::eso::external_secret::IMMUTABLE_KEPT];
        if kept.iter().any(|it| message.starts_with(it)) {
            Self::Nothing
        } else if message.contains(LACKS_ENTRIES) {
            Self::Part
        } else {
            Self::All
        }
    }
}

/// Returns `conditions` with the one of type `kind` set to `ready`: its status, reason and message. The time of the
/// last transition changes only with the status.
pub(crate) fn set_condition(
    conditions: &[Condition],
    kind: &str,
    ready: (bool, &str, &str),
    now: Timestamp,
) -> Vec<Condition> {
    let (is_true, reason, message) = ready;
    let message = shortened(message, MAX_MESSAGE);
    let status = if is_true { "True" } else { "False" };
    let old = conditions.iter().find(|condition| condition.kind == kind);
    if let Some(old) = old
        && old.status == status
        && old.reason == reason
        && old.message == message
    {
        return conditions.to_vec();
    }

    let time = match old {
        Some(old) if old.status == status && !old.last_transition_time.is_empty() => {
            old.last_transition_time.clone()
        }
        _ => rfc3339(now),
    };
    let mut out: Vec<Condition> =
        conditions.iter().filter(|condition| condition.kind != kind).cloned().collect();
    out.push(Condition::new(kind, (is_true, reason, message.as_str()), time));
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    #[test]
    fn a_long_message_is_cut() {
        let conditions = set_condition(&[], "Ready", (false, "A", &"é".repeat(100_000)), at(0));
        assert_eq!(conditions[0].message, "é".repeat(MAX_MESSAGE) + "…");
    }

    #[test]
    fn conditions_are_set_as_upstream_does() {
        let first = set_condition(&[], "Ready", (true, "A", "a"), at(0));
        assert_eq!(first[0].last_transition_time, "1970-01-01T00:00:00Z");
        let same = set_condition(&first, "Ready", (true, "A", "a"), at(9));
        assert_eq!(same, first, "identical: untouched");
        let other_text = set_condition(&first, "Ready", (true, "A", "b"), at(9));
        assert_eq!(
            other_text[0].last_transition_time, first[0].last_transition_time,
            "same status: time stays"
        );
        let flipped = set_condition(&first, "Ready", (false, "B", "b"), at(9));
        assert_eq!((flipped.len(), flipped[0].last_transition_time.as_str()), (1, "1970-01-01T00:00:09Z"));
    }
}
