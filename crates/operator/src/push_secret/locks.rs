//! Coordinates the reconciles of PushSecrets that share a remote secret.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use coffer_runtime::api::ObjectKey;
use tokio::sync::{Mutex, OwnedMutexGuard};

use super::ledger::Location;

/// Serializes access to a remote secret. Writing a property reads the secret first, and several stores may
/// lead to the same backend.
#[derive(Default)]
pub(super) struct Locks(parking_lot::Mutex<HashMap<String, Weak<Mutex<()>>>>);

impl Locks {
    pub(super) async fn acquire(&self, name: String) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.0.lock();
            locks.retain(|_, lock| 0 < lock.strong_count());
            let lock = locks.get(&name).and_then(Weak::upgrade).unwrap_or_default();
            locks.insert(name, Arc::downgrade(&lock));
            lock
        };
        lock.lock_owned().await
    }
}

/// The addresses that running pushes want, which their statuses may not show yet.
#[derive(Default)]
pub(super) struct Claims(parking_lot::Mutex<HashMap<ObjectKey, Vec<Location>>>);

/// The claims of one reconcile. Dropping it releases them.
pub(super) struct Claimant<'a> {
    pub(super) claims: &'a Claims,
    pub(super) owner: ObjectKey,
}

impl Claimant<'_> {
    pub(super) fn claim(&self, location: &Location) {
        self.claims.0.lock().entry(self.owner.clone()).or_default().push(location.clone());
    }

    pub(super) fn is_contested(&self, location: &Location) -> bool {
        let claims = self.claims.0.lock();
        claims.iter().any(|(owner, all)| *owner != self.owner && all.iter().any(|at| at.overlaps(location)))
    }
}

impl Drop for Claimant<'_> {
    fn drop(&mut self) {
        self.claims.0.lock().remove(&self.owner);
    }
}
