//! Coffer's own descriptions of the fields that all objects share, for `kubectl explain`.

use serde_json::{Value, json};

/// The OpenAPI descriptions of an object's top-level fields, which `kubectl explain` shows.
const OBJECT: &[(&str, &str)] = &[
    ("apiVersion", "APIVersion defines the group and version whose schema this object follows."),
    ("kind", "Kind names the schema of this object within its group and version, in CamelCase."),
    ("metadata", "Standard object's metadata."),
];

/// The OpenAPI descriptions of the fields of `metadata`, which `kubectl explain` shows.
const METADATA: &[(&str, &str)] = &[
    ("name", "Name is unique among the objects of a kind in a namespace, and never changes."),
    (
        "generateName",
        "GenerateName is a prefix to which the server appends five characters when name is empty.",
    ),
    ("namespace", "Namespace is where the object lives; empty for kinds that have none."),
    ("selfLink", "SelfLink is no longer filled in."),
    ("uid", "UID identifies this object uniquely; the server sets it."),
    (
        "resourceVersion",
        "ResourceVersion is opaque and changes with every write; an update with an older one is rejected.",
    ),
    ("generation", "Generation counts changes to the desired state; the server sets it."),
    ("creationTimestamp", "CreationTimestamp is a timestamp of when the server first stored the object."),
    (
        "deletionTimestamp",
        "DeletionTimestamp is when the object will be removed after a delete request; the server sets it.",
    ),
    (
        "deletionGracePeriodSeconds",
        "DeletionGracePeriodSeconds is how long the object may take to terminate after a delete request.",
    ),
    ("labels", "Labels are keys and values that selectors match."),
    ("annotations", "Annotations are keys and values for tools; selectors ignore them."),
    (
        "ownerReferences",
        "OwnerReferences name what this object belongs to; it is deleted when all of them are gone.",
    ),
    ("finalizers", "Finalizers must all be removed by their controllers before the object is deleted."),
    ("managedFields", "ManagedFields record which manager set which fields, and when."),
];

/// Adds a description to the `schema` of a field, if all objects share that field. `message` is the Go name of the
/// type that has the field, and `is_object` says whether that type is a top-level object.
pub(super) fn describe(message: &str, field: &str, is_object: bool, schema: Value) -> Value {
    let table = match message {
        "k8s.io/apimachinery/pkg/apis/meta/v1.ObjectMeta" => METADATA,
        _ if is_object => OBJECT,
        _ => return schema,
    };
    match table.iter().find(|(name, _)| *name == field) {
        Some((_, text)) => described(text, schema),
        None => schema,
    }
}

/// Adds the standard description to the OpenAPI `schema` of a custom resource's `apiVersion`, `kind` or `metadata`.
pub(super) fn describe_own(field: &str, schema: Value) -> Value {
    describe("", field, true, schema)
}

fn described(text: &str, mut schema: Value) -> Value {
    // A `$ref` must have no sibling keys.
    if schema.get("$ref").is_some() {
        schema = json!({ "allOf": [schema] });
    }
    schema["description"] = text.into();
    schema
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_field_of_metadata_is_described() {
        let kind = coffer_types::schema::lookup("", "v1", "Secret").expect("a built-in kind");
        let field = kind.message.field("metadata").expect("has metadata");
        let coffer_types::schema::Shape::One(coffer_types::schema::Type::Message(metadata)) = field.shape
        else {
            panic!("metadata is a message");
        };
        let names: Vec<&str> = metadata.fields.iter().map(|field| field.json).collect();
        assert_eq!(names, METADATA.iter().map(|(name, _)| *name).collect::<Vec<_>>());
    }

    #[test]
    fn a_reference_stands_alone() {
        let described = describe_own("metadata", json!({ "$ref": "#/a" }));
        assert_eq!(described["allOf"], json!([{ "$ref": "#/a" }]));
        assert_eq!(described["description"], "Standard object's metadata.");
        let other = json!({ "type": "string" });
        assert_eq!(describe("k8s.io/api/core/v1.Secret", "data", true, other.clone()), other);
        assert_eq!(describe("k8s.io/api/core/v1.SecretReference", "name", false, other.clone()), other);
    }
}
