//! Turns a response body into secret values.

use coffer_types::SecretBytes;

use super::jsonpath;
use crate::contract::{ProviderError, Result, SecretMap};
use crate::json;

/// The value at `path`, or the whole body for "". A list stands for its one value.
pub(crate) fn value(body: &SecretBytes, path: &str) -> Result<SecretBytes> {
    if path.is_empty() {
        return Ok(body.clone());
    }
    let selected = select(body, path)?;
    let mut only = selected.as_str();
    while let Some(items) = json::items(only) {
        only = items.first().ok_or_else(|| failure("filter worked but didn't get any result"))?.get();
        if items.iter().any(|item| item.get() != only) {
            return Err(ProviderError::config(
                "the JSON path selects several values; narrow it, as with [0]",
            ));
        }
    }
    bytes(only)
}

/// The members of the object at `path`, which may be encoded in a string.
pub(crate) fn map(body: &SecretBytes, path: &str) -> Result<SecretMap> {
    let selected = select(body, if path.is_empty() { "$" } else { path })?;
    let object = json::string(&selected).unwrap_or(selected);
    let members = json::members(&object)
        .ok_or_else(|| failure("failed to get response (wrong type: not an object)"))?;
    members.into_iter().map(|(name, value)| Ok((name, bytes(value.get())?))).collect()
}

/// The string or the exact number at `path`, or "" for null. A list with one element stands for that.
pub(crate) fn scalar(body: &SecretBytes, path: &str) -> Result<String> {
    let selected = select(body, path)?;
    let value = match json::items(&selected).as_deref() {
        Some([only]) => only.get(),
        _ => &selected,
    };
    match value {
        "null" => Ok(String::new()),
        _ if value.parse::<f64>().is_ok() => Ok(value.to_owned()),
        _ => json::string(value).ok_or_else(|| failure("the response has no single string or number there")),
    }
}

/// Checks the syntax of `path`.
pub(crate) fn validate(path: &str) -> Result<()> {
    match jsonpath::get(path, "{}") {
        Ok(_) | Err(jsonpath::Error::Missing) => Ok(()),
        Err(error) => Err(ProviderError::config(error.to_string())),
    }
}

/// Evaluates `path` on a JSON body. Errors omit the path, because its template can use secrets.
fn select(body: &SecretBytes, path: &str) -> Result<String> {
    let text = String::from_utf8_lossy(body.expose());
    // Building the tree also enforces serde_json's depth limit.
    serde_json::from_str::<serde_json::Value>(&text).map_err(|error| {
        failure(&format!("failed to parse response json: line {} column {}", error.line(), error.column()))
    })?;
    let selected = jsonpath::get(path, text.trim())
        .map_err(|error| failure(&format!("failed to get response path: {error}")))?;
    if str::from_utf8(body.expose()).is_err() && json::has_replacement(&selected) {
        return Err(ProviderError::config("the selected part of the response is not valid UTF-8"));
    }
    Ok(selected)
}

fn bytes(value: &str) -> Result<SecretBytes> {
    json::bytes(value).ok_or_else(|| failure("failed to parse response json from jsonpath"))
}

fn failure(message: &str) -> ProviderError {
    ProviderError::retryable(message.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_that_are_not_text_are_never_replaced() {
        let body = SecretBytes::new(b"{\"a\":\"\xe9\",\"b\":\"ok\"}".to_vec());
        assert!(value(&body, "$.a").is_err() && map(&body, "").is_err());
        assert_eq!(value(&body, "$.b").unwrap().expose(), b"ok");
    }
}
