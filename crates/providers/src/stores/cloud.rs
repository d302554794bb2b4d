//! Helpers that most stores share: ownership tags, fields of JSON responses, properties and searches.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_types::SecretBytes;
use coffer_types::time::Timestamp;
use futures::{StreamExt as _, stream};
use serde::de::IgnoredAny;
use serde_json::Value as Json;

use crate::contract::{
    Document, Find, Found, ProviderError, Push, PushRef, RemoteRef, Result, Scope, SecretMap, config,
};
use crate::sjson::{self, Rest, Slot};
use crate::{go_json, json, property};

/// The tag or label that marks a remote secret as created by a push.
pub(super) const MANAGED_BY: &str = "managed-by";
pub(super) const MANAGER: &str = "external-secrets";
/// Reads in flight during one `find`. Low enough for Parameter Store's default rate limit.
const FIND_CONCURRENCY: usize = 4;

/// Tags, labels or annotations.
pub(super) type Tags = BTreeMap<String, String>;

/// Converts a JSON number of Unix seconds to a timestamp, without its fraction.
pub(super) fn unix_time(seconds: &Json) -> Option<Timestamp> {
    let whole = std::time::Duration::try_from_secs_f64(seconds.as_f64()?).ok()?.as_secs();
    Timestamp::from_second(whole.try_into().ok()?).ok()
}

pub(super) fn is_managed(tags: &Tags) -> bool {
    tags.get(MANAGED_BY).is_some_and(|manager| manager == MANAGER)
}

/// Returns the error for a push that would add a JSON member named like `a.b`, and so hide the nested value that
/// readers now get under that property.
pub(super) fn would_hide(property: &str) -> ProviderError {
    config(format!(
        "the property {property:?} would hide the nested value that readers get under that name; use another property"
    ))
}

/// Returns the error for a push to an existing secret that lacks the tag `managed-by=external-secrets`. `message` is
/// upstream's.
pub(super) fn not_managed(message: &str, key: &str) -> ProviderError {
    config(format!(
        "{message}; to hand {key:?} over, add {MANAGED_BY}={MANAGER} to its tags, labels or custom metadata, \
         or else use another remote key"
    ))
}

/// The tags of a PushSecret's metadata, with the ownership tag.
pub(super) fn managed_tags(tags: &Tags) -> Result<Tags> {
    let mut tags = tags.clone();
    match tags.insert(MANAGED_BY.to_owned(), MANAGER.to_owned()) {
        Some(_) => Err(config("error parsing tags in metadata: Cannot specify a 'managed-by' tag")),
        None => Ok(tags),
    }
}

/// The string members of a JSON object that may be absent.
pub(super) fn tags_of(object: &Json) -> Tags {
    let members = object.as_object().into_iter().flatten();
    members.filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned()))).collect()
}

/// Encodes tags as Go's `json.Marshal` does.
pub(super) fn tags_json(tags: Tags) -> SecretBytes {
    go_json::object(&tags.into_iter().map(|(name, value)| (name, value.into())).collect(), true)
}

/// A string that a response must have.
pub(crate) fn string<'a>(response: &'a Json, field: &str) -> Result<&'a str> {
    response[field].as_str().ok_or_else(|| malformed(field))
}

/// A list that a response must have.
pub(crate) fn list<'a>(response: &'a Json, field: &str) -> Result<&'a [Json]> {
    response[field].as_array().map(Vec::as_slice).ok_or_else(|| malformed(field))
}

/// Bytes in base64 that a response must have.
pub(crate) fn binary(response: &Json, field: &str) -> Result<SecretBytes> {
    STANDARD.decode(string(response, field)?).map(Into::into).map_err(|_| malformed(field))
}

pub(crate) fn malformed(field: &str) -> ProviderError {
    ProviderError::retryable(format!("the response has no valid {field:?} field"))
}

/// Returns `value` as a string, for a field that holds only strings. A pushed value should come from
/// [`Push::text`], whose error names its key.
pub(super) fn utf8(value: &SecretBytes) -> Result<&str> {
    std::str::from_utf8(value.expose())
        .map_err(|_| config("the value is not valid UTF-8 and cannot be stored as a string"))
}

