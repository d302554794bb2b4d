//! The schemas of built-in kinds, generated from the tables that the codecs use.
//!
//! Most fields have no description, because upstream's prose is not copied.

use coffer_types::schema::{Field, Kind, ListType, Message, Shape, Type, Union, kinds};
use serde_json::{Map, Value, json};

use super::descriptions::describe;

/// The `components.schemas` of a document. It has only the schemas that the document's paths refer to.
pub(super) type Components = Map<String, Value>;

/// Adds the OpenAPI schema of a built-in type and of every type that it refers to, and returns its name.
pub(super) fn add(message: &'static Message, components: &mut Components) -> String {
    let name = component_name(message.name);
    if !components.contains_key(&name) {
        // The placeholder ends the recursion for a type that contains itself.
        components.insert(name.clone(), Value::Null);
        let schema = of_message(message, components);
        components.insert(name.clone(), schema);
    }
    name
}

/// Adds the schema of a built-in kind and returns its name, or `None` if there is no such kind.
pub(super) fn add_kind(
    group: &str,
    version: &str,
    kind: &str,
    components: &mut Components,
) -> Option<String> {
    coffer_types::schema::lookup(group, version, kind).map(|kind| add(kind.message, components))
}

/// Shortens the `x-kubernetes-group-version-kind` of kinds that every group has, such as DeleteOptions, to the core
/// group and the document's own.
pub(super) fn name_for(group: &str, version: &str, components: &mut Components) {
    const META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.";
    for (_, schema) in components.iter_mut().filter(|(name, _)| name.starts_with(META)) {
        if let Some(named) = schema.get_mut("x-kubernetes-group-version-kind").and_then(Value::as_array_mut) {
            named
                .retain(|kind| kind["group"] == "" || (kind["group"] == group && kind["version"] == version));
        }
    }
}

/// Builds a `$ref` to the schema with this name.
pub(super) fn reference(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}

/// Converts a Go type name into a schema name, such as `k8s.io/api/core/v1.Secret` into `io.k8s.api.core.v1.Secret`.
fn component_name(go: &str) -> String {
    let (domain, rest) = go.split_once('/').unwrap_or(("", go));
    let domain: Vec<&str> = domain.rsplit('.').collect();
    format!("{}.{}", domain.join("."), rest.replace('/', "."))
}

fn of_message(message: &'static Message, components: &mut Components) -> Value {
    let mut properties = Map::new();
    let mut required = Vec::new();
    properties_of(message, &mut properties, &mut required, components);

    let mut schema = Map::new();
    schema.insert("type".into(), "object".into());
    if !properties.is_empty() {
        schema.insert("properties".into(), properties.into());
    }
    if !required.is_empty() {
        schema.insert("required".into(), required.into());
    }
    if message.atomic {
        schema.insert("x-kubernetes-map-type".into(), "atomic".into());
    }
    let named: Vec<Value> =
        kinds().iter().filter(|kind| std::ptr::eq(kind.message, message)).map(group_version_kind).collect();
    if !named.is_empty() {
        schema.insert("x-kubernetes-group-version-kind".into(), named.into());
    }
    schema.into()
}

fn group_version_kind(kind: &Kind) -> Value {
    json!({ "group": kind.group, "version": kind.version, "kind": kind.kind })
}

fn properties_of(
    message: &'static Message,
    properties: &mut Map<String, Value>,
    required: &mut Vec<Value>,
    components: &mut Components,
) {
    let is_object = message.field("apiVersion").is_some() && message.field("metadata").is_some();
    for field in message.fields {
        match field.inlined() {
            Some(inner) => properties_of(inner, properties, required, components),
            None => {
                let schema = property(message, field, components);
                let schema = describe(message.name, field.json, is_object, schema);
                properties.insert(field.json.to_owned(), schema);
                if field.required {
                    required.push(field.json.into());
                }
            }
        }
    }
}

/// Builds the OpenAPI schema of one field of the built-in type `owner`: a single value, a list or a map, with the
/// extensions that say how patches merge it.
fn property(owner: &'static Message, field: &Field, components: &mut Components) -> Value {
    match field.shape {
        Shape::One(one) => {
            let mut schema = of_type(owner, one, components);
            add_enum(&mut schema, field);
            if let Some(default) = default_of(field, one) {
                // A `$ref` must have no sibling keys.
                if schema.get("$ref").is_some() {
                    schema = json!({ "allOf": [schema] });
                }
                set(&mut schema, "default", default);
            }
            // `field.patch` has the field's merge markers. A type that is atomic itself needs no marker on the field.
            if field.patch.atomic && !matches!(one, Type::Message(message) if message.atomic) {
                set(&mut schema, "x-kubernetes-map-type", "atomic".into());
            }
            // Bytes are a list in Go, and can be marked as one.
            if field.patch.listed {
                set(&mut schema, "x-kubernetes-list-type", "atomic".into());
            }
            add_patch_extensions(&mut schema, field);
            schema
        }
        Shape::List(item) => {
            let mut items = of_type(owner, item, components);
            add_enum(&mut items, field);
            let mut schema = json!({ "type": "array", "items": items });
            match field.patch.list {
                ListType::Set => set(&mut schema, "x-kubernetes-list-type", "set".into()),
                ListType::Map => set(&mut schema, "x-kubernetes-list-type", "map".into()),
                // Lists are atomic by default, which is published only if the field has an explicit marker (`listed`).
                ListType::Atomic if field.patch.listed => {
                    set(&mut schema, "x-kubernetes-list-type", "atomic".into());
                }
                ListType::Atomic => {}
            }
            if !field.patch.list_keys.is_empty() {
                set(&mut schema, "x-kubernetes-list-map-keys", json!(field.patch.list_keys));
            }
            add_patch_extensions(&mut schema, field);
            schema
        }
        Shape::Map(value) => {
            let mut values = of_type(owner, value, components);
            add_enum(&mut values, field);
            let mut schema = json!({ "type": "object", "additionalProperties": values });
            if field.patch.atomic {
                set(&mut schema, "x-kubernetes-map-type", "atomic".into());
            }
            add_patch_extensions(&mut schema, field);
            schema
        }
    }
}

