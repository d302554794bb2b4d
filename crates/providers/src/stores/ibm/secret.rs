//! The values that each type of secret yields.

use coffer_types::SecretBytes;
use jiff::Timestamp;
use serde_json::{Map, Value as Json};

use crate::absence::absent_if;
use crate::contract::{Document, ProviderError, RemoteRef, Result, SecretMap, config};
use crate::json::{self, Numbers};
use crate::stores::cloud::{self, malformed};

/// Each type, with the attributes that `extract` returns. Types without any hold a JSON object.
const TYPES: [(&str, &[&str]); 9] = [
    ("arbitrary", &["payload"]),
    ("username_password", &["username", "password"]),
    ("iam_credentials", &["api_key"]),
    ("service_credentials", &["credentials"]),
    ("imported_cert", &["certificate", "intermediate", "private_key"]),
    ("public_cert", &["certificate", "intermediate", "private_key"]),
    ("private_cert", &["certificate", "private_key"]),
    ("kv", &[]),
    ("custom_credentials", &[]),
];

/// A remote key: `[[GROUP/]TYPE/]NAME`.
pub(super) struct Reference<'a> {
    pub(super) group: &'a str,
    pub(super) kind: &'a str,
    pub(super) name: &'a str,
}

impl<'a> Reference<'a> {
    pub(super) fn parse(key: &'a str) -> Result<Self> {
        let (group, kind, name) = match key.split('/').collect::<Vec<_>>()[..] {
            [group, kind, name] => (group, kind, name),
            [kind, name] => ("", kind, name),
            _ => ("", "arbitrary", key),
        };
        extracted(kind).map(|_| Self { group, kind, name })
    }
}

pub(super) struct Secret<'a> {
    remote: &'a RemoteRef,
    kind: &'a str,
    attributes: Map<String, Json>,
}

impl<'a> Secret<'a> {
    pub(super) fn new(document: &Document, remote: &'a RemoteRef) -> Result<Self> {
        let mut attributes: Map<String, Json> =
            serde_json::from_slice(document.content.expose()).map_err(|_| malformed("secret_type"))?;
        attributes.retain(|_, value| !value.is_null());
        Ok(Self { remote, kind: Reference::parse(&remote.remote.key)?.kind, attributes })
    }

    pub(super) fn value(&self) -> Result<SecretBytes> {
        if self.remote.remote.metadata {
            return Err(config("IBM returns metadata only to dataFrom.extract; remove metadataPolicy"));
        }
        self.selected_value()
    }

    fn selected_value(&self) -> Result<SecretBytes> {
        let name = match (self.kind, self.remote.property.as_str()) {
            ("arbitrary", "" | "payload" | "arbitrary") => "payload",
            ("arbitrary", _) => return cloud::value(&Document::new(self.text("payload")?), self.remote),
            ("iam_credentials", "" | "apikey") => "api_key",
            ("service_credentials", "credentials") => return self.encoded("credentials"),
            ("service_credentials", _) => return self.selected("credentials"),
            ("kv", _) => return self.selected("data"),
            ("custom_credentials", _) => return self.selected("credentials_content"),
            (kind, "") => return Err(config(format!("remoteRef.property required for secret type {kind}"))),
            (_, property) => property,
        };
        self.text(name)
    }

    fn text(&self, name: &str) -> Result<SecretBytes> {
        match self.attribute(name)? {
            Json::String(text) => Ok(text.into()),
            _ => Err(config(format!("key {name} of secret {} is not a string", self.remote.remote.key))),
        }
    }

    pub(super) fn map(&self) -> Result<SecretMap> {
        let mut map = if self.remote.remote.metadata { self.metadata() } else { SecretMap::new() };
        let names = extracted(self.kind)?;
        if !names.is_empty() && !self.remote.property.is_empty() {
            map.extend(cloud::split(self.selected_value()?, &self.remote.property));
            return Ok(map);
        }
        for &name in names {
            let key = match name {
                "payload" => "arbitrary",
                "api_key" => "apikey",
                other => other,
            };
            map.insert(key.to_owned(), go_format(&self.attribute(name)?).into());
        }
        if names.is_empty() {
            let invalid = || config("unable to unmarshal secret from JSON: the value is not a JSON object");
            let object = self.selected_value()?;
            for (name, value) in json::members(cloud::utf8(&object)?).ok_or_else(invalid)? {
                map.insert(name, json::bytes(value.get(), Numbers::Float).ok_or_else(invalid)?);
            }
        }
        Ok(map)
    }

    /// All attributes, as upstream's SDK encodes them: without empty collections, and times in milliseconds.
    fn metadata(&self) -> SecretMap {
        let is_empty = |value: &Json| {
            value.as_array().is_some_and(Vec::is_empty) || value.as_object().is_some_and(Map::is_empty)
        };
        let show = |name: &str, value: &Json| {
            let text = value.as_str().filter(|_| name.ends_with("_at") || name.ends_with("_date"));
            let time = text.and_then(|text| text.parse::<Timestamp>().ok());
            time.map_or_else(|| go_format(value), |time| format!("{time:.3}"))
        };
        let attributes = self.attributes.iter().filter(|(_, value)| !is_empty(value));
        attributes.map(|(name, value)| (name.clone(), show(name, value).into())).collect()
    }

    fn attribute(&self, name: &str) -> Result<Json> {
        match self.attributes.get(name) {
            Some(value) => Ok(value.clone()),
            None if self.kind == "imported_cert" && matches!(name, "intermediate" | "private_key") => {
                Ok("".into())
            }
            None => Err(self.missing(name)),
        }
    }

    fn encoded(&self, name: &str) -> Result<SecretBytes> {
        let text = json::canonical(&self.attribute(name)?.to_string(), Numbers::Float, true);
        text.map(Into::into).ok_or_else(|| malformed(name))
    }

    fn selected(&self, name: &str) -> Result<SecretBytes> {
        cloud::value(&Document::new(self.encoded(name)?), self.remote)
    }

    fn missing(&self, name: &str) -> ProviderError {
        absent_if(
            name == self.remote.property,
            config(format!("key {name} does not exist in secret {}", self.remote.remote.key)),
        )
    }
}

fn extracted(kind: &str) -> Result<&'static [&'static str]> {
    let entry = TYPES.iter().find(|(name, _)| *name == kind);
    entry.map(|(_, attributes)| *attributes).ok_or_else(|| config(format!("unknown secret type {kind}")))
}

/// Formats a value as Go's `%v` does. The parser has bounded its depth.
fn go_format(value: &Json) -> String {
    match value {
        Json::Null => "<nil>".to_owned(),
        Json::String(text) => text.clone(),
        Json::Array(items) => format!("[{}]", items.iter().map(go_format).collect::<Vec<_>>().join(" ")),
        Json::Object(members) => {
            let mut members: Vec<_> = members.iter().collect();
            members.sort_by_key(|(name, _)| *name);
            let members: Vec<_> =
                members.iter().map(|(name, value)| format!("{name}:{}", go_format(value))).collect();
            format!("map[{}]", members.join(" "))
        }
        Json::Bool(flag) => flag.to_string(),
        Json::Number(number) => go_float(number.as_f64().unwrap_or_default()),
    }
}

/// Go's `%g` format, which has an exponent below 1e-4 and from 1e6 on.
fn go_float(number: f64) -> String {
    let scientific = format!("{number:e}");
    let (digits, exponent) = scientific.split_once('e').unwrap_or_default();
    match exponent.parse::<i32>().unwrap_or_default() {
        -4..6 => number.to_string(),
        exponent => format!("{digits}e{exponent:+03}"),
    }
}
