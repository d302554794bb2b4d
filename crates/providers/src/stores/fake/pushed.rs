//! Pushed values. They outlive clients, so the process holds them until it exits.

use std::collections::BTreeMap;

use coffer_types::SecretBytes;
use parking_lot::Mutex;

use crate::contract::{Result, SecretMap, config};

/// The most bytes of keys and values that all fake stores hold together.
const SIZE_LIMIT: usize = 64 * 1024 * 1024;

static STORES: Mutex<BTreeMap<Pushed, SecretMap>> = Mutex::new(BTreeMap::new());

/// Identifies the pushed values of one store.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Pushed {
    /// The store's namespace, which is empty for a ClusterSecretStore.
    pub(super) namespace: String,
    pub(super) store: String,
}

impl Pushed {
    pub(super) fn get(&self, key: &str) -> Option<SecretBytes> {
        STORES.lock().get(self)?.get(key).cloned()
    }

    pub(super) fn keys(&self) -> Vec<String> {
        STORES.lock().get(self).into_iter().flat_map(SecretMap::keys).cloned().collect()
    }

    pub(super) fn insert(&self, key: &str, value: SecretBytes) -> Result<()> {
        let mut stores = STORES.lock();
        let used: usize = stores.values().flatten().map(|(key, value)| key.len() + value.len()).sum();
        if used + key.len() + value.len() > SIZE_LIMIT {
            return Err(config(format!("fake stores hold at most {SIZE_LIMIT} bytes of pushed values")));
        }
        stores.entry(self.clone()).or_default().insert(key.to_owned(), value);
        Ok(())
    }
}
