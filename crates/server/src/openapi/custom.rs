//! Publishes the schemas of custom resources as their CRDs define them, including descriptions.

use coffer_crd::selectable::SelectableField;
use coffer_types::Value as Tree;
use coffer_types::codec::json;
use coffer_types::schema::{Shape, Type, lookup};
use serde_json::{Map, Value, json};

use super::descriptions::describe_own;
use super::schemas::{self, Components, reference};
use crate::resources::info::ResourceInfo;

/// Adds the OpenAPI schemas of a custom kind and of its list to `components`, and returns their names. `definition` is
/// the kind's CRD.
pub(super) fn add(
    info: &ResourceInfo,
    definition: Option<&Tree>,
    components: &mut Components,
) -> (String, String) {
    // A schema's name begins with the reversed group, as in `com.example.v1.Widget`.
    let reversed: Vec<&str> = info.group.rsplit('.').collect();
    let package = format!("{}.{}", reversed.join("."), info.version);
    let name = format!("{package}.{}", info.kind);
    let list = format!("{package}.{}", info.list_kind);
    // References to ObjectMeta and ListMeta, taken from an arbitrary built-in kind and its list.
    let object_meta = metadata_of("Namespace", components);
    let list_meta = metadata_of("NamespaceList", components);

    // The kind's schema is the one that the CRD has for this version, with Kubernetes' extensions spelled out in plain
    // OpenAPI, and with `apiVersion`, `kind` and `metadata`.
    let known = definition.and_then(|definition| of_version(definition, &info.version));
    let has_schema = known.is_some();
    let mut schema = known.unwrap_or_default();
    expand_extensions(&mut schema, &object_meta);
    schema.entry("type").or_insert_with(|| "object".into());
    // Without a schema, no field is listed. Otherwise kubectl would reject every field that is not.
    if has_schema {
        add_object_fields(&mut schema, &object_meta);
    }

    let selectable = definition.map(|definition| selectable_fields(definition, &info.version));
    let selectable = selectable.filter(|fields| !fields.is_empty());
    let kind_of = |kind: &str| json!([{ "group": info.group, "version": info.version, "kind": kind }]);
    schema.insert("x-kubernetes-group-version-kind".into(), kind_of(&info.kind));

    // Build the list's schema. Both schemas name the fields that a field selector can use.
    let mut list_schema = json!({
            "type": "object",
            "required": ["items"],
            "properties": {
                "apiVersion": describe_own("apiVersion", json!({ "type": "string" })),
                "kind": describe_own("kind", json!({ "type": "string" })),
                "metadata": describe_own("metadata", list_meta),
                "items": { "type": "array", "items": reference(&name) },
            },
            "x-kubernetes-group-version-kind": kind_of(&info.list_kind),
    });
    if let Some(fields) = selectable {
        schema.insert(SELECTABLE.into(), fields.clone().into());
        list_schema[SELECTABLE] = fields.into();
    }

    components.insert(name.clone(), schema.into());
    components.insert(list.clone(), list_schema);
    (name, list)
}

/// Converts the `openAPIV3Schema` of a CRD's version into the form that `/openapi/v3` serves, with the standard object
/// fields.
pub(super) fn published(schema: &Tree, components: &mut Components) -> Option<Value> {
    let mut schema = as_json(schema)?;
    let object_meta = metadata_of("Namespace", components);
    expand_extensions(&mut schema, &object_meta);
    add_object_fields(&mut schema, &object_meta);
    Some(schema.into())
}

const SELECTABLE: &str = "x-kubernetes-selectable-fields";

fn selectable_fields(definition: &Tree, version: &str) -> Vec<Value> {
    let versions = definition.at(&["spec", "versions"]).and_then(Tree::as_array).unwrap_or_default();
    let found = versions.iter().find(|one| one.str_at(&["name"]) == version);
    let fields = found.map(SelectableField::of_version).unwrap_or_default();
    fields.into_iter().map(|field| json!({ "fieldPath": field.name })).collect()
}

/// Returns a reference to the type of `metadata` in a core `kind`: ObjectMeta for an object, or ListMeta for a list.
fn metadata_of(kind: &str, components: &mut Components) -> Value {
    let field = lookup("", "v1", kind).and_then(|kind| kind.message.field("metadata"));
    match field.map(|field| field.shape) {
        Some(Shape::One(Type::Message(message))) => reference(&schemas::add(message, components)),
        _ => json!({ "type": "object" }),
    }
}

/// Adds `apiVersion`, `kind` and `metadata` to the properties of a schema.
fn add_object_fields(schema: &mut Map<String, Value>, object_meta: &Value) {
    let properties = schema.entry("properties").or_insert_with(|| Map::new().into());
    if let Value::Object(properties) = properties {
        for (field, own) in [
            ("apiVersion", json!({ "type": "string" })),
            ("kind", json!({ "type": "string" })),
            ("metadata", object_meta.clone()),
        ] {
            properties.insert(field.to_owned(), describe_own(field, own));
        }
    }
}

/// Expands `x-kubernetes-int-or-string` and `x-kubernetes-embedded-resource` into plain OpenAPI at every depth, as
/// upstream does for clients that do not know the extensions.
fn expand_extensions(schema: &mut Map<String, Value>, object_meta: &Value) {
    let extended = |schema: &Map<String, Value>, name: &str| schema.get(name) == Some(&Value::Bool(true));
    if extended(schema, "x-kubernetes-int-or-string") {
        schema.entry("anyOf").or_insert_with(|| json!([{ "type": "integer" }, { "type": "string" }]));
    }
    for (key, value) in schema.iter_mut() {
        match (key.as_str(), value) {
            ("properties", Value::Object(fields)) => {
                for field in fields.values_mut().filter_map(Value::as_object_mut) {
                    expand_extensions(field, object_meta);
                }
            }
            ("items" | "additionalProperties", Value::Object(inner)) => expand_extensions(inner, object_meta),
            _ => {}
        }
    }
    if extended(schema, "x-kubernetes-embedded-resource") {
        add_object_fields(schema, object_meta);
        if let Value::Array(required) = schema.entry("required").or_insert_with(|| json!([])) {
            for field in ["kind", "apiVersion"] {
                if !required.contains(&field.into()) {
                    required.push(field.into());
                }
            }
        }
    }
}

fn of_version(definition: &Tree, version: &str) -> Option<Map<String, Value>> {
    let versions = definition.at(&["spec", "versions"]).and_then(Tree::as_array)?;
    let found = versions.iter().find(|one| one.str_at(&["name"]) == version)?;
    as_json(found.at(&["schema", "openAPIV3Schema"])?)
}

fn as_json(schema: &Tree) -> Option<Map<String, Value>> {
    let mut text = Vec::new();
    json::encode_untyped(schema, &mut text);
    serde_json::from_slice(&text).ok()
}
