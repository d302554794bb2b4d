//! Keeps this process from using an administrator's Secret while its password changes on the server.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::RwLock;

/// The locks that are in use, by the namespace and the name of their Secret.
type Locks = BTreeMap<(String, String), Weak<RwLock<()>>>;

/// Returns the lock of the Secret `name`. Whoever logs in with that Secret holds it for reading. Whoever changes its
/// password holds it for writing, until the Secret has the new one.
pub fn lock(namespace: &str, name: &str) -> Arc<RwLock<()>> {
    static LOCKS: Mutex<Locks> = Mutex::new(BTreeMap::new());

    let mut locks = LOCKS.lock();
    locks.retain(|_, lock| 0 < lock.strong_count());
    let known = locks.entry((namespace.to_owned(), name.to_owned())).or_default();
    let lock = known.upgrade().unwrap_or_default();
    *known = Arc::downgrade(&lock);
    lock
}
