//! Encryption at rest: audits of stored data, migration, key rotation and escrow, a KMS plugin, and replication to a
//! Standby.
//!
//! This crate does not depend on Coffer's API server, and its reports never contain a stored value or a key.
//!
//! This example finds the provider and key name of a stored value without holding any key.
//!
//! ```
//! use coffer_keys::inspect::{Stored, explain};
//!
//! let value = &[b"k8s:enc:aesgcm:v1:key1:".as_slice(), &[0; 64]].concat();
//! let etcd_key = "/registry/secrets/shop/db";
//! let (found, plaintext) = explain(&Stored { etcd_key, value, prefix: "/registry", transformers: None })?;
//!
//! assert_eq!([found.resource, found.provider, found.key], ["secrets", "aesgcm", "key1"]);
//! assert!(plaintext.is_none());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub mod at_rest;
pub mod audit;
pub mod backup;
mod error;
pub mod escrow;
mod health;
pub mod inspect;
mod key_file;
mod kms_health;
pub mod migrate;
mod objects;
mod pages;
pub mod pair;
mod place;
pub mod rotation;
pub mod sync;

pub use health::Health;
