//! Counts the encryptions under each AES-GCM key.
//!
//! Every write uses a random 96-bit nonce, and two equal nonces under one key would expose both values. The
//! Kubernetes documentation therefore requires a new key after 200,000 writes, which an administrator can
//! follow only with a count.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

/// The number of writes after which an AES-GCM key should be replaced.
pub const WRITES_PER_KEY: u64 = 200_000;

/// The prefix of a value that is encrypted with AES-GCM. The key's name follows it.
const AES_GCM: &str = "k8s:enc:aesgcm:v1:";

/// The number of values that one AES-GCM key has encrypted since the start of the process.
#[derive(Debug)]
pub(crate) struct Writes {
    key: String,
    count: AtomicU64,
}

impl Writes {
    /// Counts one write. At each multiple of [`WRITES_PER_KEY`], logs a warning and returns true.
    pub(crate) fn count(&self) -> bool {
        let count = self.count.fetch_add(1, Ordering::Relaxed) + 1;
        let used_up = count.is_multiple_of(WRITES_PER_KEY);
        if used_up {
            tracing::warn!(
                key = self.key,
                writes = count,
                "an aesgcm key has exceeded its safe number of writes: put a new key first in the \
                 encryption configuration and run coffer keys migrate"
            );
        }
        used_up
    }
}

/// The number of encryptions under each AES-GCM key, by the key's name. One key may encrypt many resources.
#[derive(Debug, Default)]
pub(crate) struct KeyWrites(Mutex<BTreeMap<String, Arc<Writes>>>);

impl KeyWrites {
    /// Returns the counter for values that start with `prefix`, or `None` if that does not name an AES-GCM
    /// key.
    pub(crate) fn of(&self, prefix: &str) -> Option<Arc<Writes>> {
        let key = prefix.strip_prefix(AES_GCM)?.strip_suffix(':')?;
        let new = || Arc::new(Writes { key: key.to_owned(), count: AtomicU64::new(0) });
        Some(Arc::clone(self.0.lock().entry(key.to_owned()).or_insert_with(new)))
    }

    /// Each key's name and count.
    pub(crate) fn all(&self) -> Vec<(String, u64)> {
        let keys = self.0.lock();
        keys.iter().map(|(key, writes)| (key.clone(), writes.count.load(Ordering::Relaxed))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_writes_of_aesgcm_keys_are_counted_and_the_limit_is_reported() {
        let writes = KeyWrites::default();
        for prefix in ["", "k8s:enc:aescbc:v1:key1:", "k8s:enc:secretbox:v1:key1:", "k8s:enc:kms:v2:p:"] {
            assert!(writes.of(prefix).is_none(), "{prefix}");
        }

        // A key's name may contain a colon. Resources that share a key share its count.
        let key = writes.of("k8s:enc:aesgcm:v1:key:1:").expect("an aesgcm key");
        let same = writes.of("k8s:enc:aesgcm:v1:key:1:").expect("an aesgcm key");
        assert!(!key.count() && !same.count());
        assert_eq!(writes.all(), [("key:1".to_owned(), 2)]);

        for limit in [WRITES_PER_KEY, 2 * WRITES_PER_KEY] {
            key.count.store(limit - 2, Ordering::Relaxed);
            assert_eq!([key.count(), key.count(), key.count()], [false, true, false]);
        }
    }
}
