//! A KMS plugin: serves version 2 of the plugin protocol on a Unix socket.
//!
//! A [`Backend`] holds the keys: a local file, a transit engine or a PKCS#11 token.

mod health;
mod local;
#[cfg(feature = "pkcs11")]
pub mod pkcs11;
mod resets;
mod serve;
mod socket;
pub mod transit;

use async_trait::async_trait;
use coffer_crypto::kms::KmsEncrypted;
use coffer_types::SecretBytes;
use coffer_types::time::Timestamp;

pub use local::{KeyFileError, LocalKeys};
pub use serve::{Plugin, serve};
pub use socket::{Socket, SocketError};

/// Why a backend did not do it. Never holds a plaintext, a key or a credential.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BackendError {
    /// It refused the credentials, after they were read again. The text says whose they are.
    #[error("{0}")]
    Denied(String),
    /// It could not be reached.
    #[error("{0}")]
    Unavailable(String),
    /// It no longer has the key that this was encrypted under.
    #[error("{0}")]
    NoSuchKey(String),
    /// What is to be decrypted is none of its ciphertexts.
    #[error("{0}")]
    Invalid(String),
}

/// What encrypts and decrypts.
#[async_trait]
pub trait Backend: Send + Sync + 'static {
    /// The key that encrypts now, which `Status` reports.
    /// Names of keys that differ in any byte differ too.
    async fn current_key_id(&self) -> Result<String, BackendError>;

    /// Encrypts under the current key.
    async fn encrypt(&self, plaintext: &SecretBytes) -> Result<KmsEncrypted, BackendError>;

    /// Decrypts what any of its keys encrypted.
    async fn decrypt(&self, encrypted: &KmsEncrypted) -> Result<SecretBytes, BackendError>;

    /// Keeps its credentials valid. [`serve`] runs it in the background and drops it at the end.
    async fn maintain(&self) {}

    /// When its credentials expire, if [`Backend::maintain`] has found that it cannot prevent that.
    fn credential_end(&self) -> Option<Timestamp> {
        None
    }
}
