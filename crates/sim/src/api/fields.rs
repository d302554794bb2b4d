//! Maintains the `managedFields` of a Secret's keys, labels and annotations, as kube-apiserver does for an
//! update.

use coffer_types::time::{Timestamp, rfc3339};
use serde_json::{Value as Json, json};

/// Sets the `managedFields` of `new`. `manager` owns the fields that it adds or changes, and nobody owns a
/// removed one. A write that changes a field gets the `time`, if there is one.
pub(super) fn track(old: Option<&Json>, new: &mut Json, manager: &str, time: Option<Timestamp>) {
    let old = old.unwrap_or(&Json::Null);
    let mut entries = old["metadata"]["managedFields"].as_array().cloned().unwrap_or_default();

    // A test imitates a server-side apply by adding an entry with the operation `Apply`, which is kept.
    let applied = new["metadata"]["managedFields"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(|it| it["operation"] == "Apply");
    let is_new = |entry: &&Json| entries.iter().all(|known| known["manager"] != entry["manager"]);
    let newly_applied = Vec::from_iter(applied.filter(is_new).cloned());
    entries.extend(newly_applied);
    if !entries.iter().any(|entry| entry["manager"] == manager) {
        entries.push(
            json!({"manager": manager, "operation": "Update", "fieldsType": "FieldsV1", "fieldsV1": {}}),
        );
    }

    for path in [&["data"][..], &["metadata", "labels"], &["metadata", "annotations"]] {
        let map_of = |object: &Json| path.iter().fold(object, |object, step| &object[step]).clone();
        let before = map_of(old);
        let after = map_of(new);
        for entry in &mut entries {
            let is_writer = entry["manager"] == manager;
            if let Some(time) = time.filter(|_| is_writer && before != after) {
                entry["time"] = rfc3339(time).into();
            }
            let owned =
                path.iter().fold(&mut entry["fieldsV1"], |fields, step| &mut fields[format!("f:{step}")]);
            let is_owned = |key: &&String| {
                if before[key] == after[key] { !owned[format!("f:{key}")].is_null() } else { is_writer }
            };
            let keys = after.as_object().into_iter().flat_map(|map| map.keys()).filter(is_owned);
            *owned = keys.map(|key| (format!("f:{key}"), json!({}))).collect();
        }
    }
    new["metadata"]["managedFields"] = entries.into();
}
