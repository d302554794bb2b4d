//! Kubernetes' protobuf: messages as the schema tables describe them, and the envelope around a top-level object.
//!
//! Encoding is byte-identical with Go's generated code: fields are in ascending order of their numbers, scalars are
//! always written unless they are pointers, and map entries are sorted. Decoding skips unknown fields, and replaces
//! invalid UTF-8 with U+FFFD.

mod decode;
mod encode;
mod envelope;

pub(super) use decode::{IntOrText, int_or_text, last_bytes, timestamp};
pub use decode::{decode, decode_enveloped, decode_metadata};
pub use encode::{encode, encode_enveloped};
pub use envelope::{Envelope, MAGIC, open, wrap};
pub(super) use envelope::{begin_sized, end_sized, raw};
