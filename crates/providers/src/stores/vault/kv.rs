//! Parsing the responses of the two KV engines.

use std::collections::BTreeMap;

use coffer_types::SecretBytes;
use coffer_types::time::Timestamp;
use serde_json::Value as Json;

use crate::contract::{Document, FailureKind, ProviderError, RemoteKey, SecretMap, SecretsClient, config};
use crate::json::{self, field};
use crate::property;

/// The fields of Vault's own metadata that are returned alongside a secret's custom metadata.
const SYSTEM_METADATA: [&str; 3] = ["created_time", "current_version", "delete_version_after"];

/// A secret's system and custom metadata.
pub(super) type Metadata = BTreeMap<String, String>;

/// One version of a secret.
pub(super) struct Entry {
    /// Its JSON object; `None` if the version was deleted.
    pub(super) object: Option<SecretBytes>,
    pub(super) version: Option<u64>,
}

/// Returns the newest version in a secret's metadata. It is [`FailureKind::NotFound`](crate::contract::FailureKind::NotFound) if that one was deleted or
/// destroyed.
pub(super) fn current_version(
    response: &SecretBytes,
    now: Timestamp,
) -> Result<Option<String>, ProviderError> {
    let response: Json = serde_json::from_slice(response.expose()).map_err(|_| unreadable())?;
    let data = &response["data"];
    let Some(current) = data["current_version"].as_u64() else { return Ok(None) };
    let own = &data["versions"][current.to_string()];
    let deleted = own["deletion_time"].as_str().filter(|time| !time.is_empty()).is_some_and(|time| {
        // A future time is an expiry (`delete_version_after`).
        time.parse::<Timestamp>().map_or(true, |time| time <= now)
    });
    if current == 0 || deleted || own["destroyed"] == true {
        return Err(ProviderError::not_found());
    }
    Ok(Some(current.to_string()))
}

/// The secret in a response, as one JSON object.
pub(super) fn data_document(body: &SecretBytes, version_two: bool) -> Result<Document, ProviderError> {
    let Entry { object, version } = entry(body, version_two)?;
    let version = version.map(|version| version.to_string()).unwrap_or_default();
    Ok(Document::new(object.ok_or_else(ProviderError::not_found)?).with_version(version))
}

/// When the version in the response to a read of a data path was written.
pub(super) fn created(body: &SecretBytes) -> Option<Timestamp> {
    let text = std::str::from_utf8(body.expose()).ok()?;
    ["data", "metadata", "created_time"].into_iter().try_fold(text, field)?.trim_matches('"').parse().ok()
}

/// Parses the response to a read of a data path.
pub(super) fn entry(body: &SecretBytes, version_two: bool) -> Result<Entry, ProviderError> {
    let text = std::str::from_utf8(body.expose()).map_err(|_| unreadable())?;
    let outer = field(text, "data").ok_or_else(unreadable)?;
    let (data, metadata) = if version_two {
        (field(outer, "data").ok_or_else(|| config("failed to find data field"))?, field(outer, "metadata"))
    } else {
        (outer, None)
    };
    let object = match data {
        "null" if metadata.is_some() => None,
        object if object.starts_with('{') => Some(canonical(object)?.into()),
        _ => return Err(config("failed to unmarshall JSON")),
    };
    Ok(Entry { object, version: metadata.and_then(|metadata| field(metadata, "version")?.parse().ok()) })
}

/// JSON as Go's encoder writes it, with numbers unchanged.
pub(super) fn canonical(text: &str) -> Result<String, ProviderError> {
    json::canonical(text, true).ok_or_else(|| config("failed to unmarshall JSON"))
}

pub(crate) fn unreadable() -> ProviderError {
    ProviderError::retryable("the response does not have Vault's format")
}

