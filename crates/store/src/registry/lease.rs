//! Leases for objects that expire, such as Events. Objects that are written at about the same time share one.

use std::sync::Arc;
use std::time::Duration;

use coffer_types::time::Clock;
use tokio::sync::Mutex;

use crate::kv::{Kv, KvError, LeaseId};
use crate::statistics::Histogram;

/// The maximum number of objects that share a lease, so that its expiry is not one huge deletion.
pub const MAX_OBJECTS_PER_LEASE: u32 = 1000;
/// The default of `--lease-reuse-duration-seconds`, the longest time for which a lease is given to new
/// objects.
pub const REUSE_DURATION: Duration = Duration::from_secs(60);

/// The setting and the metric for sharing one etcd lease among expiring objects, such as Events. A server has one for
/// all resources.
pub(crate) struct Reuse {
    /// The longest time for which a lease is given to new objects.
    pub(crate) duration: Duration,
    /// The histogram of how many objects had requested a lease by the time it was replaced. A resource's first lease
    /// adds an observation of 1.
    pub(crate) shared_by: Histogram,
}

/// Provides the etcd leases that make one resource's objects expire. Objects that are written at about the same time
/// share one.
pub(crate) struct Leases {
    kv: Arc<dyn Kv>,
    clock: Arc<dyn Clock>,
    reuse: Arc<Reuse>,
    /// Locked while a new lease is requested, so that concurrent writers wait for it and share it.
    current: Mutex<Option<Lease>>,
}

struct Lease {
    id: LeaseId,
    expires: Duration,
    objects: u32,
}

impl Leases {
    pub(crate) fn new(kv: Arc<dyn Kv>, clock: Arc<dyn Clock>, reuse: Arc<Reuse>) -> Self {
        Self { kv, clock, reuse, current: Mutex::new(None) }
    }

    /// Drops the current lease, because the store no longer knows it, as after a restore. The next object
    /// gets a new one.
    pub(crate) async fn forget(&self) {
        *self.current.lock().await = None;
    }

    /// Returns a lease that lasts for at least `ttl` from now, and not much longer.
    pub(crate) async fn lease(&self, ttl: Duration) -> Result<LeaseId, KvError> {
        let slack = slack(ttl, self.reuse.duration);
        let mut current = self.current.lock().await;
        let now = self.clock.monotonic();
        let mut objects = 1;
        if let Some(lease) = current.as_mut() {
            // Counted even if the write then fails, as upstream does.
            lease.objects += 1;
            objects = lease.objects;
            let expires_in_time = now + ttl < lease.expires && lease.expires <= now + ttl + slack;
            if expires_in_time && lease.objects <= MAX_OBJECTS_PER_LEASE {
                return Ok(lease.id);
            }
        }

        let ttl = ttl + slack;
        let id = self.kv.lease_grant(ttl).await?;
        self.reuse.shared_by.observe(f64::from(objects));
        *current = Some(Lease { id, expires: now + ttl, objects: 1 });
        Ok(id)
    }
}

/// The time by which a lease outlasts its first object's `ttl`, and so can be reused: 5% of the TTL, up to
/// `max_reuse`.
fn slack(ttl: Duration, max_reuse: Duration) -> Duration {
    max_reuse.min(Duration::from_secs(ttl.as_secs() * 5 / 100))
}

#[cfg(test)]
mod tests {
    use super::*;

    // The cases of upstream's TestGetReuseDurationSeconds.
    #[test]
    fn slack_is_a_twentieth_up_to_a_minute() {
        for (ttl, expected) in [(0, 0), (10, 0), (100, 5), (200, 10), (1200, 60), (3600, 60)] {
            assert_eq!(
                slack(Duration::from_secs(ttl), REUSE_DURATION),
                Duration::from_secs(expected),
                "{ttl} s"
            );
        }
    }
}
