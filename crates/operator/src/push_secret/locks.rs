//! Serializes the reconciles of PushSecrets that share a remote secret.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;

use coffer_types::time::Clock;
use tokio::sync::{Mutex, OwnedMutexGuard};

/// How long a PushSecret waits for the locks that other namespaces hold on its remote secrets. Anybody can name an
/// address and then let a store hang.
const FOREIGN_TIMEOUT: Duration = Duration::from_secs(60);

/// The namespace that a lock is limited to, if any, and the name of its remote secret.
type Name = (Option<String>, String);

/// The locks that serialize the PushSecrets which share a remote secret. A reconcile holds them from its first read
/// until its receipts are saved, so each decision sees the complete result of the others.
#[derive(Default)]
pub(super) struct Locks(parking_lot::Mutex<HashMap<Name, Weak<Mutex<()>>>>);

impl Locks {
    /// Locks the remote secrets `names`, first within `namespace` and then across namespaces. The caller must hold
    /// no lock yet, so that the order of the names rules out a deadlock.
    ///
    /// After [`FOREIGN_TIMEOUT`], it continues without the locks that other namespaces still hold. Their PushSecrets
    /// then count as those of another cluster do, except that a deletion still respects their proven claims.
    pub(super) async fn acquire(
        &self,
        namespace: &str,
        names: BTreeSet<String>,
        clock: &dyn Clock,
    ) -> Vec<OwnedMutexGuard<()>> {
        self.0.lock().retain(|_, lock| 0 < lock.strong_count());
        let mut guards = Vec::new();
        for name in &names {
            guards.push(self.get((Some(namespace.to_owned()), name.clone())).lock_owned().await);
        }

        let deadline = clock.monotonic() + FOREIGN_TIMEOUT;
        for name in names {
            let lock = self.get((None, name));
            if let Ok(guard) = lock.clone().try_lock_owned() {
                guards.push(guard);
                continue;
            }
            tokio::select! {
                biased;
                guard = lock.lock_owned() => guards.push(guard),
                () = clock.sleep(deadline.saturating_sub(clock.monotonic())) => {}
            }
        }
        guards
    }

    fn get(&self, name: Name) -> Arc<Mutex<()>> {
        let mut locks = self.0.lock();
        let lock = locks.get(&name).and_then(Weak::upgrade).unwrap_or_default();
        locks.insert(name, Arc::downgrade(&lock));
        lock
    }
}
