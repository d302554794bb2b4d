//! Reads a tree as Go's strict decoder reads JSON into a struct.
//!
//! After a value of the wrong type, reading continues with the zero value, and only the first such error is
//! reported. Unknown fields are all reported. `null` is the zero value of every type.

use std::collections::BTreeMap;

use coffer_types::Value;

/// Reads typed values from a tree, and collects the errors until [`Strict::finish`].
#[derive(Debug, Default)]
pub(crate) struct Strict {
    wrong_type: Option<String>,
    unknown: Vec<String>,
}

/// The location of a value in a document, in the forms that Go's errors print.
#[derive(Debug, Clone)]
pub(crate) struct At {
    /// Go's name of the struct that the field belongs to.
    structure: &'static str,
    /// The path with indices, as strict errors print it.
    path: String,
    /// The path without indices, as type errors print it.
    fields: String,
}

impl At {
    /// Returns the location of the document itself.
    pub(crate) fn root() -> Self {
        Self { structure: "", path: String::new(), fields: String::new() }
    }

    /// Returns the location of the field `name` of the value here, whose Go type is `structure`.
    pub(crate) fn field(&self, structure: &'static str, name: &str) -> Self {
        Self { structure, path: joined(&self.path, name), fields: joined(&self.fields, name) }
    }

    /// Returns the location of an item of the list here.
    pub(crate) fn item(&self, index: usize) -> Self {
        Self { path: format!("{}[{index}]", self.path), ..self.clone() }
    }
}

fn joined(path: &str, name: &str) -> String {
    if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") }
}

impl Strict {
    /// Fails with the first type error, or else with all duplicate and unknown fields. `duplicates` are the
    /// parser's messages about duplicate fields.
    pub(crate) fn finish(self, duplicates: Vec<String>) -> Result<(), String> {
        if let Some(text) = self.wrong_type {
            return Err(text);
        }
        let strict: Vec<_> = duplicates.into_iter().chain(self.unknown).collect();
        if strict.is_empty() { Ok(()) } else { Err(format!("strict decoding error: {}", strict.join(", "))) }
    }

    /// Fails only for an invalid value.
    pub(crate) fn finish_leniently(self) -> Result<(), String> {
        self.wrong_type.map_or(Ok(()), Err)
    }

    /// Records that the struct at `at` has no field `name`.
    pub(crate) fn unknown(&mut self, at: &At, name: &str) {
        self.unknown.push(format!("unknown field \"{}\"", joined(&at.path, name)));
    }

    /// Records an invalid value. Only the first one is reported.
    pub(crate) fn fail(&mut self, text: String) {
        self.wrong_type.get_or_insert(text);
    }

    /// Returns the members of an object. Any other value has none, and is a type error unless it is `null`.
    pub(crate) fn object<'v>(
        &mut self,
        value: &'v Value,
        at: &At,
        go_type: &str,
    ) -> impl Iterator<Item = (&'v str, &'v Value)> + use<'v> {
        let members: Option<&BTreeMap<_, _>> = match value {
            Value::Object(members) => Some(members),
            Value::Null => None,
            other => self.mismatch(other, at, go_type),
        };
        members.into_iter().flatten().map(|(key, value)| (key.as_str(), value))
    }

    /// Returns the items of a list. Any other value has none, and is a type error unless it is `null`.
    pub(crate) fn list<'v>(&mut self, value: &'v Value, at: &At, go_type: &str) -> &'v [Value] {
        match value {
            Value::Array(items) => items,
            Value::Null => &[],
            other => self.mismatch(other, at, go_type).unwrap_or_default(),
        }
    }

    /// Returns a string. Any other value reads as "", and is a type error unless it is `null`.
    pub(crate) fn text(&mut self, value: &Value, at: &At) -> String {
        match value {
            Value::String(text) => text.clone(),
            Value::Null => String::new(),
            other => self.mismatch(other, at, "string").unwrap_or_default(),
        }
    }

    /// Returns a 32-bit integer. Any other value reads as `None`, and is a type error unless it is `null`.
    pub(crate) fn int32(&mut self, value: &Value, at: &At) -> Option<i32> {
        match value {
            Value::Null => None,
            Value::Int(number) => match i32::try_from(*number) {
                Ok(number) => Some(number),
                Err(_) => self.mismatched(&format!("number {number}"), at, "int32"),
            },
            Value::Float(number) => self.mismatched(&format!("number {number}"), at, "int32"),
            other => self.mismatch(other, at, "int32"),
        }
    }

    /// Records a value of the wrong type.
    pub(crate) fn mismatch<T>(&mut self, value: &Value, at: &At, go_type: &str) -> Option<T> {
        self.mismatched(value.json_kind(), at, go_type)
    }

    fn mismatched<T>(&mut self, what: &str, at: &At, go_type: &str) -> Option<T> {
        let At { structure, fields, .. } = at;
        self.fail(format!(
            "json: cannot unmarshal {what} into Go struct field {structure}.{fields} of type {go_type}"
        ));
        None
    }
}
