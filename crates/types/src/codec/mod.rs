//! Converts between bytes and [`crate::Value`] in JSON, YAML and protobuf, driven by the tables of
//! [`crate::schema`].
//!
//! A decoded object of a built-in kind is *normal*: it holds exactly the fields that Go's
//! JSON encoding of the same object shows. So a field without `omitempty` is present
//! with its zero value (`""`, `0`, `null`, `{}`), and one with it is absent when it is
//! zero. One list stays when it is empty: `managedFields`, where that is a request. Patches
//! and field management can work on the tree as if it were that JSON.
//!
//! The codecs have no code for individual kinds, apart from the version conversions. Their errors avoid quoting
//! values, which may be secret.

use std::fmt;

pub mod autoscaling;
mod cbor;
pub mod definitions;
pub mod identity;
pub mod json;
pub mod limits;
pub mod proto;
pub mod quantity;
pub mod stored;
pub mod text;
pub mod times;
pub mod transcode;
mod wire;
pub mod yaml;
mod zero;

pub use zero::normalize;

/// The reason that bytes could not be decoded, as Go's error message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DecodeError(pub String);

impl DecodeError {
    pub(crate) fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }
}

impl fmt::Display for DecodeError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::error::Error for DecodeError {}
