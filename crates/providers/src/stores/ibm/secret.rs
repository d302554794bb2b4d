//! The values that each type of secret yields.

use std::collections::BTreeMap;

use coffer_types::SecretBytes;
use jiff::Timestamp;

use crate::contract::{Document, ProviderError, RemoteRef, Result, SecretMap, absent_if, config};
use crate::json;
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
    /// The JSON text of each attribute that is not null.
    attributes: BTreeMap<String, &'a str>,
}

impl<'a> Secret<'a> {
    pub(super) fn new(document: &'a Document, remote: &'a RemoteRef) -> Result<Self> {
        let members = json::members(document.text()?).ok_or_else(|| malformed("secret_type"))?.into_iter();
        let attributes =
            members.map(|(name, value)| (name, value.get())).filter(|(_, value)| *value != "null").collect();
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
        match json::string(self.attribute(name)?) {
            Some(text) => Ok(text.into()),
            None => Err(config(format!("key {name} of secret {} is not a string", self.remote.remote.key))),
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
            map.insert(key.to_owned(), json::bytes(self.attribute(name)?).ok_or_else(|| malformed(name))?);
        }
        if names.is_empty() {
            let invalid = || config("unable to unmarshal secret from JSON: the value is not a JSON object");
            let object = self.selected_value()?;
            for (name, value) in json::members(cloud::utf8(&object)?).ok_or_else(invalid)? {
                map.insert(name, json::bytes(value.get()).ok_or_else(invalid)?);
            }
        }
        Ok(map)
    }

    /// All attributes but empty collections. As in upstream's SDK, times have milliseconds.
    fn metadata(&self) -> SecretMap {
        let show = |name: &str, value: &str| {
            let text = json::string(value).filter(|_| name.ends_with("_at") || name.ends_with("_date"));
            match text.and_then(|text| text.parse::<Timestamp>().ok()) {
                Some(time) => Some(format!("{time:.3}").into()),
                None => json::bytes(value)
                    .filter(|shown| value.starts_with('"') || !matches!(shown.expose(), b"[]" | b"{}")),
            }
        };
        self.attributes.iter().filter_map(|(name, value)| Some((name.clone(), show(name, value)?))).collect()
    }

    fn attribute(&self, name: &str) -> Result<&'a str> {
        match self.attributes.get(name) {
            Some(value) => Ok(value),
            None if self.kind == "imported_cert" && matches!(name, "intermediate" | "private_key") => {
                Ok(r#""""#)
            }
            None => Err(self.missing(name)),
        }
    }

    fn encoded(&self, name: &str) -> Result<SecretBytes> {
        let text = json::canonical(self.attribute(name)?, true);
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
