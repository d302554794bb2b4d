//! The resources and annotations that several parts of Coffer read. Pure.
//!
//! [`eso`] declares each kind of the External Secrets Operator once: the same struct decodes an object and gives
//! the schema of its CRD.
//!
//! ```
//! use coffer_model::eso::{self, external_secret::Spec};
//!
//! let manifest = serde_json::json!({"data": [{"secretKey": "password", "remoteRef": {"key": "db"}}]});
//! let spec: Spec = eso::decode(&manifest)?;
//! assert_eq!(spec.data[0].remote_ref.key, "db");
//! # Ok::<(), eso::DecodeError>(())
//! ```

pub mod annotations;
pub mod duration;
pub mod eso;
pub mod hash;
mod holder_name;
pub mod json;
mod object;
mod object_ref;
pub mod rotation_status;
pub mod secret;
mod selector;
pub mod tree;

pub use holder_name::HolderName;
pub use object::Object;
pub use object_ref::ObjectRef;
pub use selector::Selector;

/// The labels or the annotations of an object, by name.
pub type Labels = std::collections::BTreeMap<String, String>;
