//! Finds the typing mistakes in a manifest: its fields' names, enum values and types, compared with a CRD's schema.
//!
//! Required fields and validation rules are not checked here, so a part of a manifest passes. Messages never quote a
//! value.

use std::fmt;

use serde_json::Value as Json;

use super::nearest;

/// The fields of Kubernetes' `ObjectMeta`, separated by spaces. A CRD's schema does not list them.
const METADATA: &str = "annotations creationTimestamp deletionGracePeriodSeconds deletionTimestamp finalizers \
    generateName generation labels managedFields name namespace ownerReferences resourceVersion selfLink uid";
const A_STRING: &str = "a string; put the value in quotes";

pub const KEY_RULE: &str = "a key of a Secret must have 1 to 253 letters, digits, '-', '_' or '.'";

/// A mistake, and the keys and list indexes that lead to it.
pub struct Mistake {
    pub path: Vec<String>,
    pub cause: Cause,
}

pub enum Cause {
    UnknownField(Choices),
    UnknownValue(Choices),
    /// The value has the wrong type. The string describes the expected one, such as "a list".
    Type(&'static str),
    SecretKey,
}

/// The valid field names or enum values at the location of a mistake.
pub struct Choices {
    all: Vec<String>,
    /// The valid choice that the user probably meant to type.
    pub suggestion: Option<String>,
}

impl Choices {
    pub fn new<'a>(typed: &str, valid: impl IntoIterator<Item = &'a str>) -> Self {
        let all = Vec::from_iter(valid.into_iter().map(str::to_owned));
        let suggestion = nearest(typed, all.iter().map(String::as_str)).map(str::to_owned);
        Self { all, suggestion }
    }
}

impl fmt::Display for Choices {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "expected one of {}", self.all.join(", "))
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnknownField(choices) => write!(formatter, "unknown field; {choices}"),
            Self::UnknownValue(choices) => choices.fmt(formatter),
            Self::Type(expected) => write!(formatter, "expected {expected}"),
            Self::SecretKey => formatter.write_str(KEY_RULE),
        }
    }
}

impl Mistake {
    pub fn new(path: &[&str], cause: Cause) -> Self {
        Self { path: path.iter().map(|step| (*step).to_owned()).collect(), cause }
    }

    /// Creates the mistake for a manifest whose top-level `field` has none of the `valid` values.
    pub fn unknown_value<'a>(manifest: &Json, field: &str, valid: impl IntoIterator<Item = &'a str>) -> Self {
        let typed = manifest[field].as_str().unwrap_or_default();
        Self::new(&[field], Cause::UnknownValue(Choices::new(typed, valid)))
    }
}

/// Compares `manifest` with the `openAPIV3Schema` of its kind.
pub fn check(manifest: &Json, schema: &Json) -> Vec<Mistake> {
    let mut search = Search::default();
    search.check_value(manifest, schema);
    let mut mistakes = search.mistakes;

    let known = || METADATA.split_whitespace();
    for name in keys(&manifest["metadata"]).filter(|name| !known().any(|field| field == *name)) {
        mistakes.push(Mistake::new(
            &["metadata", printable_key(name)],
            Cause::UnknownField(Choices::new(name, known())),
        ));
    }
    mistakes.extend(unquoted_metadata(manifest, |_| true));

    // The CRD allows any key in a template, but the API server rejects the Secret.
    let target = &manifest["spec"]["target"];
    if target["manifest"].is_null() {
        let invalid = keys(&target["template"]["data"]).filter(|key| !is_secret_key(key));
        mistakes.extend(
            invalid.map(|key| Mistake::new(&["spec", "target", "template", "data", key], Cause::SecretKey)),
        );
    }
    mistakes
}

/// Finds the labels and annotations whose value is not a string, as in `coffer.dev/paused: true`.
/// Only the names that `is_checked` accepts are reported.
pub(crate) fn unquoted_metadata(manifest: &Json, is_checked: impl Fn(&str) -> bool) -> Vec<Mistake> {
    let mut mistakes = Vec::new();
    for field in ["labels", "annotations"] {
        for (name, value) in manifest["metadata"][field].as_object().into_iter().flatten() {
            if !value.is_string() && !value.is_null() && is_checked(name) {
                mistakes.push(Mistake::new(&["metadata", field, printable_key(name)], Cause::Type(A_STRING)));
            }
        }
    }
    mistakes
}

pub fn is_secret_key(key: &str) -> bool {
    coffer_types::names::is_config_map_key(key).is_empty()
}

/// The state of a recursive walk through a manifest: the current field path, and the mistakes found so far.
#[derive(Default)]
struct Search {
    path: Vec<String>,
    mistakes: Vec<Mistake>,
}

impl Search {
    fn check_value(&mut self, value: &Json, schema: &Json) {
        let (fits, expected) = match schema["type"].as_str() {
            _ if value.is_null() => return,
            Some("object") => (value.is_object(), "a map"),
            Some("array") => (value.is_array(), "a list"),
            Some("string") => (value.is_string(), A_STRING),
            Some("boolean") => (value.is_boolean(), "true or false"),
            Some("integer" | "number") => (value.is_number(), "a number"),
            _ => return,
        };
        if !fits {
            return self.report(Cause::Type(expected));
        }
        if let Some(allowed) = schema["enum"].as_array().filter(|allowed| !allowed.contains(value)) {
            let choices =
                Choices::new(value.as_str().unwrap_or_default(), allowed.iter().filter_map(Json::as_str));
            return self.report(Cause::UnknownValue(choices));
        }

        for (index, item) in value.as_array().into_iter().flatten().enumerate() {
            self.path.push(index.to_string());
            self.check_value(item, &schema["items"]);
            self.path.pop();
        }

        let fields = &schema["properties"];
        let is_closed = fields.is_object() && schema["x-kubernetes-preserve-unknown-fields"] != true;
        for (name, member) in value.as_object().into_iter().flatten() {
            self.path.push(printable_key(name).to_owned());
            match fields.get(name) {
                Some(field) => self.check_value(member, field),
                None if is_closed => {
                    self.report(Cause::UnknownField(Choices::new(printable_key(name), keys(fields))))
                }
                None => self.check_value(member, &schema["additionalProperties"]),
            }
            self.path.pop();
        }
    }

    fn report(&mut self, cause: Cause) {
        self.mistakes.push(Mistake { path: self.path.clone(), cause });
    }
}

fn keys(map: &Json) -> impl Iterator<Item = &str> {
    map.as_object().into_iter().flatten().map(|(key, _)| key.as_str())
}

/// Returns the part of a key that is safe to print. YAML parses `{key:value}` without a space as one key, which then
/// contains the value.
fn printable_key(name: &str) -> &str {
    name.split([':', '=', ' ']).next().unwrap_or_default()
}
