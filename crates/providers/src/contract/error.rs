//! Provider errors.

use serde::de::DeserializeOwned;
use serde_json::Value as Json;

use super::Cause;

/// The result of a provider call.
pub(crate) type Result<T, E = ProviderError> = std::result::Result<T, E>;

/// Why a provider call failed. Callers decide by its kind, its cause and its absence, never by its message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ProviderError {
    /// What could make the call succeed.
    pub kind: FailureKind,
    /// The text for a person. It never contains secret bytes.
    pub message: String,
    /// The particular cause, if a caller can react to it.
    pub cause: Option<Cause>,
    /// Whether the failure shows that the requested key or property does not exist.
    pub absence: Absence,
}

/// The class of a [`ProviderError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailureKind {
    /// There is no such secret (upstream's `NoSecretError`): the deletion policy applies.
    NotFound,
    /// The store rejects the credentials, or there are none.
    Auth,
    /// The store was unreachable or failed to respond properly, so a retry may succeed.
    Retryable,
    /// The specification is wrong; only an edit helps.
    Config,
}

/// What a failed read shows about the requested key or property.
///
/// This is independent of the kind, because the External Secrets Operator applies a deletion policy to only some of the
/// keys and properties that are certainly missing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Absence {
    /// It may exist.
    Unknown,
    /// It does not exist.
    Certain,
    /// The property with this path was not found in a value that is no valid JSON, where a typo may hide it.
    InMalformedValue(Box<str>),
}

impl ProviderError {
    fn new(kind: FailureKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), cause: None, absence: Absence::Unknown }
    }

    /// Creates the error for a secret that does not exist, to which the deletion policy applies.
    pub fn not_found() -> Self {
        Self::new(FailureKind::NotFound, "Secret does not exist").absent()
    }

    /// Creates an error of the kind [`FailureKind::Auth`].
    pub fn auth(message: impl Into<String>) -> Self {
        Self::new(FailureKind::Auth, message)
    }

    /// Creates an error of the kind [`FailureKind::Retryable`].
    pub fn retryable(message: impl Into<String>) -> Self {
        Self::new(FailureKind::Retryable, message)
    }

    /// Creates an error of the kind [`FailureKind::Config`].
    pub fn config(message: impl Into<String>) -> Self {
        Self::new(FailureKind::Config, message)
    }

    /// Classifies a failed HTTP response. No status alone means [`FailureKind::NotFound`]:
    /// proxies and misrouted requests produce 404 too.
    pub(crate) fn from_status(status: u16, message: impl Into<String>) -> Self {
        match status {
            401 | 403 => Self::auth(message),
            400 | 405 | 413 | 414 | 422 => Self::config(message),
            _ => Self::retryable(message),
        }
    }

    /// Puts `prefix` before the error's message, unless its kind is [`FailureKind::NotFound`].
    #[must_use]
    pub fn context(self, prefix: &str) -> Self {
        if self.is_not_found() {
            self
        } else {
            Self { message: format!("{prefix}: {}", self.message), ..self }
        }
    }

    /// Returns the same error with this `cause`.
    #[must_use]
    pub fn caused_by(self, cause: Cause) -> Self {
        Self { cause: Some(cause), ..self }
    }

    /// Returns the same error, which shows that the requested key or property does not exist.
    #[must_use]
    pub fn absent(self) -> Self {
        Self { absence: Absence::Certain, ..self }
    }

    /// Whether the error has this `cause`.
    pub fn is(&self, cause: Cause) -> bool {
        self.cause == Some(cause)
    }

    /// Whether the deletion policy applies.
    pub fn is_not_found(&self) -> bool {
        self.kind == FailureKind::NotFound
    }

    /// Converts the error of a read for a caller that can do without the value. The result is
    /// [`FailureKind::NotFound`] exactly if the value is certainly missing.
    #[must_use]
    pub fn for_optional_read(self) -> Self {
        match &self.absence {
            Absence::Unknown => self,
            Absence::Certain => Self::not_found(),
            Absence::InMalformedValue(path) => Self::config(format!(
                "the value is no valid JSON object, so it cannot show that the property {path:?} is absent"
            )),
        }
    }
}

/// Creates a [`FailureKind::Config`], which only an edit of the spec can fix.
pub(crate) fn config(text: impl Into<String>) -> ProviderError {
    ProviderError::config(text.into())
}

/// Marks `error` as that of a key or property which is certainly missing, if it `is_certain`.
pub(crate) fn absent_if(is_certain: bool, error: ProviderError) -> ProviderError {
    if is_certain { error.absent() } else { error }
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
