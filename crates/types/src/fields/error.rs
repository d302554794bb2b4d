//! The error of decoding managed fields.

/// The reason that an entry of `managedFields`, or its `fieldsV1`, cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SetError(String);

impl SetError {
    pub(crate) fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }
}