fn set(schema: &mut Value, key: &str, value: Value) {
    if let Value::Object(members) = schema {
        members.insert(key.to_owned(), value);
    }
}

fn add_enum(schema: &mut Value, field: &Field) {
    if !field.values.is_empty() {
        set(schema, "enum", json!(field.values));
    }
}

/// Adds the extensions that say how a strategic merge patch treats the field.
fn add_patch_extensions(schema: &mut Value, field: &Field) {
    let patch = &field.patch;
    if !patch.merge_key.is_empty() {
        set(schema, "x-kubernetes-patch-merge-key", patch.merge_key.into());
    }
    let strategies: Vec<&str> = [(patch.merge, "merge"), (patch.retain_keys, "retainKeys")]
        .into_iter()
        .filter_map(|(used, name)| used.then_some(name))
        .collect();
    if !strategies.is_empty() {
        set(schema, "x-kubernetes-patch-strategy", strategies.join(",").into());
    }
}

/// Returns a field's `default`: the declared one, or else Go's zero value if JSON always includes the field.
fn default_of(field: &Field, one: Type) -> Option<Value> {
    if !field.patch.default.is_empty() {
        return serde_json::from_str(field.patch.default).ok();
    }
    if field.optional {
        return None;
    }
    match one {
        Type::Message(message) if !message.fields.is_empty() => Some(json!({})),
        _ if field.omit_empty => None,
        Type::String => Some("".into()),
        Type::Bool => Some(false.into()),
        Type::Int32 | Type::Int64 => Some(0.into()),
        Type::Double => Some(0.0.into()),
        _ => None,
    }
}

/// The schema names of apimachinery's types that have a JSON encoding of their own.
const TIME: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.Time";
const MICRO_TIME: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.MicroTime";
const FIELDS_V1: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.FieldsV1";
pub(super) const INT_OR_STRING: &str = "io.k8s.apimachinery.pkg.util.intstr.IntOrString";
pub(super) const QUANTITY: &str = "io.k8s.apimachinery.pkg.api.resource.Quantity";
const RAW_EXTENSION: &str = "io.k8s.apimachinery.pkg.runtime.RawExtension";

fn of_type(owner: &'static Message, one: Type, components: &mut Components) -> Value {
    let named = |name: &str, schema: Value, components: &mut Components| {
        components.entry(name.to_owned()).or_insert(schema);
        reference(name)
    };
    match one {
        Type::String => json!({ "type": "string" }),
        Type::Bytes => json!({ "type": "string", "format": "byte" }),
        Type::Int32 => json!({ "type": "integer", "format": "int32" }),
        Type::Int64 => json!({ "type": "integer", "format": "int64" }),
        Type::Double => json!({ "type": "number", "format": "double" }),
        Type::Bool => json!({ "type": "boolean" }),
        Type::Time => named(TIME, json!({ "type": "string", "format": "date-time" }), components),
        Type::MicroTime => named(MICRO_TIME, json!({ "type": "string", "format": "date-time" }), components),
        Type::FieldsV1 => named(FIELDS_V1, json!({ "type": "object" }), components),
        Type::RawExtension => named(RAW_EXTENSION, json!({ "type": "object" }), components),
        Type::Quantity => {
            named(QUANTITY, json!({ "oneOf": [{ "type": "string" }, { "type": "number" }] }), components)
        }
        Type::IntOrString => {
            let schema =
                json!({ "format": "int-or-string", "oneOf": [{ "type": "integer" }, { "type": "string" }] });
            named(INT_OR_STRING, schema, components)
        }
        Type::StringList => json!({ "type": "array", "items": { "type": "string" } }),
        Type::RawJson => named(&sibling_name(owner, "JSON"), json!({}), components),
        Type::Any => json!({}),
        Type::Either(union, _) => {
            let name = match union {
                Union::Bool => "JSONSchemaPropsOrBool",
                Union::List => "JSONSchemaPropsOrArray",
                Union::Strings => "JSONSchemaPropsOrStringArray",
            };
            named(&sibling_name(owner, name), json!({}), components)
        }
        Type::Message(message) => reference(&add(message, components)),
    }
}

/// Returns the schema name of the type `name` in the same Go package as `owner`.
fn sibling_name(owner: &'static Message, name: &str) -> String {
    let own = component_name(owner.name);
    let package = own.rsplit_once('.').map_or("", |(package, _)| package);
    format!("{package}.{name}")
}
