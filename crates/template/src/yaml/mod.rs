//! Reads rendered YAML.

mod position;
pub(crate) mod scalars;

use std::collections::BTreeMap;

use coffer_types::codec::{DecodeError, json, yaml};
use coffer_types::{SecretBytes, Value};

pub use position::{Outline, SyntaxError, diagnose, position};

/// Why a document cannot be converted to JSON. It contains nothing of the document, which the parser's message can quote.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidDocument {
    /// It is no valid YAML.
    #[error("error converting YAML to JSON: yaml: {}invalid YAML", .line.map(|it| format!("line {it}: ")).unwrap_or_default())]
    Syntax {
        /// The number of the line, if the parser names one.
        line: Option<usize>,
    },
    /// It has too many levels.
    #[error("error converting YAML to JSON: nested too deeply")]
    TooDeep,
}

/// Reads the output of a `KeysAndValues` template: a map of scalars.
///
/// Numbers and booleans keep their text, such as `007` and `yes`.
/// The error contains nothing of the document.
pub fn string_map(document: &[u8]) -> Result<BTreeMap<String, SecretBytes>, String> {
    let quoted = scalars::as_strings(document);
    let members =
        match yaml::decode_string_map(quoted.expose()).map_err(|error| syntax_error(&error).to_string())? {
            Value::Null => return Ok(BTreeMap::new()),
            Value::Object(members) => members,
            other => return Err(type_error(&other, "map[string]string")),
        };
    let entries = members.into_iter().map(|(key, value)| match value {
        Value::Null => Ok((key, SecretBytes::new(Vec::new()))),
        Value::String(text) => Ok((key, text.into())),
        other => Err(type_error(&other, "string")),
    });
    entries.collect()
}

/// Converts one YAML document to JSON.
pub fn to_json(document: &[u8]) -> Result<serde_json::Value, InvalidDocument> {
    convert(yaml::decode_untyped(document))
}

/// [`to_json`] for the output of a template. A scalar that `is_inserted` becomes a string if it would lose a digit as
/// a number, such as `007`. So does any number that 64 bits cannot hold. The others follow YAML's rules.
pub fn rendered_to_json(
    document: &[u8],
    is_inserted: impl Fn(&str) -> bool,
) -> Result<serde_json::Value, InvalidDocument> {
    to_json(scalars::quote_inexact(document, is_inserted).expose())
}

/// Converts every document of a YAML stream to JSON.
pub fn documents(stream: &[u8]) -> Result<Vec<serde_json::Value>, InvalidDocument> {
    yaml::documents(stream).map(convert).collect()
}

fn convert(decoded: Result<json::Decoded, DecodeError>) -> Result<serde_json::Value, InvalidDocument> {
    let mut compact = Vec::new();
    json::encode_untyped(&decoded.map_err(|error| syntax_error(&error))?.object, &mut compact);
    serde_json::from_slice(&compact).map_err(|_| InvalidDocument::TooDeep)
}

pub(crate) fn syntax_error(error: &DecodeError) -> InvalidDocument {
    let line =
        error.0.strip_prefix("yaml: line ").and_then(|rest| rest.split(':').next()?.parse::<usize>().ok());
    InvalidDocument::Syntax { line }
}

pub(crate) fn type_error(found: &Value, wanted: &str) -> String {
    let found = found.json_kind();
    format!(
        "error unmarshaling JSON: while decoding JSON: json: cannot unmarshal {found} into Go value of type {wanted}"
    )
}
