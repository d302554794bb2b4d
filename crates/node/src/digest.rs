//! SHA-256 digests in lowercase hexadecimal.

use sha2::{Digest, Sha256};

pub(crate) fn sha256(bytes: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(&Sha256::digest(bytes))
}

/// Computes one digest over a sequence of named values, which changes with any name, any value or their order.
pub(crate) fn of_entries<'a>(entries: impl Iterator<Item = (&'a String, &'a [u8])>) -> String {
    let lines: Vec<String> = entries.map(|(name, value)| format!("{name:?} {}", sha256(value))).collect();
    sha256(lines.join("\n").as_bytes())
}
