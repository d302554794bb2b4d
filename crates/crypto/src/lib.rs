//! Encryption at rest: identity, aescbc, aesgcm, secretbox, KMS envelopes, key derivation and check values.
//!
//! The stored forms are those of Kubernetes, byte for byte; see [`Provider`] for
//! their prefixes. A provider is a [`Layer`]; a list of layers behind prefixes
//! ([`PrefixList`]) is itself a layer, so a list of providers can hold lists of keys.
//! Every layer is a [`Transformer`], which is the interface that a store uses.
//!
//! Absent on purpose: async, clocks, files, network, logging, and any source of
//! randomness but the injected one.
//!
//! This example encrypts a value with AES-GCM, which binds it to its etcd key.
//!
//! ```
//! # use coffer_types::random::{Random, RandomError};
//! # struct Fixed;
//! # impl Random for Fixed {
//! #     fn fill(&self, buffer: &mut [u8]) -> Result<(), RandomError> { buffer.fill(1); Ok(()) }
//! # }
//! # let (key, random) = ([7; 32], std::sync::Arc::new(Fixed));
//! use coffer_crypto::{AesGcm, Transformer};
//!
//! let gcm = AesGcm::new(&key, random)?;
//! let stored = gcm.to_storage(b"hunter2", b"/registry/secrets/shop/db")?;
//!
//! assert_eq!(gcm.from_storage(&stored, b"/registry/secrets/shop/db")?.bytes.expose(), b"hunter2");
//! assert!(gcm.from_storage(&stored, b"/registry/secrets/shop/other").is_err());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod aescbc;
mod aesgcm;
mod batch;
pub mod check_value;
mod context;
pub mod derive;
mod failure;
mod identity;
pub mod kms;
mod layer;
mod named_key;
mod observe;
mod prefix;
mod provider;
mod secretbox;
pub mod transformer;

pub use aescbc::AesCbc;
pub use aesgcm::AesGcm;
pub use batch::BatchedRandom;
pub use context::LengthOrder;
pub use failure::Failure;
pub use identity::Identity;
pub use layer::Layer;
pub use named_key::{BuildError, NamedKey, keyed};
pub use observe::{Successes, TransformObserver, Watched, WatchedList};
pub use prefix::{Entry, PrefixList};
pub use provider::{ENCRYPTED_PREFIX, Provider, StoredUnder, describe};
pub use secretbox::Secretbox;
pub use transformer::{Cause, Plain, TransformError, Transformer};