/// Parses the response to a read of a metadata path.
pub(super) fn metadata(body: &SecretBytes) -> Result<Metadata, ProviderError> {
    let response: Json = serde_json::from_slice(body.expose()).map_err(|_| unreadable())?;
    let data = response["data"].as_object().ok_or_else(unreadable)?;
    let system = SYSTEM_METADATA.into_iter().filter_map(|key| data.get_key_value(key));
    let custom = response["data"]["custom_metadata"].as_object().into_iter().flatten();
    let text = |value: &Json| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    Ok(system
        .chain(custom)
        .filter(|(_, value)| !value.is_null())
        .map(|(key, value)| (key.clone(), text(value)))
        .collect())
}

/// Selects `property` from a Vault secret's JSON: the whole object for "", one key of it, or what a path names in it.
pub(crate) fn value(text: &str, property: &str) -> Result<SecretBytes, ProviderError> {
    find(text, property)?.ok_or_else(|| missing(property))
}

/// Selects `property` from a Vault secret's JSON, or returns `None` if the secret lacks it.
pub(super) fn find(text: &str, property: &str) -> Result<Option<SecretBytes>, ProviderError> {
    if property.is_empty() {
        return Ok(Some(SecretBytes::from(text.to_owned())));
    }
    if let Some(found) = exact(text, property)? {
        return Ok(Some(found));
    }
    Ok(property::get(text, property)?.map(SecretBytes::from))
}

/// One key of the object.
fn exact(text: &str, key: &str) -> Result<Option<SecretBytes>, ProviderError> {
    let members = json::members(text).ok_or_else(|| config("failed to unmarshall JSON"))?;
    Ok(json::member(&members, key).and_then(|value| json::bytes(value.get())))
}

fn missing(property: &str) -> ProviderError {
    config(format!("cannot find secret data for key: {property:?}")).absent()
}

/// The members of a JSON object.
pub(crate) fn map(whole: SecretBytes) -> Result<SecretMap, ProviderError> {
    let invalid = || config("failed to unmarshall JSON");
    let text = std::str::from_utf8(whole.expose()).map_err(|_| invalid())?;
    let members = json::members(text).ok_or_else(invalid)?;
    let values = members.into_iter().map(|(key, value)| {
        let value = json::bytes(value.get()).ok_or_else(invalid)?;
        Ok((key, value))
    });
    values.collect()
}

