//! Lenient reads of JSON, in which a field of another type counts as unset.

use serde_json::Value as Json;

/// The value of a JSON string, or "" for any other type.
pub fn string(json: &Json) -> &str {
    json.as_str().unwrap_or_default()
}

/// The value of a JSON string that is not empty, or `None` for anything else.
pub fn filled(json: &Json) -> Option<&str> {
    json.as_str().filter(|text| !text.is_empty())
}

/// The items of a JSON array. Any other type has none.
pub fn items(json: &Json) -> &[Json] {
    json.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// The members of a JSON object. Any other type has none.
pub fn members(json: &Json) -> impl Iterator<Item = (&String, &Json)> {
    json.as_object().into_iter().flatten()
}
