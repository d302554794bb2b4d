//! The annotation in which kubectl's client-side apply records its last configuration. A server-side apply by
//! kubectl may take over the fields recorded there, and keeps the annotation up to date.

use crate::Value;
use crate::codec::json;
use crate::fields::compare::compare_trees;
use crate::fields::set::Set;
use crate::fields::shape::Schema;
use crate::fields::typed::{Duplicates, field_set, validate};
use crate::meta::Meta as _;

const ANNOTATION: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// The size limit of all annotations together. If it would be exceeded, kubectl's last-applied annotation is dropped.
const ANNOTATIONS_LIMIT: usize = 256 * 1024;

/// Returns an object's last-applied annotation, if it has one that is not empty.
pub(crate) fn of(object: &Value) -> Option<&str> {
    object.annotation(ANNOTATION).filter(|text| !text.is_empty())
}

/// Returns the fields of the last client-side apply that still have the applied value. Returns `None` if the
/// annotation is absent or unusable.
pub(crate) fn unchanged(schema: Schema<'_>, api_version: &str, live: &Value) -> Option<Set> {
    let text = of(live)?;
    validate(schema, live, Duplicates::Refused).ok()?;
    let applied = json::decode_untyped(text.as_bytes()).ok()?.object;
    if applied.kind().is_empty() || applied.api_version() != api_version {
        return None;
    }
    validate(schema, &applied, Duplicates::Refused).ok()?;
    let comparison = compare_trees(schema, &applied, live).ok()?;
    let set = field_set(schema, &applied);
    Some(set.difference(&comparison.modified).difference(&comparison.added).difference(&comparison.removed))
}

/// Returns the annotation's value after an apply: the applied configuration, without the annotation itself.
pub(crate) fn text(applied: &Value) -> String {
    let mut applied = applied.clone();
    if let Some(Value::Object(mut annotations)) = applied.remove(&["metadata", "annotations"]) {
        annotations.remove(ANNOTATION);
        replace_nulls(annotations.values_mut());
        *applied.object_at_mut(&["metadata", "annotations"]) = annotations;
    }
    let mut bytes = Vec::new();
    json::encode_untyped(&applied, &mut bytes);
    bytes.push(b'\n');
    String::from_utf8(bytes).unwrap_or_default()
}

/// Sets kubectl's last-applied annotation, or removes it if the annotations become too large.
pub(crate) fn set(object: &mut Value, text: &str) {
    let annotations = object.object_at_mut(&["metadata", "annotations"]);
    replace_nulls(annotations.values_mut());
    annotations.insert(ANNOTATION.to_owned(), Value::from(text));
    let size: usize =
        annotations.iter().map(|(key, value)| key.len() + value.as_str().unwrap_or_default().len()).sum();
    if size > ANNOTATIONS_LIMIT {
        annotations.remove(ANNOTATION);
    }
}

/// Replaces null annotation values with "", because upstream reads the annotations as a map of strings and writes that
/// map back.
fn replace_nulls<'a>(annotations: impl Iterator<Item = &'a mut Value>) {
    annotations.filter(|value| value.is_null()).for_each(|value| *value = Value::from(""));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_null_beside_the_annotation_becomes_empty() {
        let mut object = json::decode_untyped(br#"{"metadata":{"annotations":{"a":null}}}"#).unwrap().object;
        set(&mut object, "{}");
        assert_eq!(object.at(&["metadata", "annotations", "a"]).and_then(Value::as_str), Some(""));
    }
}
