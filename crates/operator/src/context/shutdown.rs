//! The time that work in flight gets after SIGTERM.
//!
//! No new reconcile starts after the signal, or after a leader has missed its deadline for renewing the Lease. Such a
//! leader abandons the running ones before the Lease expires, so that it does not write alongside the next leader. By
//! default, that happens 14 seconds after the last renewal.

use std::time::Duration;

use coffer_types::time::Clock;
use tokio_util::sync::CancellationToken;

/// How long reconciles may continue after SIGTERM. The kubelet kills a pod after 30 seconds by default, and the
/// rest of that time is for the Lease and the logouts.
pub(crate) const GRACE: Duration = Duration::from_secs(20);

/// Runs `work` to its end, or until `limit` after `stop`.
pub(crate) async fn within<T>(
    limit: Duration,
    clock: &dyn Clock,
    stop: &CancellationToken,
    work: impl Future<Output = T>,
) -> Option<T> {
    let expired = async {
        stop.cancelled().await;
        clock.sleep(limit).await;
    };
    tokio::select! {
        biased;
        result = work => Some(result),
        () = expired => None,
    }
}
