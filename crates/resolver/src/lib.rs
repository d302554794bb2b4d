//! Computes what an ExternalSecret produces, from its stores to the rendered Secret.
//!
//! The operator and the commands call the same [`Resolver`]. They differ in their [`Lookup`]: the operator has
//! watches, and a command reads what it needs once. This crate has no queue, watch or event, and writes no target.
//!
//! Rendering needs no cluster:
//!
//! ```
//! use std::sync::Arc;
//!
//! use coffer_resolver::render::{TemplateSources, render_offline};
//! use coffer_runtime::{clock::SystemClock, random::SystemRandom};
//!
//! let manifest = serde_json::json!({
//!     "metadata": {"name": "db"},
//!     "spec": {"target": {"template": {"data": {"user": "{{ .name | upper }}"}}}},
//! });
//! let values = [("name".to_owned(), "app".to_owned().into())].into();
//! let engine = coffer_template::Engine::new(Arc::new(SystemClock::new()), Arc::new(SystemRandom::new()));
//! let secret = render_offline(&manifest, &values, &TemplateSources::default(), &engine)?;
//! assert_eq!(secret["data"]["user"], "QVBQ");
//! # Ok::<(), coffer_resolver::Error>(())
//! ```

pub mod bookkeeping;
pub mod compare;
mod error;
pub mod fetch;
pub mod fields;
pub mod login_keys;
mod lookup;
pub mod managed;
pub mod mixed;
pub mod pod_spec;
pub mod render;
mod resolver;
pub mod spec;
pub mod store_check;
pub mod stores;
mod trust;

use coffer_model::eso::GROUP;
use coffer_runtime::api::Resource;

pub use self::error::{Error, ErrorKind};
pub use self::lookup::{Lookup, Snapshot};
pub use self::resolver::{Config, Resolver};
pub use self::trust::TrustedNamespaces;

/// The resource of ExternalSecrets.
pub const EXTERNAL_SECRETS: Resource = Resource::namespaced(GROUP, "v1", "externalsecrets", "ExternalSecret");
/// The resource of SecretStores.
pub const SECRET_STORES: Resource = Resource::namespaced(GROUP, "v1", "secretstores", "SecretStore");
/// The resource of ClusterSecretStores.
pub const CLUSTER_SECRET_STORES: Resource =
    Resource::cluster(GROUP, "v1", "clustersecretstores", "ClusterSecretStore");
