//! Strict loading of the apiserver.config.k8s.io kinds and of our own.
//!
//! Every rule and every message is upstream's, because runbooks match on them. The one exception is that an error
//! never quotes a key, or a file that may contain one.
//!
//! The crate does no file I/O. Callers supply the bytes, and the state machine in [`encryption::reload`] decides
//! when new bytes replace old ones.
//!
//! This example loads an EncryptionConfiguration and finds the key that encrypts Secrets.
//!
//! ```
//! # let random = std::sync::Arc::new(coffer_sim::SeededRandom::new(1));
//! use coffer_config::encryption::{Reload, Transformers, parse};
//!
//! let file = b"
//! apiVersion: apiserver.config.k8s.io/v1
//! kind: EncryptionConfiguration
//! resources:
//! - resources: [secrets]
//!   providers: [aesgcm: {keys: [{name: key1, secret: MDEyMzQ1Njc4OWFiY2RlZg==}]}]
//! ";
//! let config = parse("encryption.yaml", file, Reload::Never)?;
//! let transformers = Transformers::build_unconnected("encryption.yaml", &config, random)?;
//!
//! assert_eq!(transformers.transformer_for("", "secrets").writes_under(), "k8s:enc:aesgcm:v1:key1:");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub mod admission;
pub mod audit;
pub mod authentication;
pub mod authorization;
pub mod check;
pub mod document;
pub mod egress;
pub mod encryption;
mod error;
pub mod expression;
mod strict;
pub mod tracing;

pub use error::{ConfigError, Problem};
