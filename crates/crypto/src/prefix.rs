//! A list of layers that are selected by prefix. The first encrypts, and all of them decrypt.

use std::fmt;
use std::sync::Arc;

use crate::{Failure, Layer, Plain};

/// One provider or key of a [`PrefixList`], with the prefix that marks the values it has encrypted.
#[derive(Clone)]
pub struct Entry {
    /// Such as `k8s:enc:aesgcm:v1:` or `key1:`; empty for identity.
    pub prefix: Vec<u8>,
    /// The layer that transforms the bytes after the prefix.
    pub layer: Arc<dyn Layer>,
}

impl fmt::Debug for Entry {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Entry({:?})", String::from_utf8_lossy(&self.prefix))
    }
}

/// A list of providers or keys, which encrypts with the first entry and decrypts with whichever entry can.
///
/// Prefixes may repeat and may be prefixes of one another: every entry whose prefix fits is tried in order. A value
/// that was read by any but the first entry is stale, and so is one that the entry itself calls stale.
#[derive(Debug, Clone)]
pub struct PrefixList {
    first: Entry,
    others: Vec<Entry>,
    no_match: &'static str,
}

impl PrefixList {
    /// A list of at least one entry; `no_match` is the error for a value that no prefix fits.
    pub fn new(first: Entry, others: Vec<Entry>, no_match: &'static str) -> Self {
        Self { first, others, no_match }
    }

    /// Returns the provider or key that encrypts new values.
    pub(crate) fn first(&self) -> &Entry {
        &self.first
    }

    /// Returns all providers or keys, beginning with the one that encrypts.
    pub(crate) fn entries(&self) -> impl Iterator<Item = &Entry> {
        std::iter::once(&self.first).chain(&self.others)
    }

    /// Calls `open` for each entry whose prefix matches, and returns the first success.
    ///
    /// `open` receives the entry's index, the entry, and the value without its prefix.
    pub(crate) fn try_entries(
        &self,
        stored: &[u8],
        mut open: impl FnMut(usize, &Entry, &[u8]) -> Result<Plain, Failure>,
    ) -> Result<Plain, Failure> {
        let mut failures = Vec::new();
        for (index, entry) in self.entries().enumerate() {
            let Some(rest) = stored.strip_prefix(entry.prefix.as_slice()) else { continue };
            match open(index, entry, rest) {
                Ok(plain) => return Ok(Plain { stale: plain.stale || index != 0, ..plain }),
                // Identity's empty prefix matches every value, so its failure would only add noise.
                Err(_) if entry.prefix.is_empty() => {}
                Err(failure) => failures.push(failure),
            }
        }
        Err(Failure::join(failures).unwrap_or_else(|| Failure::new(self.no_match)))
    }
}

/// The metric label for reads by identity, whose prefix is empty.
pub(crate) const IDENTITY: &str = "identity";
/// The metric label for reads of a value that matches no prefix.
pub(crate) const UNKNOWN: &str = "unknown";

impl Layer for PrefixList {
    fn open(&self, stored: &[u8], context: &[u8]) -> Result<Plain, Failure> {
        self.try_entries(stored, |_, entry, rest| entry.layer.open(rest, context))
    }

    fn sealed_len(&self, plain: usize) -> usize {
        self.first.prefix.len() + self.first.layer.sealed_len(plain)
    }

    fn seal_into(&self, plain: &[u8], context: &[u8], out: &mut Vec<u8>) -> Result<(), Failure> {
        out.extend_from_slice(&self.first.prefix);
        self.first.layer.seal_into(plain, context, out)
    }

    fn list(&self) -> Option<&PrefixList> {
        Some(self)
    }

    fn seals_under(&self) -> String {
        format!("{}{}", String::from_utf8_lossy(&self.first.prefix), self.first.layer.seals_under())
    }
}