/// Returns the value to push, for stores whose upstream escapes `<`, `>` and `&` when it encodes a whole Secret as
/// JSON.
pub(super) fn text_value(push: &Push<'_>) -> Result<SecretBytes> {
    if !push.secret_key.is_empty() {
        return push.bytes();
    }
    Ok(go_json::object(push.text_data()?, true))
}

/// Returns the value to push to a store that holds any bytes. A property becomes a JSON string, so its value must be
/// UTF-8.
pub(super) fn property_value(push: &Push<'_>) -> Result<SecretBytes> {
    if push.remote.property.is_empty() { push.bytes() } else { push.text() }
}

pub(super) fn is_json(value: &SecretBytes) -> bool {
    serde_json::from_slice::<IgnoredAny>(value.expose()).is_ok()
}

/// The document, or a property of it. A member whose name has dots takes precedence over a path.
pub(super) fn value(document: &Document, remote: &RemoteRef) -> Result<SecretBytes> {
    let path = &remote.property;
    let key = &remote.remote.key;
    if path.is_empty() {
        return Ok(SecretBytes::clone(&document.content));
    }
    let text = document.text()?;
    let found = match dotted_member(text, path) {
        None => property::get(text, path)?,
        found => found,
    };
    found.map(Into::into).ok_or_else(|| {
        property::not_in(text, path, config(format!("key {path} does not exist in secret {key}")))
    })
}

/// Looks `path` up with its dots as part of the name.
pub(crate) fn dotted_member(text: &str, path: &str) -> Option<String> {
    path.contains('.').then(|| property::get(text, &path.replace('.', "\\.")).ok()?)?
}

/// The members of a JSON object. Strings are unquoted and other values keep their source text.
pub(super) fn members(value: &SecretBytes, error_prefix: &str) -> Result<SecretMap> {
    let text = std::str::from_utf8(value.expose()).unwrap_or_default();
    if text.trim() == "null" {
        return Ok(SecretMap::new());
    }
    let members = json::members(text)
        .ok_or_else(|| config(format!("{error_prefix}: the value is not a JSON object")))?;
    Ok(members.into_iter().map(|(name, value)| (name, json::raw_bytes(value))).collect())
}

/// The members of `value` if it is a JSON object, and otherwise `value` under the name of its `property`.
pub(crate) fn split(value: SecretBytes, property: &str) -> SecretMap {
    match str::from_utf8(value.expose()).ok().and_then(json::members) {
        Some(members) => members.into_iter().map(|(name, value)| (name, json::raw_bytes(value))).collect(),
        None => SecretMap::from([(property.to_owned(), value)]),
    }
}

/// The content to store: `value`, or the `current` JSON document with `value` at `path`.
pub(super) fn with_property(
    current: Option<&SecretBytes>,
    path: &str,
    value: SecretBytes,
) -> Result<SecretBytes> {
    if path.is_empty() {
        return Ok(value);
    }
    let current = current.filter(|current| !current.is_empty());
    let text = current.map_or(Ok("{}"), utf8).unwrap_or_default();
    if !text.trim_start().starts_with(['{', '[']) || !current.is_none_or(is_json) {
        return Err(config("pushing a property requires a json secret"));
    }
    let literal = path.replace('.', "\\.");
    // A reader prefers a member whose name has the dots.
    if !path.contains('\\') && dotted_member(text, path).is_some() || sjson::replaces_parent(text, path)? {
        return Err(config(format!(
            "the dots in the property {path:?} nest it, and the secret has a value that would hide it or be lost; \
             remove that value, or write {literal} to push a member of that name"
        )));
    }
    Ok(sjson::set(if current.is_some() { text } else { "" }, path, utf8(&value)?)?.into())
}

/// Normalizes a pushed property's dotted `path` for its address, so that two spellings of one property compare equal.
pub(super) fn property_part(path: &str) -> Result<String> {
    if path.is_empty() { Ok(String::new()) } else { sjson::canonical(path) }
}

