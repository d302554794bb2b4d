//! The names of the fields in which two versions of a target differ. Pure.

use std::collections::{BTreeMap, BTreeSet};

use coffer_model::annotations::{
    HASH_ANNOTATION, MANAGED_LABEL, OWNER_LABEL, SOURCE_VERSIONS, TAKEN_OVER, TEMPLATES_PREFIX,
};
use coffer_resolver::bookkeeping::is_bookkeeping;
use coffer_resolver::fetch::{SKIPPED_PREFIX, STORES_PREFIX, UNMATCHED_PREFIX};
use serde_json::Value as Json;

/// Metadata that only the operator reads.
const BOOKKEEPING: [&str; 7] = [
    HASH_ANNOTATION,
    MANAGED_LABEL,
    OWNER_LABEL,
    SOURCE_VERSIONS,
    coffer_model::annotations::key_changes::ANNOTATION,
    TAKEN_OVER,
    "coffer.dev/handed-to",
];

/// The prefixes of further names that only the operator reads.
const BOOKKEEPING_PREFIXES: [&str; 7] = [
    UNMATCHED_PREFIX,
    SKIPPED_PREFIX,
    STORES_PREFIX,
    TEMPLATES_PREFIX,
    "coffer.dev/merged-",
    coffer_model::annotations::PROVENANCE_PREFIX,
    coffer_model::annotations::credentials::PREFIX,
];

/// The names of all fields that were added, changed or removed from `old` to `new`.
pub(super) fn between(old: &Json, new: &Json) -> BTreeSet<String> {
    let old = fields(old);
    let new = fields(new);
    old.keys().chain(new.keys()).filter(|name| old.get(*name) != new.get(*name)).cloned().collect()
}

/// Whether `new` has another controller than `old`, which decides what it is deleted with.
pub(super) fn has_other_controller(old: &Json, new: &Json) -> bool {
    let controller = |object: &Json| {
        let mut owners = object["metadata"]["ownerReferences"].as_array().into_iter().flatten();
        owners.find(|owner| owner["controller"] == true).map(|owner| owner["uid"].clone())
    };
    controller(old) != controller(new)
}

/// Flattens `object` into its keys, `labels/NAME`, `annotations/NAME` and `/FIELD`, without bookkeeping. A key
/// cannot contain a slash, so these names cannot collide.
fn fields(object: &Json) -> BTreeMap<String, &Json> {
    let mut fields = BTreeMap::new();
    let metadata = &object["metadata"];
    for (prefix, map) in
        [("", &object["data"]), ("labels/", &metadata["labels"]), ("annotations/", &metadata["annotations"])]
    {
        let entries = map.as_object().into_iter().flatten().filter(|(key, _)| {
            let is_of_tool = prefix == "annotations/" && is_bookkeeping(key);
            !is_of_tool
                && !BOOKKEEPING.contains(&key.as_str())
                && !BOOKKEEPING_PREFIXES.iter().any(|it| key.starts_with(it))
        });
        fields.extend(entries.map(|(key, value)| (format!("{prefix}{key}"), value)));
    }

    let others = object.as_object().into_iter().flatten();
    let others = others
        .filter(|(name, _)| !matches!(name.as_str(), "apiVersion" | "kind" | "metadata" | "data" | "status"));
    fields.extend(others.map(|(name, value)| (format!("/{name}"), value)));
    fields
}
