//! Provider errors.

use serde::de::DeserializeOwned;
use serde_json::Value as Json;

/// The result of a provider call.
pub(crate) type Result<T, E = ProviderError> = std::result::Result<T, E>;

/// Why a provider call failed. No variant's message ever contains secret bytes.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProviderError {
    /// There is no such secret (upstream's `NoSecretError`): the deletion policy applies.
    #[error("Secret does not exist")]
    NotFound,
    /// The store rejects the credentials, or there are none.
    #[error("{0}")]
    Auth(String),
    /// The store was unreachable or failed to respond properly, so a retry may succeed.
    #[error("{0}")]
    Retryable(String),
    /// The specification is wrong; only an edit helps.
    #[error("{0}")]
    Config(String),
}

impl ProviderError {
    /// Classifies a failed HTTP response. No status alone means [`ProviderError::NotFound`]:
    /// proxies and misrouted requests produce 404 too.
    pub fn from_status(status: u16, message: impl Into<String>) -> Self {
        match status {
            401 | 403 => Self::Auth(message.into()),
            400 | 405 | 413 | 414 | 422 => Self::Config(message.into()),
            _ => Self::Retryable(message.into()),
        }
    }

    /// Puts `prefix` before the error's message. [`Self::NotFound`] stays as it is.
    pub fn context(self, prefix: &str) -> Self {
        match self {
            Self::NotFound => Self::NotFound,
            Self::Auth(text) => Self::Auth(format!("{prefix}: {text}")),
            Self::Retryable(text) => Self::Retryable(format!("{prefix}: {text}")),
            Self::Config(text) => Self::Config(format!("{prefix}: {text}")),
        }
    }
}

/// Creates a [`ProviderError::Config`], which only an edit of the spec can fix.
pub(crate) fn config(text: impl Into<String>) -> ProviderError {
    ProviderError::Config(text.into())
}

/// Parses a spec. The error starts with `prefix` and names the field, never its value.
pub(crate) fn parse<T: DeserializeOwned>(spec: &Json, prefix: &str) -> Result<T> {
    serde_path_to_error::deserialize(spec).map_err(|error| invalid_field(prefix, &error))
}

pub(super) fn invalid_field(
    prefix: &str,
    error: &serde_path_to_error::Error<serde_json::Error>,
) -> ProviderError {
    let message = error.inner().to_string();
    let cause = if message.starts_with("missing field") || message.starts_with("unknown field") {
        message
    } else {
        // serde quotes the value before this separator.
        message
            .rsplit_once(", expected ")
            .map_or_else(|| "invalid value".to_owned(), |(_, expected)| format!("expected {expected}"))
    };
    match error.path().to_string().as_str() {
        "." => config(format!("{prefix}: {cause}")),
        path => config(format!("{prefix}: {path}: {cause}")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::references::ServiceAccountSelector;

    #[test]
    fn an_invalid_spec_names_the_field_and_not_its_value() {
        let spec = json!({"audiences": "one, expected hunter2"});
        let error = parse::<ServiceAccountSelector>(&spec, "invalid").unwrap_err();
        assert_eq!(error, config("invalid: audiences: expected a sequence"));
    }
}
