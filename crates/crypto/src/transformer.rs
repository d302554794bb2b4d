//! What encrypts values on their way to the store.

use coffer_types::SecretBytes;

/// Decrypts and encrypts stored values. `context` is the full etcd key as bytes; the
/// authenticated providers bind the value to it.
pub trait Transformer: Send + Sync + 'static {
    /// Decrypts a stored value, and reports whether it should be rewritten.
    #[allow(clippy::wrong_self_convention, reason = "upstream's name, next to `to_storage`")]
    fn from_storage(&self, stored: &[u8], context: &[u8]) -> Result<Plain, TransformError>;

    /// Encrypts a value and returns the bytes to store.
    fn to_storage(&self, plain: &[u8], context: &[u8]) -> Result<Vec<u8>, TransformError>;

    /// Returns the prefix of newly written values, such as `k8s:enc:aesgcm:v1:key1:`. Plaintext has none.
    fn writes_under(&self) -> String;
}

/// A decrypted value.
pub struct Plain {
    /// The plaintext.
    pub bytes: SecretBytes,
    /// Whether the value is not in the form that a write would give it now.
    pub stale: bool,
}

/// Why a value was not transformed. The message is upstream's, and contains no bytes of a value or key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct TransformError {
    /// Upstream's message.
    pub message: String,
    /// What has failed.
    pub cause: Cause,
}

/// The cause of a [`TransformError`]. If several providers fail, the greatest counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// Anything else, such as a value that no provider recognizes.
    Other,
    /// A cipher has tried the key that the value names: the key differs, or the value is damaged or belongs to another
    /// etcd key.
    WrongKey,
    /// A KMS plugin has not provided the value's data key, which says nothing about the value.
    Kms,
}

impl TransformError {
    /// Creates an error that no cipher has caused.
    pub fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), cause: Cause::Other }
    }
}
