//! Merge patches for the status and the source versions of an ExternalSecret. Pure.

use coffer_model::annotations::SOURCE_VERSIONS;
use coffer_model::eso::external_secret::Status;
use coffer_types::time::rfc3339;
use serde_json::{Value as Json, json};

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
    // The UID keeps the patch from changing a newer object of the same name.
    Some(json!({"metadata": {"uid": uid}, "status": status}))
}

/// The merge patch that sets the annotation of source versions to `wanted`, or `None` if it has that value already.
pub(crate) fn versions_patch(uid: &str, current: Option<&str>, wanted: Option<&str>) -> Option<Json> {
    // The UID keeps the patch from changing a newer object of the same name.
    (current != wanted).then(|| json!({"metadata": {"uid": uid, "annotations": {SOURCE_VERSIONS: wanted}}}))
}

#[cfg(test)]
mod tests {
    use coffer_types::time::Timestamp;

    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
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
