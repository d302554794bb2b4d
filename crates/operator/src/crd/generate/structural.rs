//! Converts JSON Schema, as schemars writes it, to the structural subset that CRDs allow.

use serde_json::{Map, Value as Json, json};

type Node = Map<String, Json>;

/// Marks a zero-valued default that belongs in the CRD. Other zero values only come from `#[serde(default)]`.
const KEEP_DEFAULT: &str = "x-keep-default";
const FORMATS: [&str; 4] = ["byte", "date-time", "int32", "int64"];

pub(super) fn convert(root: &Json) -> Json {
    node(root, root)
}

/// Converts one schema and everything below it. `root` is the document in which references are resolved.
fn node(schema: &Json, root: &Json) -> Json {
    let mut out = resolve(schema, root);
    for keyword in ["$schema", "$defs", "definitions", "title", "writeOnly", "readOnly", "deprecated"] {
        out.remove(keyword);
    }
    remove_null(&mut out);
    if !out.contains_key(KEEP_DEFAULT) && out.get("default").is_some_and(is_zero) {
        out.remove("default");
    }
    out.retain(|keyword, value| match keyword.as_str() {
        "format" => FORMATS.iter().any(|format| value == format),
        "additionalProperties" => *value != false,
        _ => true,
    });

    for (keyword, value) in &mut out {
        match (keyword.as_str(), value) {
            ("properties", Json::Object(fields)) => {
                fields.values_mut().for_each(|field| *field = node(field, root));
            }
            ("items" | "additionalProperties", child) => *child = node(child, root),
            ("required", Json::Array(names)) => names.sort_by_key(Json::to_string),
            ("description", Json::String(text)) => {
                *text = text.split_whitespace().collect::<Vec<_>>().join(" ")
            }
            _ => {}
        }
    }

    if out.contains_key("x-kubernetes-int-or-string") {
        out.remove("type");
        out.insert("anyOf".to_owned(), json!([{"type": "integer"}, {"type": "string"}]));
    } else if !out.contains_key("type") {
        out.insert("x-kubernetes-preserve-unknown-fields".to_owned(), true.into());
    }
    out.into()
}

/// Inlines references, options and documented enum variants. A field's keywords win over those of its type.
fn resolve(schema: &Json, root: &Json) -> Node {
    let mut own = schema.as_object().cloned().unwrap_or_default();
    let mut out = Node::new();
    if let Some(Json::String(reference)) = own.remove("$ref") {
        out = resolve(root.pointer(&reference[1..]).expect("a reference within the schema"), root);
    }
    if let Some(value) = own.remove("const") {
        own.insert("enum".to_owned(), json!([value]));
    }

    for keyword in ["allOf", "anyOf", "oneOf"] {
        let Some(Json::Array(choices)) = own.remove(keyword) else { continue };
        let mut choices: Vec<Node> = choices
            .iter()
            .filter(|choice| choice["type"] != "null")
            .map(|choice| resolve(choice, root))
            .collect();
        if choices.len() == 1 {
            out.append(&mut choices[0]);
        } else if choices.iter().all(|choice| choice.contains_key("properties")) {
            // An enum with data is an object with exactly one of these members.
            let members = choices.iter().filter_map(|choice| choice["properties"].as_object()).flatten();
            let members: Node = members.map(|(name, member)| (name.clone(), member.clone())).collect();
            out.insert("type".to_owned(), "object".into());
            out.insert("properties".to_owned(), members.into());
            out.extend(["minProperties", "maxProperties"].map(|limit| (limit.to_owned(), 1.into())));
        } else if !own.contains_key("x-kubernetes-int-or-string") {
            let values = choices.iter().flat_map(|choice| {
                choice
                    .get("enum")
                    .and_then(Json::as_array)
                    .unwrap_or_else(|| panic!("not structural: {schema}"))
            });
            out.insert("enum".to_owned(), values.cloned().collect());
            out.insert("type".to_owned(), "string".into());
        }
    }

    out.append(&mut own);
    out
}

/// An optional field is absent in Kubernetes, not null.
fn remove_null(schema: &mut Node) {
    if let Some(Json::Array(types)) = schema.get("type") {
        let kind = types.iter().find(|kind| *kind != "null").cloned().unwrap_or_default();
        schema.insert("type".to_owned(), kind);
    }
    if let Some(Json::Array(values)) = schema.get_mut("enum") {
        values.retain(|value| !value.is_null());
    }
}

fn is_zero(value: &Json) -> bool {
    match value {
        Json::Object(fields) => fields.values().all(is_zero),
        other => [json!(null), json!(""), json!(false), json!(0), json!([])].contains(other),
    }
}

/// Removes the [`KEEP_DEFAULT`] markers. This is the last step, after converted schemas have been nested in each
/// other.
pub(super) fn remove_markers(value: &mut Json) {
    if let Json::Object(fields) = value {
        fields.remove(KEEP_DEFAULT);
        fields.values_mut().for_each(remove_markers);
    }
}
