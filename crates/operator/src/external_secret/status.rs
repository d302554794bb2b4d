//! The status that is written: pure.

use coffer_model::annotations::SOURCE_VERSIONS;
use coffer_model::eso::Condition;
use coffer_model::eso::external_secret::Status;
use coffer_types::time::{Timestamp, rfc3339};
use serde_json::{Value as Json, json};

/// The conditions with `kind` replaced; unchanged when all of it is the same. The time of the last transition
/// stays while the status does.
pub(crate) fn set_condition(
    conditions: &[Condition],
    kind: &str,
    ready: (bool, &str, &str),
    now: Timestamp,
) -> Vec<Condition> {
    let status = if ready.0 { "True" } else { "False" };
    let old = conditions.iter().find(|condition| condition.kind == kind);
    if let Some(old) = old
        && old.status == status
        && old.reason == ready.1
        && old.message == ready.2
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
    out.push(Condition::new(kind, ready, time));
    out
}

/// The merge patch from `old` to `new`, or `None` when they are the same.
pub(crate) fn patch(uid: &str, old: &Status, new: &Status) -> Option<Json> {
    if old == new {
        return None;
    }
    let mut status = json!({});
    if old.refresh_time != new.refresh_time
        && let Some(time) = new.refresh_time
    {
        status["refreshTime"] = rfc3339(time).into();
    }
    if old.synced != new.synced {
        status["syncedResourceVersion"] = new.synced.as_str().into();
    }
    if old.binding != new.binding {
        status["binding"] = json!({"name": new.binding});
    }
    if old.conditions != new.conditions {
        status["conditions"] = json!(new.conditions);
    }
    // The UID makes sure that an object of the same name that was made since is not touched.
    Some(json!({"metadata": {"uid": uid}, "status": status}))
}

/// The merge patch that makes the source versions `wanted`, or `None` when they are that already.
pub(crate) fn versions_patch(uid: &str, current: Option<&str>, wanted: Option<&str>) -> Option<Json> {
    // The UID makes sure that an object of the same name that was made since is not touched.
    (current != wanted).then(|| json!({"metadata": {"uid": uid, "annotations": {SOURCE_VERSIONS: wanted}}}))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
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

    #[test]
    fn a_patch_holds_what_changed() {
        let old = Status::default();
        assert_eq!(patch("u", &old, &old), None);
        let mut new = Status::default();
        (new.synced, new.refresh_time) = ("1-h".to_owned(), Some(at(0)));
        assert_eq!(
            patch("u", &old, &new),
            Some(json!({"metadata": {"uid": "u"}, "status": {
                "refreshTime": "1970-01-01T00:00:00Z", "syncedResourceVersion": "1-h",
            }}))
        );
    }

    #[test]
    fn source_versions_are_written_only_when_they_differ() {
        let set =
            |value: Json| Some(json!({"metadata": {"uid": "u", "annotations": {SOURCE_VERSIONS: value}}}));
        let cases = [
            (None, None, None),
            (Some("x"), Some("x"), None),
            (None, Some("x"), set("x".into())),
            (Some("x"), Some("y"), set("y".into())),
            (Some("x"), None, set(Json::Null)),
        ];
        for (current, wanted, expected) in cases {
            assert_eq!(versions_patch("u", current, wanted), expected, "{current:?} {wanted:?}");
        }
    }
}
