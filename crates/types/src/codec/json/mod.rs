//! JSON as Kubernetes reads and writes it. Errors have Go's messages, names are case-sensitive, integers stay
//! distinct from floats, base64 is decoded leniently, and fields are written in Go's order.

mod encode;
mod node;
mod parse;
mod typed;

pub use encode::{encode, encode_fields, encode_line, encode_pretty, encode_untyped};
pub(crate) use node::{Node, Strict};
pub(crate) use parse::parse;

use super::DecodeError;
use crate::schema::Message;
use crate::{Value, meta};

/// A decoded object, and the unknown and duplicate fields that strict decoding would reject.
#[derive(Debug, Clone, PartialEq)]
pub struct Decoded {
    /// The decoded object. One of a built-in kind has exactly the fields that Go's JSON encoding of it would show.
    pub object: Value,
    /// Messages such as `unknown field "spec.x"` and `duplicate field "data.a"`, in order of appearance.
    pub strict_errors: Vec<String>,
}

/// Decodes an object of a built-in kind.
pub fn decode(message: &'static Message, bytes: &[u8]) -> Result<Decoded, DecodeError> {
    typed::decode(message, parse(bytes)?)
}

/// Decodes already parsed JSON or YAML as an object of a built-in kind.
pub(crate) fn decode_node(message: &'static Message, node: Node<'_>) -> Result<Decoded, DecodeError> {
    typed::decode(message, node)
}

/// Decodes any JSON without a schema. The only strict errors are therefore duplicate fields.
pub fn decode_untyped(bytes: &[u8]) -> Result<Decoded, DecodeError> {
    parse(bytes)?.into_untyped()
}

/// Decodes an untyped tree, such as a patched object or a YAML document, as an object of a built-in kind.
pub fn retype(message: &'static Message, object: &Value) -> Result<Decoded, DecodeError> {
    typed::decode(message, Node::from_value(object))
}

/// Returns the `apiVersion` and `kind` of a JSON object, with "" for an absent one.
pub fn peek_type(bytes: &[u8]) -> Result<(String, String), DecodeError> {
    Document::parse(bytes)?.type_meta()
}

/// Parsed JSON, whose type can be checked before it is decoded.
pub struct Document<'a>(Node<'a>);

impl<'a> Document<'a> {
    /// Parses JSON without applying a schema yet. A syntax error gets upstream's message `couldn't get version/kind`.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        parse(bytes).map(Self).map_err(|error| no_type(error.0))
    }

    /// Returns the document's `apiVersion` and `kind`, with "" for an absent one.
    pub fn type_meta(&self) -> Result<(String, String), DecodeError> {
        type_meta(&self.0)
    }

    /// Decodes the document as an object of a built-in kind.
    pub fn decode(self, message: &'static Message) -> Result<Decoded, DecodeError> {
        typed::decode(message, self.0)
    }
}

fn no_type(why: String) -> DecodeError {
    DecodeError::new(format!("couldn't get version/kind; json parse error: {why}"))
}

/// Reads the `apiVersion` and `kind` of parsed JSON, with "" for an absent one. Errors have Go's wording.
fn type_meta(node: &Node<'_>) -> Result<(String, String), DecodeError> {
    let members = match node {
        Node::Null => return Ok(Default::default()),
        Node::Object(members) => members,
        other => {
            return Err(no_type(format!(
                "json: cannot unmarshal {} into Go value of type struct {{ APIVersion string \
                 \"json:\\\"apiVersion,omitempty\\\"\"; Kind string \"json:\\\"kind,omitempty\\\"\" }}",
                other.kind()
            )));
        }
    };

    let mut api_version = String::new();
    let mut kind = String::new();
    for (key, value) in members {
        let target = match &**key {
            "apiVersion" => &mut api_version,
            "kind" => &mut kind,
            _ => continue,
        };
        match value {
            Node::Null => {}
            Node::String(text) => *target = text.clone().into_owned(),
            other => {
                let what = other.kind();
                return Err(no_type(format!(
                    "json: cannot unmarshal {what} into Go struct field .{key} of type string"
                )));
            }
        }
    }

    let slashes = api_version.matches('/').count();
    if slashes > 1 {
        return Err(DecodeError::new(format!("unexpected GroupVersion string: {api_version}")));
    }
    // "group/" alone has no version; Go reads it as it is.
    let (group, version) = meta::split_api_version(&api_version);
    Ok((meta::api_version(group, version), kind))
}
