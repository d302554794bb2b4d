//! Tracks when leases expire, on the injected clock.
//!
//! As in etcd, expiry times are not stored, so a restart gives each lease its full TTL again.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{Command, Shared};
use crate::kv::{KvError, LeaseId};

/// The longest lease, as etcd limits it (about 285 years).
pub(crate) const MAX_TTL_SECONDS: u64 = 9_000_000_000;

/// How long to wait before retrying the removal of expired leases after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The TTL and the expiry of one lease.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Lease {
    /// The lifetime that the lease was granted, and that each renewal restores.
    pub(crate) ttl: Duration,
    /// The expiry on the monotonic clock.
    pub(crate) end: Duration,
}

/// All leases.
#[derive(Default)]
pub(crate) struct Leases {
    all: Mutex<HashMap<LeaseId, Lease>>,
    /// Wakes the expiry task when a lease is added, because it may be the next to expire.
    added: Notify,
}

impl Leases {
    pub(crate) fn contains(&self, lease: LeaseId) -> bool {
        self.all.lock().contains_key(&lease)
    }

    pub(crate) fn insert(&self, id: LeaseId, lease: Lease) {
        self.all.lock().insert(id, lease);
        self.added.notify_one();
    }

    pub(crate) fn remove(&self, id: LeaseId) -> Option<Lease> {
        self.all.lock().remove(&id)
    }

    /// Restarts a lease's TTL, and returns it.
    pub(crate) fn renew(&self, id: LeaseId, now: Duration) -> Result<Duration, KvError> {
        let mut all = self.all.lock();
        match all.get_mut(&id) {
            // An expired lease cannot be renewed, even if its keys have not been deleted yet.
            Some(lease) if now < lease.end => {
                lease.end = now + lease.ttl;
                Ok(lease.ttl)
            }
            _ => Err(KvError::LeaseNotFound),
        }
    }

    /// Returns the IDs of the expired leases, sorted.
    pub(crate) fn ended(&self, now: Duration) -> Vec<LeaseId> {
        let mut ended: Vec<_> =
            self.all.lock().iter().filter(|(_, lease)| lease.end <= now).map(|(id, _)| *id).collect();
        ended.sort_unstable();
        ended
    }

    fn next_end(&self) -> Option<Duration> {
        self.all.lock().values().map(|lease| lease.end).min()
    }
}

/// Has the writer revoke each lease that expires, until the store is closed.
pub(crate) async fn expire(shared: Arc<Shared>, queue: tokio::sync::mpsc::WeakSender<Command>) {
    loop {
        let added = shared.leases.added.notified();
        let now = shared.clock.monotonic();
        match shared.leases.next_end() {
            None => added.await,
            Some(end) if now < end => tokio::select! {
                () = added => {}
                () = shared.clock.sleep(end - now) => {}
            },
            Some(_) => {
                let Some(queue) = queue.upgrade() else { return };
                let (reply, response) = tokio::sync::oneshot::channel();
                if queue.send(Command::Expire(reply)).await.is_err() {
                    return;
                }
                // A sender that is held while waiting would keep the writer's queue open.
                drop(queue);

                match response.await {
                    Ok(Ok(())) => {}
                    Ok(Err(error)) => {
                        tracing::warn!(%error, "expired leases could not be removed yet");
                        shared.clock.sleep(RETRY_DELAY).await;
                    }
                    Err(_) => return,
                }
            }
        }
    }
}
