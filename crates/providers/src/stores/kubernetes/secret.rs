//! A remote Secret and the values that a reference selects from it.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_types::SecretBytes;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json, json};

use crate::contract::{Document, ProviderError, RemoteRef, Result, SecretMap, config};
use crate::json;
use crate::{go_json, property};

pub(super) type Strings = BTreeMap<String, String>;

/// How the field manager of every ExternalSecret starts.
const EXTERNAL_SECRET_MANAGER: &str = "externalsecrets.external-secrets.io/";
/// The field managers of a push, which the API server takes from the user agent.
const PUSH_MANAGERS: [&str; 2] = ["coffer", "external-secrets"];

/// A Secret that keeps its other fields through an update. No `Debug`: it holds values.
#[derive(Deserialize, Serialize, Default, Clone, PartialEq)]
#[serde(default)]
pub(super) struct Secret {
    pub(super) metadata: Metadata,
    #[serde(rename = "type")]
    pub(super) secret_type: String,
    /// Base64-encoded values.
    pub(super) data: Strings,
    #[serde(flatten)]
    other: Map<String, Json>,
}

#[derive(Deserialize, Serialize, Default, Clone, PartialEq)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Metadata {
    pub(super) name: String,
    pub(super) resource_version: String,
    pub(super) labels: Strings,
    pub(super) annotations: Strings,
    #[serde(flatten)]
    other: Map<String, Json>,
}

impl Secret {
    pub(super) fn named(name: &str) -> Self {
        let metadata = Metadata { name: name.to_owned(), ..Metadata::default() };
        let other = Map::from_iter([("apiVersion".into(), "v1".into()), ("kind".into(), "Secret".into())]);
        Self { metadata, other, ..Self::default() }
    }

    pub(super) fn parse(body: &SecretBytes) -> Result<Self> {
        serde_json::from_slice(body.expose()).map_err(|_| malformed())
    }

    pub(super) fn uid(&self) -> Option<String> {
        self.metadata.other.get("uid")?.as_str().map(str::to_owned)
    }

    /// Whether it has a controller, or an ExternalSecret has written it under any creation policy. ESO's label
    /// and annotation prove nothing, because a push copies them from its source.
    pub(super) fn is_controlled(&self) -> bool {
        self.controller().is_some()
            || self
                .metadata_list("managedFields")
                .iter()
                .filter_map(|entry| entry["manager"].as_str())
                .any(|manager| manager.starts_with(EXTERNAL_SECRET_MANAGER))
    }

    /// Whether its controller is an ExternalSecret, which replaces all data at each refresh.
    pub(super) fn is_owned_by_external_secret(&self) -> bool {
        self.controller().is_some_and(|owner| {
            let api_version = owner["apiVersion"].as_str().unwrap_or_default();
            owner["kind"] == "ExternalSecret" && api_version.starts_with("external-secrets.io/")
        })
    }

    /// Whether its field managers show that no push has created it. Its creator owns the type, which is immutable.
    pub(super) fn has_other_creator(&self) -> bool {
        self.metadata_list("managedFields").iter().any(|entry| {
            entry["fieldsV1"].get("f:type").is_some()
                && PUSH_MANAGERS.iter().all(|it| entry["manager"] != *it)
        })
    }

    /// Returns a key that an ExternalSecret has written to this Secret, and that a push would drop by replacing it with
    /// `next`.
    pub(super) fn synced_key_lost_in(&self, next: &Self) -> Option<&String> {
        let is_synced = |key: &str| {
            self.metadata_list("managedFields").iter().any(|entry| {
                entry["manager"].as_str().is_some_and(|it| it.starts_with(EXTERNAL_SECRET_MANAGER))
                    && entry["fieldsV1"]["f:data"].get(format!("f:{key}")).is_some()
            })
        };
        self.data.keys().find(|key| !next.data.contains_key(*key) && is_synced(key))
    }

    fn controller(&self) -> Option<&Json> {
        self.metadata_list("ownerReferences").iter().find(|owner| owner["controller"] == true)
    }

    fn metadata_list(&self, name: &str) -> &[Json] {
        self.metadata.other.get(name).and_then(Json::as_array).map(Vec::as_slice).unwrap_or_default()
    }

    pub(super) fn values(&self) -> Result<SecretMap> {
        self.data.iter().map(|(key, value)| Ok((key.clone(), decode(value)?))).collect()
    }

    /// All data as a JSON object of strings, which cannot hold a binary value.
    pub(super) fn to_json(&self) -> Result<SecretBytes> {
        let values = self.values()?;
        match binary_key(&values) {
            Some(key) => Err(self.not_text(key)),
            None => Ok(go_json::object(&values, false)),
        }
    }

    fn not_text(&self, key: &str) -> ProviderError {
        config(format!(
            "the key {key:?} of secret {:?} is not valid UTF-8, so it has no JSON form; read it with that key as \
             the property, or with an extract of the whole secret",
            self.metadata.name
        ))
    }

