//! Finds the middle of a long Secret in a file, where neither of its ends is left.
//!
//! Such a part can be recognised only by its content. So the file is sampled, most densely where it is unused, and the
//! samples are sought in the decrypted values of the stored Secrets. A sample that also occurs in an object which is
//! stored in plaintext, such as a CA certificate in a ConfigMap, proves nothing.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, RandomState};

use coffer_types::SecretBytes;
use memchr::memmem;

/// The length of a sample. It is long enough that unrelated values do not share one.
const SAMPLE: usize = 64;
/// The bytes of a sample that are compared first, which spares most positions in a value a hash of the whole length.
const START: usize = 8;
/// A shorter value keeps one of its ends, or nothing.
const SHORTEST_VALUE: usize = 1024;
/// How many samples are kept once they are found in a Secret. Each has to be sought in all plaintext objects.
const MAX_MATCHES: usize = 1024;

/// The samples of a database's files.
#[derive(Default)]
pub(crate) struct Samples {
    starts: HashSet<[u8; START]>,
    hashes: HashSet<u64>,
    hasher: RandomState,
    /// The samples that are part of a Secret.
    matches: Vec<SecretBytes>,
}

impl Samples {
    /// Samples `bytes` at their start, after each `distance`, and at their end. A sample takes 16 bytes of memory.
    pub(crate) fn add(&mut self, bytes: &[u8], distance: usize) {
        let last = bytes.windows(SAMPLE).next_back();
        for sample in bytes.windows(SAMPLE).step_by(distance).chain(last) {
            // Space that was never used is zero, and so is the padding in some binary values.
            if let Some(start) = sample.first_chunk().filter(|start| **start != [0; START]) {
                self.starts.insert(*start);
                self.hashes.insert(self.hasher.hash_one(sample));
            }
        }
    }

    /// Whether a stored value is long enough to have a middle without either end.
    pub(crate) fn applies_to(stored: &[u8]) -> bool {
        SHORTEST_VALUE <= stored.len()
    }

    /// Keeps the samples that occur in this value of a Secret.
    pub(crate) fn compare(&mut self, value: &[u8]) {
        for window in value.windows(SAMPLE) {
            let is_sample =
                window.first_chunk().is_some_and(|start: &[u8; START]| self.starts.contains(start))
                    && self.matches.len() < MAX_MATCHES
                    && self.hashes.remove(&self.hasher.hash_one(window));
            if is_sample {
                self.matches.push(SecretBytes::new(window.to_vec()));
            }
        }
    }

    /// Drops the samples that occur in this object, which is stored in plaintext.
    pub(crate) fn explain(&mut self, object: &[u8]) {
        self.matches.retain(|sample| memmem::find(object, sample.expose()).is_none());
    }

    /// Whether a sample is part of a Secret, and of no other object.
    pub(crate) fn has_match(&self) -> bool {
        !self.matches.is_empty()
    }
}
