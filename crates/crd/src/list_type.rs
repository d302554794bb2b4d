//! Rejects duplicates in lists whose `x-kubernetes-list-type` is `set` or `map`.

use std::collections::BTreeSet;

use coffer_types::validation::field::{FieldError, FieldErrors, Path, Shown, go_json};
use coffer_types::{Map, Value};

use super::embedded::{containers, key_path, property_path};
use super::schema::Schema;

/// Returns an error for each repeated item of a `set` list, and for each repeated key of a `map` list.
pub fn validate(object: &Value, schema: &Schema) -> FieldErrors {
    let mut errors = FieldErrors::new();
    walk(object, schema, None, &mut errors);
    errors
}

fn walk(value: &Value, schema: &Schema, path: Option<&Path>, errors: &mut FieldErrors) {
    match value {
        Value::Object(members) => {
            for (name, member) in containers(members) {
                if let Some(property) = schema.property(name) {
                    walk(member, property, Some(&property_path(path, name)), errors);
                } else if let Some(Some(additional)) = schema.additional_schema() {
                    walk(member, additional, Some(&key_path(path, name)), errors);
                }
            }
        }
        Value::Array(items) => {
            let root = Path::new("<nil>");
            let path = path.unwrap_or(&root);
            match schema.list_type.as_deref() {
                Some("set") => {
                    check_unique(items.iter().map(go_json), |index| Shown::from(&items[index]), path, errors)
                }
                Some("map") => {
                    let keys: Vec<_> = items.iter().map(|item| key_of(item, schema)).collect();
                    check_unique(keys.iter().map(go_json), |index| Shown::from(&keys[index]), path, errors);
                }
                _ => {}
            }

            if let Some(schema) = schema.items.as_deref() {
                for (index, item) in items.iter().enumerate() {
                    walk(item, schema, Some(&path.index(index)), errors);
                }
            }
        }
        _ => {}
    }
}

/// Adds an error for each of the serialized `items` that equals an earlier one. `shown` gives the value to show for an
/// index.
fn check_unique(
    items: impl Iterator<Item = String>,
    shown: impl Fn(usize) -> Shown,
    path: &Path,
    errors: &mut FieldErrors,
) {
    let mut seen = BTreeSet::new();
    for (index, item) in items.enumerate() {
        if !seen.insert(item) {
            errors.push(FieldError::duplicate(&path.index(index), shown(index)));
        }
    }
}

/// Extracts the fields that identify an item of a `map` list, which are the schema's `x-kubernetes-list-map-keys`.
fn key_of(item: &Value, schema: &Schema) -> Value {
    let keys = schema.list_map_keys.iter().filter_map(|key| Some((key.clone(), item.get(key)?.clone())));
    Value::Object(keys.collect::<Map>())
}
