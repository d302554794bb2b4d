//! Removes secret bytes from the message with which an API server denies a Secret. Pure.

/// Replaces the API server's reason for an invalid `.dockerconfigjson` or `.dockercfg`. It hides the value, but Go's
/// JSON error quotes a character of it.
pub fn without_quoted_value(message: &str) -> String {
    let before =
        message.split_once("secret contents redacted").and_then(|(it, _)| it.rsplit_once("Invalid value"));
    before.map_or_else(|| message.to_owned(), |(field, _)| format!("{field}Invalid value: not a JSON object"))
}
