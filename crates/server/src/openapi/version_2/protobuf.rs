//! Encodes the OpenAPI v2 document as protobuf, in gnostic's `openapi.v2` messages
//! (github.com/google/gnostic-models).

use prost::encoding::{WireType, encode_key, encode_varint};
use serde_json::{Map, Value};

/// How a member of the OpenAPI v2 document is encoded as a protobuf field.
#[derive(Clone, Copy)]
enum Shape {
    Text,
    Bool,
    Int,
    Double,
    /// A list of strings, as a repeated field.
    Texts,
    /// A schema's `type`, which is a string or a list of them, in a wrapper message.
    Types,
    /// A list of arbitrary values, each as a YAML string. JSON is valid YAML.
    AnyValues,
    One(&'static Message),
    List(&'static Message),
    /// A JSON object, as a wrapper message whose repeated field 1 has the pairs of name and message.
    Named(&'static Message),
    /// A JSON object, as a wrapper message whose repeated field of this number has the pairs of name and message.
    NamedAs(u32, &'static Message),
    /// A message nested in `oneof` wrappers with these field numbers, the outermost first.
    Within(&'static [u32], &'static Message),
    /// A list of parameters, each in the wrappers for its location.
    Parameters,
}

struct Message {
    /// The JSON name, field number and shape of each member. The name "" stands for the whole value.
    members: &'static [(&'static str, u32, Shape)],
    /// The field number of the vendor extensions, whose names start with `x-`.
    extension: Option<u32>,
}

static DOCUMENT: Message = Message {
    members: &[
        ("swagger", 1, Shape::Text),
        ("info", 2, Shape::One(&INFO)),
        ("security", 12, Shape::List(&REQUIREMENT)),
        ("securityDefinitions", 13, Shape::NamedAs(1, &SECURITY)),
    ],
    extension: Some(16),
};
static INFO: Message =
    Message { members: &[("title", 1, Shape::Text), ("version", 2, Shape::Text)], extension: Some(7) };
static SECURITY: Message = Message { members: &[("", 2, Shape::One(&API_KEY))], extension: None };
static API_KEY: Message = Message {
    members: &[
        ("type", 1, Shape::Text),
        ("name", 2, Shape::Text),
        ("in", 3, Shape::Text),
        ("description", 4, Shape::Text),
    ],
    extension: Some(5),
};
static REQUIREMENT: Message = Message { members: &[("", 1, Shape::NamedAs(1, &TEXTS))], extension: None };
static TEXTS: Message = Message { members: &[("", 1, Shape::Texts)], extension: None };
static PATH_ITEM: Message = Message {
    members: &[
        ("get", 2, Shape::One(&OPERATION)),
        ("put", 3, Shape::One(&OPERATION)),
        ("post", 4, Shape::One(&OPERATION)),
        ("delete", 5, Shape::One(&OPERATION)),
        ("patch", 8, Shape::One(&OPERATION)),
        ("parameters", 9, Shape::Parameters),
    ],
    extension: Some(10),
};
static OPERATION: Message = Message {
    members: &[
        ("tags", 1, Shape::Texts),
        ("description", 3, Shape::Text),
        ("operationId", 5, Shape::Text),
        ("produces", 6, Shape::Texts),
        ("consumes", 7, Shape::Texts),
        ("parameters", 8, Shape::Parameters),
        ("responses", 9, Shape::Named(&RESPONSE_VALUE)),
        ("schemes", 10, Shape::Texts),
    ],
    extension: Some(13),
};
static RESPONSE_VALUE: Message = Message { members: &[("", 1, Shape::One(&RESPONSE))], extension: None };
static RESPONSE: Message = Message {
    members: &[("description", 1, Shape::Text), ("schema", 2, Shape::Within(&[1], &SCHEMA))],
    extension: Some(5),
};
static BODY: Message = Message {
    members: &[
        ("description", 1, Shape::Text),
        ("name", 2, Shape::Text),
        ("in", 3, Shape::Text),
        ("required", 4, Shape::Bool),
        ("schema", 5, Shape::One(&SCHEMA)),
    ],
    extension: Some(6),
};
static QUERY: Message = Message {
    members: &[
        ("required", 1, Shape::Bool),
        ("in", 2, Shape::Text),
        ("description", 3, Shape::Text),
        ("name", 4, Shape::Text),
        ("type", 6, Shape::Text),
        ("uniqueItems", 20, Shape::Bool),
    ],
    extension: Some(23),
};
static PATH: Message = Message {
    members: &[
        ("required", 1, Shape::Bool),
        ("in", 2, Shape::Text),
        ("description", 3, Shape::Text),
        ("name", 4, Shape::Text),
        ("type", 5, Shape::Text),
        ("uniqueItems", 19, Shape::Bool),
    ],
    extension: Some(22),
};
static SCHEMA: Message = Message {
    members: &[
        ("$ref", 1, Shape::Text),
        ("format", 2, Shape::Text),
        ("title", 3, Shape::Text),
        ("description", 4, Shape::Text),
        ("multipleOf", 6, Shape::Double),
        ("maximum", 7, Shape::Double),
        ("exclusiveMaximum", 8, Shape::Bool),
        ("minimum", 9, Shape::Double),
        ("exclusiveMinimum", 10, Shape::Bool),
        ("maxLength", 11, Shape::Int),
        ("minLength", 12, Shape::Int),
        ("pattern", 13, Shape::Text),
        ("maxItems", 14, Shape::Int),
        ("minItems", 15, Shape::Int),
        ("uniqueItems", 16, Shape::Bool),
        ("maxProperties", 17, Shape::Int),
        ("minProperties", 18, Shape::Int),
        ("required", 19, Shape::Texts),
        ("enum", 20, Shape::AnyValues),
        ("additionalProperties", 21, Shape::Within(&[1], &SCHEMA)),
        ("type", 22, Shape::Types),
        ("items", 23, Shape::Within(&[1], &SCHEMA)),
        ("properties", 25, Shape::Named(&SCHEMA)),
    ],
    extension: Some(31),
};

/// Encodes the OpenAPI v2 document from its `head`, and from results of [`paths`] and [`definitions`].
pub(super) fn document(head: &Value, paths: &[&[u8]], definitions: &[&[u8]]) -> Vec<u8> {
    let mut out = Vec::new();
    DOCUMENT.write(head, &mut out);
    for (number, parts) in [(8, paths), (9, definitions)] {
        encode_key(number, WireType::LengthDelimited, &mut out);
        encode_varint(parts.iter().map(|part| part.len() as u64).sum(), &mut out);
        parts.iter().for_each(|part| out.extend_from_slice(part));
    }
    out
}

/// Encodes some members of the document's `paths`.
pub(super) fn paths(members: &Map<String, Value>) -> Vec<u8> {
    pairs(2, &PATH_ITEM, members)
}

/// Encodes some members of the document's `definitions`.
pub(super) fn definitions(members: &Map<String, Value>) -> Vec<u8> {
    pairs(1, &SCHEMA, members)
}

/// Encodes each member as a pair of its name and a message, in the repeated field `number`.
fn pairs(number: u32, message: &Message, members: &Map<String, Value>) -> Vec<u8> {
    let mut out = Vec::new();
    for (name, value) in members {
        put_named(number, name, &mut out, |out| nested(2, out, |out| message.write(value, out)));
    }
    out
}

impl Message {
    fn write(&self, value: &Value, out: &mut Vec<u8>) {
        for (name, number, shape) in self.members {
            let member = if name.is_empty() { Some(value) } else { value.get(*name) };
            if let Some(member) = member {
                shape.write(*number, member, out);
            }
        }
        let members = self.extension.map(|number| (number, value.as_object()));
        if let Some((number, Some(members))) = members {
            for (name, value) in members.iter().filter(|(name, _)| name.starts_with("x-")) {
                put_named(number, name, out, |out| any(2, value, out));
            }
        }
    }
}

impl Shape {
    /// Appends the JSON `value` to `out` as the protobuf field `number`, in the encoding that this shape prescribes.
    /// `put` writes a field of bytes, and `nested` a field with the message that its closure writes.
    fn write(self, number: u32, value: &Value, out: &mut Vec<u8>) {
        match self {
            Self::Text => put(number, value.as_str().unwrap_or_default().as_bytes(), out),
            Self::Bool => varint(number, u64::from(value.as_bool().unwrap_or_default()), out),
            Self::Int => varint(number, value.as_i64().unwrap_or_default() as u64, out),
            Self::Double => {
                encode_key(number, WireType::SixtyFourBit, out);
                out.extend_from_slice(&value.as_f64().unwrap_or_default().to_le_bytes());
            }
            Self::Texts => {
                for text in items(value).filter_map(Value::as_str) {
                    put(number, text.as_bytes(), out);
                }
            }
            // A schema's `type` is a string or a list of strings, inside a wrapper message.
            Self::Types => nested(number, out, |out| match value.as_str() {
                Some(text) => put(1, text.as_bytes(), out),
                None => Self::Texts.write(1, value, out),
            }),
            Self::AnyValues => items(value).for_each(|value| any(number, value, out)),
            Self::One(message) => nested(number, out, |out| message.write(value, out)),
            Self::List(message) => {
                items(value).for_each(|value| nested(number, out, |out| message.write(value, out)))
            }
            // A JSON object becomes a wrapper with one pair of name and message for each member.
            Self::Named(message) => Self::NamedAs(1, message).write(number, value, out),
            Self::NamedAs(inner, message) => {
                put(
                    number,
                    &value.as_object().map(|members| pairs(inner, message, members)).unwrap_or_default(),
                    out,
                );
            }
            // The message is nested in one `oneof` wrapper for each field number in the list.
            Self::Within(&[], message) => nested(number, out, |out| message.write(value, out)),
            Self::Within([first, rest @ ..], message) => {
                nested(number, out, |out| Self::Within(rest, message).write(*first, value, out));
            }
            Self::Parameters => {
                for parameter in items(value) {
                    // The wrappers select a parameter rather than a reference, and then its location.
                    let (choice, message): (&'static [u32], _) = match parameter["in"].as_str() {
                        Some("body") => (&[1, 1], &BODY),
                        Some("path") => (&[1, 2, 4], &PATH),
                        _ => (&[1, 2, 3], &QUERY),
                    };
                    Self::Within(choice, message).write(number, parameter, out);
                }
            }
        }
    }
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn put(number: u32, bytes: &[u8], out: &mut Vec<u8>) {
    encode_key(number, WireType::LengthDelimited, out);
    encode_varint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

fn varint(number: u32, value: u64, out: &mut Vec<u8>) {
    encode_key(number, WireType::Varint, out);
    encode_varint(value, out);
}

fn nested(number: u32, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let mut inner = Vec::new();
    write(&mut inner);
    put(number, &inner, out);
}

/// Writes a nested message that has `name` as field 1, followed by what `write` adds.
fn put_named(number: u32, name: &str, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    nested(number, out, |out| {
        put(1, name.as_bytes(), out);
        write(out);
    });
}

/// Writes a value as gnostic's `Any`, whose field 2 holds YAML.
fn any(number: u32, value: &Value, out: &mut Vec<u8>) {
    nested(number, out, |out| put(2, value.to_string().as_bytes(), out));
}
