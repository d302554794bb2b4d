//! The custom fields of a resource. Each has one half in the metadata, and one with the same ID in the secret.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use crate::json;

/// The values by name, from the JSON of the resource's `metadata` and `secret`. Numbers keep their text. A name that
/// several fields have with different values gets `None`.
pub(super) fn merge(metadata: &str, secret: &str) -> BTreeMap<String, Option<String>> {
    let secret_halves = BTreeMap::from_iter(halves(secret).map(|half| (text(half, "id"), half)));
    let mut fields = BTreeMap::new();
    for open in halves(metadata) {
        let id = Some(text(open, "id")).filter(|id| !id.is_empty());
        let hidden = id.and_then(|id| secret_halves.get(&id).copied()).unwrap_or("{}");
        let first = |members: [String; 2]| members.into_iter().find(|it| !it.is_empty());
        let Some(name) = first([text(open, "metadata_key"), text(hidden, "secret_key")]) else { continue };
        let value = first([text(hidden, "secret_value"), text(open, "metadata_value")]).unwrap_or_default();
        let known = fields.entry(name).or_insert_with(|| Some(value.clone()));
        known.take_if(|other| *other != value);
    }
    fields
}

fn halves(object: &str) -> impl Iterator<Item = &str> {
    json::field(object, "custom_fields").and_then(json::items).into_iter().flatten().map(RawValue::get)
}

/// A member as text. It is empty if the member is null or missing.
fn text(half: &str, name: &str) -> String {
    let value = json::field(half, name).filter(|value| *value != "null").unwrap_or_default();
    json::string(value).unwrap_or_else(|| value.to_owned())
}
