//! Converts the paths and schemas of OpenAPI v3 into one OpenAPI v2 document.

mod protobuf;
mod schema;

use serde_json::{Map, Value, json};

use super::schemas::Components;
use crate::discovery::version::MINOR_VERSION;

pub(super) use protobuf::encode;

/// Builds the v2 document from the paths and schemas of all v3 documents.
pub(super) fn document(paths: Map<String, Value>, components: Components) -> Value {
    json!({
        "swagger": "2.0",
        "info": { "title": "Kubernetes", "version": MINOR_VERSION },
        "paths": paths.into_iter().map(|(path, item)| (path, path_item(item))).collect::<Map<_, _>>(),
        "definitions": components
            .into_iter()
            .map(|(name, definition)| {
                let definition = schema::definition(&name, definition);
                (name, definition)
            })
            .collect::<Map<_, _>>(),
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
        let document = document(paths, Map::new());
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
