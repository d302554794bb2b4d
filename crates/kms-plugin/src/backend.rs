//! What the plugin asks of the place that keeps its keys.

use async_trait::async_trait;
use coffer_crypto::kms::KmsEncrypted;
use coffer_types::SecretBytes;
use coffer_types::time::Timestamp;

/// Why a backend's operation failed. It never contains a plaintext, a key or a credential.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BackendError {
    /// The backend rejected the credentials, even after they were read again. The message names their owner.
    #[error("{0}")]
    Denied(String),
    /// The backend could not be reached, or failed.
    #[error("{0}")]
    Unavailable(String),
    /// The backend does not have the key that is needed.
    #[error("{0}")]
    NoSuchKey(String),
    /// The backend rejected the input, such as a ciphertext that it did not produce.
    #[error("{0}")]
    Invalid(String),
}

/// Where a KMS plugin keeps its keys, such as a file or Vault. It encrypts and decrypts the seeds from which API
/// servers derive their data keys.
#[async_trait]
pub trait Backend: Send + Sync + 'static {
    /// Returns the ID of the key that encrypts now, which `Status` reports. Different keys must have different IDs.
    async fn current_key_id(&self) -> Result<String, BackendError>;

    /// Encrypts under the current key.
    async fn encrypt(&self, plaintext: &SecretBytes) -> Result<KmsEncrypted, BackendError>;

    /// Decrypts a ciphertext under any of the backend's keys.
    async fn decrypt(&self, encrypted: &KmsEncrypted) -> Result<SecretBytes, BackendError>;

    /// Keeps the backend's credentials valid. [`serve`](crate::serve()) runs this in the background, and drops it at the end.
    async fn maintain(&self) {}

    /// Returns when the credentials expire, if [`Backend::maintain`] has found that it cannot prevent that.
    fn credential_end(&self) -> Option<Timestamp> {
        None
    }
}
