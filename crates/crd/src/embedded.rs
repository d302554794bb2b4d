//! Validates the resources that a custom resource embeds with `x-kubernetes-embedded-resource`. Each needs its own
//! `apiVersion` and `kind`, and its `metadata` must be valid.

use coffer_types::meta::Meta as _;
use coffer_types::names::{is_dns1035_label, path_segment};
use coffer_types::validation::field::{FieldError, FieldErrors, Path};
use coffer_types::validation::meta::{self, MetaRules};
use coffer_types::{Map, Value};

use super::schema::Schema;

/// Returns the errors in the `apiVersion`, `kind` and `metadata` of every resource that is embedded in `object`.
pub fn validate(object: &Value, schema: &Schema) -> FieldErrors {
    let mut errors = FieldErrors::new();
    walk(object, schema, None, &mut errors);
    errors
}

/// Checks the embedded resources at and below `value`. `path` is `None` for the root, which is not checked itself.
fn walk(value: &Value, schema: &Schema, path: Option<&Path>, errors: &mut FieldErrors) {
    match value {
        Value::Object(members) => {
            if let (true, Some(path)) = (schema.embedded_resource, path) {
                check_type_meta(value, path, errors);
                check_metadata(value, path, errors);
            }
            for (name, member) in containers(members) {
                if let Some(property) = schema.property(name) {
                    walk(member, property, Some(&property_path(path, name)), errors);
                } else if let Some(Some(additional)) = schema.additional_schema() {
                    walk(member, additional, Some(&key_path(path, name)), errors);
                }
            }
        }
        Value::Array(items) => {
            let (Some(schema), Some(path)) = (schema.items.as_deref(), path) else { return };
            for (index, item) in items.iter().enumerate() {
                walk(item, schema, Some(&path.index(index)), errors);
            }
        }
        _ => {}
    }
}

/// The path of the declared property `name` of the object at `parent`, which is `None` for the root.
pub(crate) fn property_path(parent: Option<&Path>, name: &str) -> Path {
    parent.map_or_else(|| Path::new(name), |parent| parent.child(name))
}

/// The path of the entry `name` of the map at `parent`, which is `None` for the root.
pub(crate) fn key_path(parent: Option<&Path>, name: &str) -> Path {
    parent.map_or_else(|| Path::new(name), |parent| parent.key(name))
}

/// Returns the members that are objects or arrays. A traversal that skips the scalars need not build error paths for
/// them.
pub(crate) fn containers(members: &Map) -> impl Iterator<Item = (&String, &Value)> {
    members.iter().filter(|(_, member)| matches!(member, Value::Object(_) | Value::Array(_)))
}

/// Checks the `apiVersion` and `kind` of an embedded resource.
fn check_type_meta(object: &Value, path: &Path, errors: &mut FieldErrors) {
    for name in ["apiVersion", "kind"] {
        let at = path.child(name);
        let text = match object.get(name) {
            None => {
                errors.push(FieldError::required(&at, ""));
                continue;
            }
            Some(Value::String(text)) => text,
            Some(other) => {
                errors.push(FieldError::invalid(&at, other, "must be a string"));
                continue;
            }
        };

        if text.is_empty() {
            errors.push(FieldError::invalid(&at, text, "must not be empty"));
        } else if name == "apiVersion" && text.matches('/').count() > 1 {
            errors.push(FieldError::invalid(&at, text, format!("unexpected GroupVersion string: {text}")));
        } else if name == "kind" {
            let problems = is_dns1035_label(&text.to_lowercase());
            if !problems.is_empty() {
                let detail =
                    format!("may have mixed case, but should otherwise match: {}", problems.join(","));
                errors.push(FieldError::invalid(&at, text, detail));
            }
        }
    }
}

/// Checks the `metadata` of an embedded resource, if it has any.
fn check_metadata(object: &Value, path: &Path, errors: &mut FieldErrors) {
    let Some(metadata) = object.get("metadata").filter(|metadata| metadata.as_object().is_some()) else {
        return;
    };
    let mut named = Value::object();
    named.set(&["metadata"], metadata.clone());
    if named.name().is_empty() {
        // An embedded resource may omit its name.
        named.set_meta_str("name", "fakename");
    }

    let namespaced = !named.namespace().is_empty();
    let rules = MetaRules { namespaced, name: path_segment, qualified_finalizers: false };
    for mut error in meta::validate(&named, rules) {
        error.field = format!("{}.{}", path.as_str(), error.field);
        errors.push(error);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{texts, yaml};

    /// The cases are from upstream's TestValidate for embedded objects.
    #[test]
    fn objects_within_objects_are_checked() {
        let schema = Schema::parse(&yaml(
            r#"
type: object
properties:
  one: {type: object, x-kubernetes-embedded-resource: true, x-kubernetes-preserve-unknown-fields: true}
  many:
    type: array
    items: {type: object, x-kubernetes-embedded-resource: true, x-kubernetes-preserve-unknown-fields: true}
  plain: {type: object, x-kubernetes-preserve-unknown-fields: true}
"#,
        ));
        let check = |object: &str, expected: &[&str]| {
            assert_eq!(texts(&validate(&yaml(object), &schema)), expected, "{object}");
        };
        check("{one: {apiVersion: v1, kind: Pod}, plain: {kind: 7}}", &[]);
        check("{one: {apiVersion: v1, kind: Pod, metadata: {generateName: x-}}}", &[]);
        check("{one: {}}", &["one.apiVersion: Required value", "one.kind: Required value"]);
        check(
            "{one: {apiVersion: 7, kind: []}}",
            &[
                "one.apiVersion: Invalid value: 7: must be a string",
                "one.kind: Invalid value: []: must be a string",
            ],
        );
        check(
            "{many: [{apiVersion: '', kind: ''}]}",
            &[
                "many[0].apiVersion: Invalid value: \"\": must not be empty",
                "many[0].kind: Invalid value: \"\": must not be empty",
            ],
        );
        check(
            "{one: {apiVersion: a/b/c, kind: Pod}}",
            &["one.apiVersion: Invalid value: \"a/b/c\": unexpected GroupVersion string: a/b/c"],
        );
        check(
            "{one: {apiVersion: v1, kind: '7'}}",
            &[
                "one.kind: Invalid value: \"7\": may have mixed case, but should otherwise match: a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with an alphabetic character, and end with an alphanumeric character (e.g. 'my-name',  or 'abc-123', regex used for validation is '[a-z]([-a-z0-9]*[a-z0-9])?')",
            ],
        );
        check(
            "{one: {apiVersion: v1, kind: Pod, metadata: {name: a/b}}}",
            &["one.metadata.name: Invalid value: \"a/b\": may not contain '/'"],
        );
        check(
            "{one: {apiVersion: v1, kind: Pod, metadata: {labels: {a: '-'}}}}",
            &[
                "one.metadata.labels: Invalid value: \"-\": a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyValue',  or 'my_value',  or '12345', regex used for validation is '(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?')",
            ],
        );
    }
}