/// Compares what a push would replace in the remote secret `current`, which is its property or all of it, with the
/// `value` to push. The result says whether that is absent, equal or somebody else's.
pub(super) fn inspect_property(
    push: &Push<'_>,
    current: Option<&SecretBytes>,
    value: Result<SecretBytes>,
) -> Result<Found> {
    let path = &push.remote.property;
    if path.is_empty() {
        return Ok(Found::by_encoding(push, current.map(SecretBytes::expose), value));
    }
    let Some(current) = current.filter(|current| !current.is_empty()) else { return Ok(Found::Absent) };
    Ok(match sjson::slot(utf8(current).unwrap_or_default(), path)? {
        Slot::Vacant => Found::Absent,
        Slot::String(stored) => Found::by_encoding(push, Some(stored.as_bytes()), value),
        Slot::Other => Found::Foreign,
    })
}

/// Whether `current` is not a JSON document, although `remote` names a property of it.
pub(super) fn lacks_properties(remote: &PushRef, current: Option<&SecretBytes>) -> bool {
    !remote.property.is_empty() && current.is_some_and(|current| !is_json(current))
}

/// Returns what remains of the JSON secret `current` once the pushed property at `path`, which is not empty, is
/// removed.
pub(super) fn without_property(current: Option<&SecretBytes>, path: &str) -> Result<Rest> {
    sjson::remove(current.and_then(|current| utf8(current).ok()).unwrap_or_default(), path)
}

/// Whether removing the pushed `properties` from the secret `current` one by one would first write a reduced version
/// and then leave nothing. A caller that must not delete the secret then removes none of them.
pub(super) fn empties_in_steps(
    current: Option<&SecretBytes>,
    properties: &[&str],
    without: impl Fn(Option<&SecretBytes>, &str) -> Result<Rest>,
) -> Result<bool> {
    let mut written: Option<SecretBytes> = None;
    for property in properties {
        match without(written.as_ref().or(current), property)? {
            Rest::Unchanged => {}
            Rest::Document(rest) => written = Some(rest.into()),
            Rest::Nothing => return Ok(written.is_some()),
        }
    }
    Ok(false)
}

/// Rejects a `find` that has neither a name nor tags.
pub(super) fn require_criteria(find: &Find) -> Result<()> {
    if find.name.is_none() && find.tags.is_empty() { Err(config("unexpected find operator")) } else { Ok(()) }
}

/// Reads listed secrets. One that has no value, or was just deleted, is left out; any other failure fails all.
pub(super) async fn read_all<F: Future<Output = Result<Option<Document>>>>(
    names: Vec<String>,
    read: impl Fn(String) -> F,
) -> Result<SecretMap> {
    let mut documents = stream::iter(names.clone()).map(read).buffered(FIND_CONCURRENCY);
    let mut found = crate::budget::Found::default();
    for name in names {
        if let Some(document) = documents.next().await.transpose()?.flatten() {
            found.insert(name, std::sync::Arc::unwrap_or_clone(document.content))?;
        }
    }
    Ok(found.into_map())
}

/// Checks the namespaces of references, each given with its name in ESO's message.
pub(super) fn check_namespaces(scope: &Scope, references: &[(&str, Option<&str>)]) -> Result<()> {
    references.iter().try_for_each(|(name, namespace)| {
        scope.check_namespace(*namespace).map_err(|error| error.context(&format!("invalid {name}")))
    })
}

/// `value`, or `default` if it is empty.
pub(super) fn or<'a>(value: &'a str, default: &'a str) -> &'a str {
    if value.is_empty() { default } else { value }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nested_property_neither_hides_behind_a_value_nor_replaces_one() {
        for (current, path, expected) in [
            (r#"{"tls.crt":"old"}"#, "tls.crt", None),
            (r#"{"tls.crt":"old"}"#, r"tls\.crt", Some(r#"{"tls.crt":"new"}"#)),
            (r#"{"id":"private"}"#, "id.pub", None),
            (r#"{"tls":{"crt":"old"}}"#, "tls.crt", Some(r#"{"tls":{"crt":"new"}}"#)),
        ] {
            let written = with_property(Some(&current.to_owned().into()), path, "new".to_owned().into()).ok();
            assert_eq!(written.as_ref().map(SecretBytes::expose), expected.map(str::as_bytes), "{path}");
        }
    }
}