/// Reads the whole value of each of `keys`, which are pairs of a result's name and a remote key. A secret that is
/// gone is left out, because a listing still names what was deleted.
pub(crate) async fn all<C: SecretsClient>(
    client: &C,
    keys: impl IntoIterator<Item = (String, String)>,
) -> Result<SecretMap, ProviderError> {
    let mut found = crate::budget::Found::default();
    for (name, key) in keys {
        match client.fetch(&RemoteKey { key, ..RemoteKey::default() }).await {
            Ok(document) => {
                found.insert(name, value(document.text()?, "")?)?;
            }
            Err(ProviderError { kind: FailureKind::NotFound, .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(found.into_map())
}

/// The names in the response to a LIST.
pub(super) fn list_keys(body: &SecretBytes) -> Result<Vec<String>, ProviderError> {
    let response: Json = serde_json::from_slice(body.expose()).map_err(|_| unreadable())?;
    serde::Deserialize::deserialize(&response["data"]["keys"]).map_err(|_| unreadable())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(text: &str) -> SecretBytes {
        SecretBytes::from(text.to_owned())
    }

    fn shown(bytes: &SecretBytes) -> String {
        String::from_utf8(bytes.expose().to_vec()).unwrap()
    }

    #[test]
    fn metadata_tells_the_current_version() {
        let one = |own: &str| format!(r#"{{"data":{{"current_version":3,"versions":{{"3":{own}}}}}}}"#);
        let cases = [
            (one(r#"{"deletion_time":"","destroyed":false}"#), Ok(Some("3"))),
            (
                one(r#"{"deletion_time":"2026-01-02T03:04:05.6Z","destroyed":false}"#),
                Err(ProviderError::not_found()),
            ),
            (one(r#"{"deletion_time":"2026-01-02T03:04:07Z","destroyed":false}"#), Ok(Some("3"))),
            (one(r#"{"deletion_time":"soon","destroyed":false}"#), Err(ProviderError::not_found())),
            (one(r#"{"deletion_time":"","destroyed":true}"#), Err(ProviderError::not_found())),
            (r#"{"data":{"current_version":0,"versions":{}}}"#.to_owned(), Err(ProviderError::not_found())),
            (r#"{"data":{"current_version":4}}"#.to_owned(), Ok(Some("4"))),
            (r#"{"data":{}}"#.to_owned(), Ok(None)),
            ("<html>".to_owned(), Err(unreadable())),
        ];
        let now: Timestamp = "2026-01-02T03:04:06Z".parse().unwrap();
        for (response, expected) in cases {
            let expected = expected.map(|version| version.map(str::to_owned));
            assert_eq!(current_version(&secret(&response), now), expected, "{response}");
        }
    }

    #[test]
    fn answers_become_documents() {
        let cases = [
            (true, r#"{"data":{"data":{"b":1.10,"a":"<"}}}"#, Ok("{\"a\":\"\\u003c\",\"b\":1.10}")),
            (false, r#"{"data":{"a":"x"}}"#, Ok(r#"{"a":"x"}"#)),
            (
                true,
                r#"{"data":{"data":null,"metadata":{"deletion_time":"x"}}}"#,
                Err(ProviderError::not_found()),
            ),
            (true, r#"{"data":null}"#, Err(config("failed to find data field"))),
            (false, "{}", Err(unreadable())),
            (true, r#"{"data":{"metadata":{}}}"#, Err(config("failed to find data field"))),
            (true, r#"{"data":{"data":[1]}}"#, Err(config("failed to unmarshall JSON"))),
            (true, "<html>", Err(unreadable())),
        ];
        for (version_two, response, expected) in cases {
            let document = data_document(&secret(response), version_two);
            assert_eq!(
                document.map(|document| shown(&document.content)),
                expected.map(str::to_owned),
                "{response}"
            );
        }
    }

    #[test]
    fn the_version_stands_beside_the_value() {
        let cases = [
            (true, r#"{"data":{"data":{"version":"9"},"metadata":{"created_time":"t","version":12}}}"#, "12"),
            (true, r#"{"data":{"data":{},"metadata":{"version":"text"}}}"#, ""),
            (true, r#"{"data":{"data":{},"metadata":{"version":-1}}}"#, ""),
            (true, r#"{"data":{"data":{},"metadata":[1]}}"#, ""),
            (true, r#"{"data":{"data":{}}}"#, ""),
            (false, r#"{"data":{"metadata":{"version":3},"version":4}}"#, ""),
        ];
        for (version_two, response, expected) in cases {
            let document = data_document(&secret(response), version_two).unwrap();
            assert_eq!(document.version, expected, "{response}");
        }
    }

    #[test]
    fn properties_are_read() {
        let text = r#"{"a.b":"dotted","a":{"b":"nested"},"n":9007199254740993,"s":"x","z":null}"#;
        let cases = [
            ("a.b", Ok("dotted")),
            ("a", Ok(r#"{"b":"nested"}"#)),
            ("n", Ok("9007199254740993")),
            ("s", Ok("x")),
            ("z", Ok("")),
            ("a.c", Err(missing("a.c"))),
        ];
        for (property, expected) in cases {
            assert_eq!(
                value(text, property).map(|value| shown(&value)),
                expected.map(str::to_owned),
                "{property}"
            );
        }
        assert_eq!(missing("x").to_string(), "cannot find secret data for key: \"x\"");
        let map = map(secret(text)).unwrap();
        assert_eq!(shown(&map["n"]), "9007199254740993");
    }

    #[test]
    fn metadata_is_text() {
        let response =
            r#"{"data":{"created_time":"t","current_version":3,"custom_metadata":{"owner":"me"},"x":1}}"#;
        let found = serde_json::to_string(&metadata(&secret(response)).unwrap()).unwrap();
        assert_eq!(found, r#"{"created_time":"t","current_version":"3","owner":"me"}"#);
        assert_eq!(metadata(&secret("{}")), Err(unreadable()));
    }
}
