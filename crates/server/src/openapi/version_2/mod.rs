//! Converts the paths and schemas of OpenAPI v3 into one OpenAPI v2 document.

mod protobuf;
mod schema;

use std::sync::Arc;

use serde_json::{Map, Value, json};

use super::schemas::Components;
use crate::discovery::version::MINOR_VERSION;

/// An encoding of the v2 document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    Json,
    Protobuf,
}

impl Format {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Json => "/openapi/v2 as JSON",
            Self::Protobuf => "/openapi/v2 as protobuf",
        }
    }
}

/// The encoded members that some resources add to the document's `paths` and `definitions`.
pub(crate) struct Part {
    paths: Box<[u8]>,
    definitions: Box<[u8]>,
}

impl Part {
    /// Converts paths and schemas of OpenAPI v3, and encodes them.
    pub(super) fn new(paths: Map<String, Value>, components: Components, format: Format) -> Self {
        let paths = Map::from_iter(paths.into_iter().map(|(path, item)| (path, path_item(item))));
        let definitions = Map::from_iter(components.into_iter().map(|(name, definition)| {
            let definition = schema::definition(&name, definition);
            (name, definition)
        }));
        let [paths, definitions] = match format {
            Format::Json => [paths, definitions].map(json_members),
            Format::Protobuf => [protobuf::paths(&paths), protobuf::definitions(&definitions)],
        };
        Self { paths: paths.into(), definitions: definitions.into() }
    }
}

/// Encodes a JSON object without its braces.
fn json_members(object: Map<String, Value>) -> Vec<u8> {
    let json = Value::Object(object).to_string();
    json.as_bytes()[1..json.len() - 1].to_vec()
}

/// Assembles the v2 document from parts in its format.
pub(super) fn document(parts: &[Arc<Part>], format: Format) -> Vec<u8> {
    let paths = Vec::from_iter(parts.iter().map(|part| &*part.paths));
    let definitions = Vec::from_iter(parts.iter().map(|part| &*part.definitions));
    if format == Format::Protobuf {
        return protobuf::document(&head(), &paths, &definitions);
    }

    let mut json = head().to_string().into_bytes();
    json.pop();
    for (opening, members) in [(r#","paths":{"#, paths), (r#"},"definitions":{"#, definitions)] {
        json.extend_from_slice(opening.as_bytes());
        for (index, members) in members.into_iter().filter(|members| !members.is_empty()).enumerate() {
            json.extend((0 < index).then_some(b','));
            json.extend_from_slice(members);
        }
    }
    json.extend_from_slice(b"}}");
    json
}

/// Returns the v2 document without `paths` and `definitions`.
fn head() -> Value {
    json!({
        "swagger": "2.0",
        "info": { "title": "Kubernetes", "version": MINOR_VERSION },
        "securityDefinitions": {
            "BearerToken": {
                "description": "Bearer Token authentication",
                "type": "apiKey",
                "name": "authorization",
                "in": "header",
            },
        },
        "security": [{ "BearerToken": [] }],
    })
}

fn path_item(mut item: Value) -> Value {
    if let Value::Object(members) = &mut item {
        for (key, value) in members {
            match key.as_str() {
                "parameters" => parameters(value),
                _ => operation(value),
            }
        }
    }
    item
}

/// Moves the `schema` of each parameter into the parameter itself, as v2 requires.
fn parameters(all: &mut Value) {
    for parameter in all.as_array_mut().into_iter().flatten().filter_map(Value::as_object_mut) {
        if let Some(Value::Object(schema)) = parameter.remove("schema") {
            parameter.extend(schema);
        }
    }
}

/// Converts an operation to v2. Its request body becomes a parameter, and its media types move to `consumes` and
/// `produces`.
fn operation(operation: &mut Value) {
    let Value::Object(members) = operation else { return };
    let mut produces = Vec::new();
    for response in members["responses"].as_object_mut().into_iter().flat_map(Map::values_mut) {
        let (media, schema) = content(response);
        if let (Some(schema), Value::Object(response)) = (schema, response) {
            response.insert("schema".into(), schema);
            produces = media;
        }
    }

    let mut consumes = match produces.iter().any(|media| media == PROTOBUF) {
        true => vec![json!("*/*")],
        false => produces.clone(),
    };
    let mut own_parameters = members.remove("parameters").unwrap_or_else(|| json!([]));
    parameters(&mut own_parameters);
    if let (Some(mut body), Value::Array(own_parameters)) =
        (members.remove("requestBody"), &mut own_parameters)
    {
        let (media, schema) = content(&mut body);
        consumes = media;
        let mut parameter = json!({ "name": "body", "in": "body", "schema": schema });
        if body["required"] == true {
            parameter["required"] = true.into();
        }
        own_parameters.insert(0, parameter);
    }
    if own_parameters.as_array().is_some_and(|own_parameters| !own_parameters.is_empty()) {
        members.insert("parameters".into(), own_parameters);
    }

    members.insert("consumes".into(), consumes.into());
    members.insert("produces".into(), produces.into());
    members.insert("schemes".into(), json!(["https"]));
}

const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";

/// Removes `content` from a response or request body, and returns its media types and the schema that they share.
fn content(holder: &mut Value) -> (Vec<Value>, Option<Value>) {
    let Some(Value::Object(content)) = holder.as_object_mut().and_then(|members| members.remove("content"))
    else {
        return (Vec::new(), None);
    };
    let media = content.keys().map(|media| media.as_str().into()).collect();
    let mut schema = content.into_values().next().map(|mut media| media["schema"].take());
    if let Some(schema) = &mut schema {
        schema::convert(schema);
    }
    (media, schema)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_is_a_parameter_and_media_types_stand_beside() {
        let paths = json!({ "/a/{name}": {
            "parameters": [{ "name": "name", "in": "path", "required": true, "schema": { "type": "string", "uniqueItems": true } }],
            "put": {
                "operationId": "replaceA",
                "parameters": [{ "name": "dryRun", "in": "query", "schema": { "type": "string", "uniqueItems": true } }],
                "requestBody": { "required": true, "content": { "*/*": { "schema": { "$ref": "#/components/schemas/A" } } } },
                "responses": {
                    "200": { "description": "OK", "content": {
                        "application/json": { "schema": { "$ref": "#/components/schemas/A" } },
                        "application/vnd.kubernetes.protobuf": { "schema": { "$ref": "#/components/schemas/A" } },
                    } },
                    "401": { "description": "Unauthorized" },
                },
            },
        } });
        let paths = paths.as_object().expect("an object").clone();
        let json = document(&[Part::new(paths, Map::new(), Format::Json).into()], Format::Json);
        let document: Value = serde_json::from_slice(&json).expect("JSON");
        assert_eq!(
            document["paths"]["/a/{name}"],
            json!({
                "parameters": [{ "name": "name", "in": "path", "required": true, "type": "string", "uniqueItems": true }],
                "put": {
                    "operationId": "replaceA",
                    "consumes": ["*/*"],
                    "produces": ["application/json", "application/vnd.kubernetes.protobuf"],
                    "schemes": ["https"],
                    "parameters": [
                        { "name": "body", "in": "body", "required": true, "schema": { "$ref": "#/definitions/A" } },
                        { "name": "dryRun", "in": "query", "type": "string", "uniqueItems": true },
                    ],
                    "responses": {
                        "200": { "description": "OK", "schema": { "$ref": "#/definitions/A" } },
                        "401": { "description": "Unauthorized" },
                    },
                },
            })
        );
    }
}
