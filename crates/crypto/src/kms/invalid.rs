//! Why a stored KMS v2 object or a key ID is invalid.

/// The maximum length of a key ID in bytes.
const LONGEST_KEY_ID: usize = 1024;
/// The maximum length of an encrypted seed or data key in bytes.
pub(super) const LARGEST_SOURCE: usize = 1024;

/// Why a stored KMS v2 object is invalid. The messages are upstream's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidObject {
    /// The bytes are not a protobuf message.
    #[error("proto: cannot parse invalid wire-format data")]
    Wire,
    /// A string field is not UTF-8.
    #[error("string field contains invalid UTF-8")]
    Text,
    /// The object says neither that it has a seed nor that it has a data key.
    #[error("unknown encryptedDEKSourceType: {0}")]
    SourceType(i32),
    /// The encrypted value is empty.
    #[error("encrypted data is empty")]
    NoData,
    /// The encrypted seed or data key is empty.
    #[error("failed to validate encrypted DEK source: encrypted DEK source is empty")]
    NoSource,
    /// The encrypted seed or data key is too large.
    #[error(
        "failed to validate encrypted DEK source: encrypted DEK source is {0} bytes, which exceeds the max size of \
         {LARGEST_SOURCE}"
    )]
    Source(usize),
    /// The key ID is invalid.
    #[error("failed to validate key id: {0}")]
    KeyId(#[from] InvalidKeyId),
    /// An annotation has an invalid name, or the annotations are too large.
    #[error("failed to validate annotations: {0}")]
    Annotations(String),
}

/// Why a key ID is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidKeyId {
    /// The key ID is empty.
    #[error("keyID is empty")]
    Empty,
    /// The key ID is too long.
    #[error("keyID is {0} bytes, which exceeds the max size of {LONGEST_KEY_ID}")]
    TooLong(usize),
}

impl InvalidKeyId {
    /// Returns the label for this error in metrics.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Empty => "empty",
            Self::TooLong(_) => "too_long",
        }
    }
}

/// Checks that a key ID is neither empty nor too long.
pub fn validate_key_id(key_id: &str) -> Result<(), InvalidKeyId> {
    match key_id.len() {
        0 => Err(InvalidKeyId::Empty),
        length if LONGEST_KEY_ID < length => Err(InvalidKeyId::TooLong(length)),
        _ => Ok(()),
    }
}
