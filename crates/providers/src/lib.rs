//! External secret stores and generators.
//!
//! [`contract`] is the interface to the operator, and [`registry`] lists what is built in. Providers
//! share one HTTP [`client`] and the [`credentials`] code. No error contains a secret value, and only
//! a service's own "not found" response counts as absent.
//!
//! ```
//! use coffer_providers::contract::Scope;
//! use coffer_providers::registry;
//!
//! let spec = serde_json::json!({"server": "https://vault.example.com", "path": "kv"});
//! let scope = Scope { cluster: false, store: "vault".to_owned(), namespace: "shop".to_owned() };
//! let vault = registry::store("vault").expect("the feature `vault` is enabled");
//! let warnings = vault.check(&spec, &scope)?;
//! assert!(warnings.is_empty());
//! assert_eq!(registry::address("vault", &spec).as_deref(), Some("https://vault.example.com"));
//! # Ok::<(), coffer_providers::contract::ProviderError>(())
//! ```

// Providers share helpers, of which a smaller build uses only some. The default build finds those that none uses.
#![cfg_attr(not(feature = "default"), allow(dead_code, unused_imports))]

pub mod budget;
pub mod catalog;
mod cel_rules;
pub mod client;
pub mod contract;
pub mod credentials;
pub mod denial;
pub mod duration;
mod generators;
mod go_json;
pub mod https;
pub mod json;
pub mod login;
pub mod pattern;
pub mod property;
pub mod references;
pub mod registry;
pub mod reliance;
mod sjson;
pub mod stores;
pub mod strategies;

use contract::Provider;

/// Every provider that is built in.
pub fn all() -> Vec<std::sync::Arc<dyn Provider>> {
    registry::stores().into_iter().map(|entry| entry.provider.clone()).collect()
}
