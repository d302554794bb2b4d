//! The error of key files, escrow and rotation.

use coffer_runtime::api::ApiError;

/// The failure of an operation. It never contains a key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A request to the API server failed.
    #[error(transparent)]
    Api(#[from] ApiError),
    /// There is no EtcdEncryptionConfig named `default`.
    #[error("key rotation is not set up on this cluster")]
    NotConfigured,
    /// The root must not be stored, because the server has not encrypted a Secret that was written as a test.
    #[error("the API server does not encrypt new Secrets, so the root would be stored in plaintext")]
    Unencrypted,
    /// The input or the cluster's state does not allow the operation.
    #[error("{0}")]
    Rejected(String),
}

impl Error {
    /// The advice for [`Self::Unencrypted`].
    pub const ENCRYPT_FIRST: &str = "make an aesgcm key the first provider of Secrets in each API server's \
        EncryptionConfiguration, wait for its reload, and repeat the command; see docs/encryption/encryption.md";

    pub(crate) fn rejected(cause: impl std::fmt::Display) -> Self {
        Self::Rejected(cause.to_string())
    }

    pub(crate) fn is_conflict(&self) -> bool {
        matches!(self, Self::Api(error) if error.is_conflict())
    }
}