    /// All data, one key, or `KEY.PATH` into a JSON value.
    pub(super) fn data_value(
        &self,
        property: &str,
        missing: impl Fn() -> ProviderError,
    ) -> Result<SecretBytes> {
        if property.is_empty() {
            return self.to_json();
        }
        if let Some(value) = self.data.get(property) {
            return decode(value);
        }
        let (key, path) = property.split_once('.').ok_or_else(&missing)?;
        let value = self.data.get(key).filter(|_| !path.is_empty()).ok_or_else(&missing)?;
        let value = decode(value)?;
        let found = property::require(&String::from_utf8_lossy(value.expose()), path, missing)?;
        if str::from_utf8(value.expose()).is_err() && json::has_replacement(&found) {
            return Err(self.not_text(key));
        }
        Ok(found.into())
    }

    /// All metadata, `labels`, `annotations`, `labels.KEY`, or a path into the value of one.
    pub(super) fn metadata_value(
        &self,
        property: &str,
        missing: impl Fn() -> ProviderError,
    ) -> Result<SecretBytes> {
        let metadata = self.metadata_json();
        let found = match property.split('.').collect::<Vec<_>>().as_slice() {
            [] | [""] => Some(metadata.to_string()),
            [part] => metadata.get(part).map(Json::to_string),
            [part, key] => metadata[part][key].as_str().map(str::to_owned),
            // ESO joins the remaining segments without dots.
            [part, key, path @ ..] => match metadata[part][key].as_str() {
                Some(value) => Some(property::require(value, &path.concat(), &missing)?),
                None => None,
            },
        };
        found.map(SecretBytes::from).ok_or_else(missing)
    }

    /// The result of `dataFrom.extract`.
    pub(super) fn extract(&self, RemoteRef { remote, property }: &RemoteRef) -> Result<SecretMap> {
        let values = if remote.metadata {
            let metadata = self.metadata_json();
            ["labels", "annotations"].map(|part| (part.to_owned(), metadata[part].to_string().into())).into()
        } else {
            self.values()?
        };
        if property.is_empty() {
            return Ok(values);
        }
        let whole = Document::new(go_json::object(&values, false));
        let found = match property::get(whole.text()?, &property.replace('.', "\\."))? {
            None => property::get(whole.text()?, property)?,
            found => found,
        };
        let found = found.ok_or_else(|| {
            config(format!("property {property} does not exist in key {}", remote.key)).absent()
        })?;
        if let Some(key) = binary_key(&values).filter(|_| json::has_replacement(&found)) {
            return Err(self.not_text(key));
        }
        unquoted_members(found.trim())
            .ok_or_else(|| config("failed to unmarshal secret: invalid JSON format"))
    }

    /// Returns the labels and annotations as JSON. An empty map is `null`, as Go encodes it.
    fn metadata_json(&self) -> Json {
        let part = |map: &Strings| if map.is_empty() { Json::Null } else { json!(map) };
        json!({"annotations": part(&self.metadata.annotations), "labels": part(&self.metadata.labels)})
    }
}

/// The resource version of an object, or "" if it has no numeric one.
pub(super) fn resource_version(body: &SecretBytes) -> String {
    let version = Secret::parse(body).unwrap_or_default().metadata.resource_version;
    if version.bytes().all(|byte| byte.is_ascii_digit()) { version } else { String::new() }
}

/// The first key whose value is not UTF-8.
fn binary_key(values: &SecretMap) -> Option<&str> {
    values.iter().find(|(_, value)| str::from_utf8(value.expose()).is_err()).map(|(key, _)| key.as_str())
}

fn unquoted_members(object: &str) -> Option<SecretMap> {
    let members = json::members(object)?.into_iter();
    members.map(|(key, value)| Some((key, unquoted(value.get())?))).collect()
}

/// A string without its quotes, and any other JSON value in its compact form.
fn unquoted(value: &str) -> Option<SecretBytes> {
    json::string(value).or_else(|| json::canonical(value, false)).map(Into::into)
}

fn decode(value: &str) -> Result<SecretBytes> {
    BASE64_STANDARD.decode(value).map(SecretBytes::new).map_err(|_| malformed())
}

fn malformed() -> ProviderError {
    ProviderError::retryable("the response is not a Secret")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_has_a_version() {
        let cases = [
            (
                r#"{"metadata":{"name":"s","resourceVersion":"4711"},"data":{"resourceVersion":"eA=="}}"#,
                "4711",
            ),
            (r#"{"metadata":{"name":"s"}}"#, ""),
            (r#"{"metadata":{"resourceVersion":"some text"}}"#, ""),
            ("<html>", ""),
        ];
        for (object, expected) in cases {
            assert_eq!(resource_version(&SecretBytes::from(object.to_owned())), expected, "{object}");
        }
    }

    #[test]
    fn metadata_is_read_by_path() {
        let object: Secret = serde_json::from_value(json!({"metadata": {
            "name": "s", "labels": {"app": "db"}, "annotations": {"json": "{\"k\":{\"v\":1}}"},
        }}))
        .unwrap();
        let cases = [
            ("labels", Some(r#"{"app":"db"}"#)),
            ("labels.app", Some("db")),
            ("labels.absent", None),
            ("annotations.json.k", Some(r#"{"v":1}"#)),
            ("annotations.json.k.v", None),
            ("spec", None),
        ];
        for (property, expected) in cases {
            let found = object.metadata_value(property, ProviderError::not_found).ok();
            let found = found.map(|value| String::from_utf8(value.expose().to_vec()).unwrap());
            assert_eq!(found.as_deref(), expected, "{property}");
        }
    }
}
