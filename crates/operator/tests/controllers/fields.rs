//! `managedFields` of a Secret's keys, labels and annotations, as an update changes them.

use serde_json::{Value as Json, json};

/// `manager` takes the fields that it adds or changes. A removed field has no manager.
pub(crate) fn track(old: Option<&Json>, new: &mut Json, manager: &str) {
    let old = old.unwrap_or(&Json::Null);
    let mut entries = old["metadata"]["managedFields"].as_array().cloned().unwrap_or_default();
    // A test adds such an entry in place of a server-side apply.
    let applied = new["metadata"]["managedFields"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(|it| it["operation"] == "Apply");
    entries.extend(Vec::from_iter(
        applied.filter(|it| entries.iter().all(|known| known["manager"] != it["manager"])).cloned(),
    ));
    if !entries.iter().any(|entry| entry["manager"] == manager) {
        entries.push(
            json!({"manager": manager, "operation": "Update", "fieldsType": "FieldsV1", "fieldsV1": {}}),
        );
    }
    for path in [&["data"][..], &["metadata", "labels"], &["metadata", "annotations"]] {
        let at = |object: &Json| path.iter().fold(object, |object, step| &object[step]).clone();
        let (before, after) = (at(old), at(new));
        for entry in &mut entries {
            let is_writer = entry["manager"] == manager;
            let owned =
                path.iter().fold(&mut entry["fieldsV1"], |fields, step| &mut fields[format!("f:{step}")]);
            let keeps = |key: &&String| {
                if before[key] == after[key] { !owned[format!("f:{key}")].is_null() } else { is_writer }
            };
            let keys = after.as_object().into_iter().flat_map(|map| map.keys()).filter(keeps);
            *owned = keys.map(|key| (format!("f:{key}"), json!({}))).collect();
        }
    }
    new["metadata"]["managedFields"] = entries.into();
}
