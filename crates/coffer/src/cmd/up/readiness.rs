//! The check `components` of `/readyz`, which covers everything in `coffer up` besides the API server.

use std::sync::atomic::{AtomicBool, Ordering};

use coffer_server::health::HealthCheck;
use tokio_util::sync::CancellationToken;

/// Which components are ready. At first, none is.
#[derive(Default)]
pub(super) struct Components {
    /// Cancelled once the CRDs are installed and the operator's caches are filled.
    pub(super) operator: CancellationToken,
    /// Set once the Node is registered.
    pub(super) node: AtomicBool,
    /// Set once `coffer keys` can find the embedded key manager.
    pub(super) keys: AtomicBool,
    /// Set while a new snapshot would have the current escrow, or if none was requested.
    pub(super) escrow: AtomicBool,
}

#[async_trait::async_trait]
impl HealthCheck for Components {
    fn name(&self) -> &str {
        "components"
    }

    async fn check(&self) -> Result<(), String> {
        let components = [
            ("operator", self.operator.is_cancelled()),
            ("node", self.node.load(Ordering::Acquire)),
            ("key manager", self.keys.load(Ordering::Acquire)),
            ("escrow", self.escrow.load(Ordering::Acquire)),
        ];
        let unready =
            Vec::from_iter(components.iter().filter(|(_, is_ready)| !is_ready).map(|(name, _)| *name));
        if unready.is_empty() { Ok(()) } else { Err(format!("not ready: {}", unready.join(", "))) }
    }

    fn ready_only(&self) -> bool {
        true
    }
}
