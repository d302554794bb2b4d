//! The Kubernetes objects that Coffer handles: their codecs, defaults and validation.
//!
//! The crate has no async runtime, clock, files, network or logging. One dynamic tree ([`Value`]) and one set of
//! tables ([`schema`]) serve all built-in kinds, so no kind needs a struct or encoding code of its own.
//!
//! This example decodes a Secret from JSON and round-trips it through the protobuf form that etcd holds.
//!
//! ```
//! use coffer_types::codec::{json, proto, stored};
//!
//! let kind = coffer_types::schema::lookup("", "v1", "Secret").expect("a built-in kind");
//! let secret = json::decode(kind.message, br#"{"data": {"password": "aHVudGVyMg=="}}"#)?.object;
//! let read = stored::decode(kind, &proto::encode_enveloped(kind, &secret))?;
//!
//! let password = read.at(&["data", "password"]).and_then(|value| value.as_bytes()).expect("bytes");
//! assert_eq!(password.expose(), b"hunter2");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub mod codec;
pub mod defaults;
pub mod encoding;
pub mod fields;
pub mod go;
pub mod meta;
pub mod names;
pub mod patch;
pub mod print;
pub mod random;
pub mod schema;
mod secret_bytes;
pub mod status;
pub mod terminal;
pub mod time;
pub mod user_error;
pub mod validation;
pub mod value;

pub use secret_bytes::SecretBytes;
pub use status::Status;
pub use value::{Map, Value};
