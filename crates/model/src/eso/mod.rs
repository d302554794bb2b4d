//! The kinds of the External Secrets Operator. One struct per kind decodes its objects and gives its schema.
//!
//! The doc comments of these structs and their fields become the descriptions in the CRDs, so a field has none
//! where the comment of its type applies.
//!
//! Decoding accepts more than the schema does: a missing field is empty, and most choices are strings. A cluster
//! may have the CRDs of another release, and an object with an unknown value must still be reported and deleted.

#![expect(missing_docs, reason = "a doc comment would change the CRDs")]

pub mod cluster;
mod common;
mod decode;
mod error;
pub mod external_secret;
pub mod generator;
pub mod push_secret;
pub mod store;
pub mod template;
mod validate;
pub mod windows;

pub use common::{Condition, Name, NamespaceName, RegexpRewrite, StoreKind, TransformRewrite};
pub use decode::{DecodeError, decode, decode_partly};
pub use error::SpecError;
pub use validate::validate_external_secret;
pub use windows::SyncWindows;

/// The API group of all kinds but the generators.
pub const GROUP: &str = "external-secrets.io";
/// The `apiVersion` of ExternalSecrets and stores.
pub const API_VERSION: &str = "external-secrets.io/v1";
