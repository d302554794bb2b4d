//! Escapes the parts of a URL.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::contract::{ProviderError, config};

/// The bytes that are escaped in a part of a URL.
pub(crate) const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Escapes one segment of a path or a value of a query: everything but unreserved characters.
pub(crate) fn escape(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

/// Escapes a name as one path segment. Rejects the names that would address a different resource.
pub fn segment(name: &str) -> Result<String, ProviderError> {
    match name {
        "" | "." | ".." => Err(config(format!("invalid name {name:?}"))),
        _ => Ok(escape(name)),
    }
}
