//! Strict decoding of a configuration file against a table of its fields.

use std::fmt;

use coffer_types::Value;
use coffer_types::codec::json::{self, Decoded};
use coffer_types::codec::yaml;
use coffer_types::encoding::to_utf8;
use coffer_types::go::duration;
use coffer_types::go::quote::go_quote;
use coffer_types::meta::{Meta as _, split_api_version};
use coffer_types::validation::field::{FieldErrors, aggregate};

use crate::strict::{At, Strict};

/// Returns whether a path is a regular file, or an error such as `stat /x: no such file or directory`.
pub type Stat<'a> = &'a dyn Fn(&str) -> Result<bool, String>;

/// Returns the content of a file.
pub type Read<'a> = &'a dyn Fn(&std::path::Path) -> std::io::Result<Vec<u8>>;

/// The start of an error about unknown or duplicate fields.
pub(crate) const STRICT_PREFIX: &str = "strict decoding error: ";

/// The reason that a configuration file was rejected. `Display` is upstream's message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rejected {
    /// A syntax error, a wrong kind or type, or an unknown or duplicate field.
    Decode(String),
    /// Fields that fail validation.
    Invalid(FieldErrors),
    /// An error that names no field.
    Other(String),
}

impl Rejected {
    /// Fails with `errors`, if there are any.
    pub(crate) fn unless_empty(errors: FieldErrors) -> Result<(), Self> {
        if errors.is_empty() { Ok(()) } else { Err(Self::Invalid(errors)) }
    }
}

impl fmt::Display for Rejected {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Decode(message) | Self::Other(message) => formatter.write_str(message),
            Self::Invalid(errors) => formatter.write_str(&aggregate(errors)),
        }
    }
}

impl std::error::Error for Rejected {}

/// The fields of a struct, by JSON name.
pub(crate) type Fields = &'static [(&'static str, Shape)];

/// The type of a field. Every type accepts `null`.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Shape {
    String,
    Bool,
    Int32,
    /// A Go duration, such as `5m`.
    Duration,
    /// An embedded document, which has a schema of its own.
    Any,
    List(&'static Shape),
    /// A struct, with its fields and the Go name that type errors show.
    Struct(&'static str, Fields),
}

/// One kind of configuration file.
pub(crate) struct Schema {
    pub(crate) kind: &'static str,
    pub(crate) api_versions: &'static [&'static str],
    /// The top-level fields, except `apiVersion` and `kind`.
    pub(crate) fields: Fields,
}

impl Schema {
    /// Parses JSON or YAML and checks its kind, field names and types.
    pub(crate) fn decode(&self, bytes: &[u8]) -> Result<Value, Rejected> {
        self.check(parse(bytes)?)
    }

    /// Checks the kind, field names and types of a parsed document.
    pub(crate) fn check(&self, document: Decoded) -> Result<Value, Rejected> {
        self.check_types(&document.object)?.finish(document.strict_errors).map_err(Rejected::Decode)?;
        Ok(document.object)
    }

    /// Checks the kind and the types of a parsed document, and accepts unknown and duplicate fields.
    pub(crate) fn check_leniently(&self, document: Decoded) -> Result<Value, Rejected> {
        self.check_types(&document.object)?.finish_leniently().map_err(Rejected::Decode)?;
        Ok(document.object)
    }

    fn check_types(&self, object: &Value) -> Result<Strict, Rejected> {
        let (api_version, kind) = type_meta(object)?;
        if kind != self.kind || !self.api_versions.contains(&api_version) {
            return Err(Rejected::Decode(format!(
                "no kind {} is registered for version {}; expected {} of {}",
                go_quote(kind),
                go_quote(api_version),
                self.kind,
                self.api_versions.join(" or ")
            )));
        }

        let mut checker =
            TypeChecker { strict: Strict::default(), package: split_api_version(api_version).1 };
        for (name, value) in object.as_object().into_iter().flatten() {
            if name != "apiVersion" && name != "kind" {
                checker.field(self.kind, self.fields, name, value, &At::root());
            }
        }
        Ok(checker.strict)
    }
}

/// Parses JSON or the first document of a YAML stream.
pub(crate) fn parse(bytes: &[u8]) -> Result<Decoded, Rejected> {
    let source = to_utf8(bytes).map_err(|error| Rejected::Decode(error.to_string()))?;
    let bytes = source.expose();
    let parsed = if bytes.trim_ascii_start().starts_with(b"{") {
        // YAML's flow style starts with a brace too.
        json::decode_untyped(bytes).or_else(|_| yaml::decode_untyped(bytes))
    } else {
        yaml::decode_untyped(bytes)
    };
    parsed.map_err(|error| Rejected::Decode(error.to_string()))
}

/// Returns `apiVersion` and `kind`. Upstream's errors quote the whole file, which may contain credentials.
pub(crate) fn type_meta(tree: &Value) -> Result<(&str, &str), Rejected> {
    let missing = |field| Err(Rejected::Decode(format!("Object '{field}' is missing in 'REDACTED'")));
    match (tree.api_version(), tree.kind()) {
        (_, "") => missing("Kind"),
        ("", _) => missing("apiVersion"),
        found => Ok(found),
    }
}

/// Returns the list of strings `key` from a document that has passed [`Schema::check`].
pub(crate) fn strings(parent: &Value, key: &str) -> Vec<String> {
    parent.items_at(&[key]).iter().map(|item| item.as_str().unwrap_or_default().to_owned()).collect()
}

/// Returns the duration `key` in nanoseconds, if it is set, from a document that has passed [`Schema::check`].
pub(crate) fn duration(parent: &Value, key: &str) -> Option<i64> {
    duration::parse(parent.get(key)?.as_str()?).ok()
}

/// Compares a document with the shapes of its schema.
struct TypeChecker<'a> {
    strict: Strict,
    /// The Go package in type errors, which is the API version.
    package: &'a str,
}

impl TypeChecker<'_> {
    fn field(&mut self, structure: &'static str, fields: Fields, name: &str, value: &Value, at: &At) {
        match fields.iter().find(|(known, _)| *known == name) {
            Some((_, shape)) => self.value(*shape, value, &at.field(structure, name)),
            None => self.strict.unknown(at, name),
        }
    }

    fn value(&mut self, shape: Shape, value: &Value, at: &At) {
        match (shape, value) {
            (Shape::Any, _)
            | (_, Value::Null)
            | (Shape::String, Value::String(_))
            | (Shape::Bool, Value::Bool(_)) => {}
            (Shape::Int32, _) => _ = self.strict.int32(value, at),
            (Shape::Duration, Value::String(text)) => {
                if let Err(error) = duration::parse(text) {
                    self.strict.fail(error);
                }
            }
            (Shape::List(item), Value::Array(items)) => {
                for (index, value) in items.iter().enumerate() {
                    self.value(*item, value, &at.item(index));
                }
            }
            (Shape::Struct(structure, fields), Value::Object(members)) => {
                for (name, value) in members {
                    self.field(structure, fields, name, value, at);
                }
            }
            _ => _ = self.strict.mismatch::<()>(value, at, &shape.go_type(self.package)),
        }
    }
}

impl Shape {
    fn go_type(self, package: &str) -> String {
        match self {
            Self::String | Self::Duration => "string".to_owned(),
            Self::Bool => "bool".to_owned(),
            Self::Int32 => "int32".to_owned(),
            Self::Any => "runtime.Unknown".to_owned(),
            Self::List(item) => format!("[]{}", item.go_type(package)),
            Self::Struct(name, _) => format!("{package}.{name}"),
        }
    }
}
