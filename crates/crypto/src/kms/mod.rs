//! Envelope encryption with a KMS plugin: the stored formats, and the choice of the write key.
//!
//! A plugin encrypts data keys ([`KmsV1`]) or the seed that data keys are derived from
//! ([`KmsV2`]). This module has no transport: it calls the plugin through the blocking traits
//! [`KmsV1Service`] and [`KmsV2Service`].

mod cache;
mod invalid;
mod object;
pub mod poll;
mod scan;
mod seed;
pub mod state;
mod v1;
mod v2;
pub mod wire;

use std::collections::BTreeMap;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use coffer_types::SecretBytes;
use data_encoding::HEXLOWER;
pub use invalid::{InvalidObject, validate_key_id};
pub use object::{EncryptedObject, Source, SourceType};
pub use v1::{KmsV1, split_v1};
pub use v2::{KmsV2, KmsV2Parts, ProbeError};

/// Opaque metadata that a plugin returns with a ciphertext and needs again to decrypt it.
pub type Annotations = BTreeMap<String, Vec<u8>>;

/// A failed call to a plugin, formatted as Go's gRPC client formats it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct CallError {
    /// Such as `rpc error: code = Unavailable desc = …`.
    pub text: String,
}

impl CallError {
    /// Formats the error from the name of a gRPC status code and a description.
    pub fn new(code: &str, description: &str) -> Self {
        Self { text: format!("rpc error: code = {code} desc = {description}") }
    }
}

/// The response of a KMS v2 plugin to a status request.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct KmsStatus {
    /// `v2` or `v2beta1`.
    pub version: String,
    /// `ok`, or the reason why the plugin is unhealthy.
    pub healthz: String,
    /// The ID of the key that the plugin currently encrypts with.
    pub key_id: String,
}

/// The response of a KMS v2 plugin to an encryption request.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct KmsEncrypted {
    /// The ciphertext.
    pub ciphertext: Vec<u8>,
    /// The ID of the key that encrypted the plaintext.
    pub key_id: String,
    /// Metadata that must be sent back to decrypt the ciphertext.
    pub annotations: Annotations,
}

/// A KMS v2 plugin. Every call blocks until the response arrives or the configured timeout passes.
pub trait KmsV2Service: Send + Sync + 'static {
    /// Returns the plugin's API version, health and current key ID.
    fn status(&self) -> Result<KmsStatus, CallError>;
    /// Encrypts a seed. `uid` identifies the request in the plugin's logs.
    fn encrypt(&self, uid: &str, plaintext: &SecretBytes) -> Result<KmsEncrypted, CallError>;
    /// Decrypts what an earlier call encrypted.
    fn decrypt(&self, uid: &str, encrypted: &KmsEncrypted) -> Result<SecretBytes, CallError>;
}

/// A KMS v1 plugin. Every call blocks until the response arrives or the configured timeout passes.
pub trait KmsV1Service: Send + Sync + 'static {
    /// Encrypts a data key.
    fn encrypt(&self, plaintext: &SecretBytes) -> Result<Vec<u8>, CallError>;
    /// Decrypts a data key.
    fn decrypt(&self, ciphertext: &[u8]) -> Result<SecretBytes, CallError>;
}

/// Whether a value was read from storage or written to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Direction {
    /// The value was read and decrypted.
    FromStorage,
    /// The value was encrypted to be written.
    ToStorage,
}

impl Direction {
    /// Returns the label for this direction in metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::FromStorage => "from_storage",
            Self::ToStorage => "to_storage",
        }
    }
}

/// Receives the events of KMS providers for metrics. No method receives a secret.
pub trait KmsObserver: Send + Sync + 'static {
    /// A data key had to be decrypted by the plugin.
    fn cache_missed(&self) {}
    /// An attempt to generate a data key or seed has finished.
    fn key_generated(&self, _took: Duration, _success: bool) {}
    /// A value was encrypted or decrypted under the plugin's key with this hash.
    fn key_used(&self, _direction: Direction, _provider: &str, _key_id_hash: &str) {}
    /// The plugin's status reported this key as its current one.
    fn key_in_status(&self, _provider: &str, _key_id_hash: &str) {}
    /// The plugin's status reported an invalid key ID. The reason is `empty` or `too_long`.
    fn key_id_refused(&self, _provider: &str, _why: &str) {}
    /// The KMS v2 cache now holds this many decrypted seeds and data keys.
    fn sources_held(&self, _provider: &str, _count: usize) {}
    /// This fraction of the KMS v1 cache is now in use.
    fn keys_held(&self, _fraction: f64) {}
    /// The KMS v1 cache was accessed, this long after the previous access in the same direction.
    fn key_asked(&self, _direction: Direction, _since_last: Duration) {}
}

/// An observer that ignores all events.
#[derive(Debug, Clone, Copy, Default)]
pub struct Unobserved;

impl KmsObserver for Unobserved {}

/// Returns the hash that replaces a key ID in messages and metric labels. An empty ID stays empty.
pub fn key_id_hash(key_id: &str) -> String {
    if key_id.is_empty() {
        return String::new();
    }
    let hash = digest(&SHA256, key_id.as_bytes());
    let digits: String = HEXLOWER.encode(hash.as_ref());
    format!("sha256:{digits}")
}
