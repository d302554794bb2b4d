//! The check `components` of `/readyz`, which covers everything in `coffer up` besides the API server.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use coffer_server::health::HealthCheck;
use coffer_types::time::Clock;
use tokio_util::sync::CancellationToken;

/// How long the components may delay printing the kubeconfig, which the user needs in order to repair them.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// Which components are ready. At first, none is.
#[derive(Default)]
pub(super) struct Components {
    /// Cancelled once the CRDs are installed and the operator's caches are filled.
    pub(super) operator: CancellationToken,
    /// Cancelled once the Node is registered. The node starts after the key manager.
    pub(super) node: CancellationToken,
    /// Set while a new snapshot would contain the escrow, an encrypted copy of the current keys, or if none was
    /// requested.
    pub(super) escrow: AtomicBool,
}

impl Components {
    /// Waits for the operator and the node, and warns of each component that is not ready then.
    pub(super) async fn wait_for_start(&self, clock: &dyn Clock) {
        tokio::select! {
            _ = futures::future::join(self.operator.cancelled(), self.node.cancelled()) => {}
            () = clock.sleep(START_TIMEOUT) => {}
        }
        if let Err(unready) = self.check().await {
            tracing::warn!("the API server runs, but some components are {unready}");
        }
    }
}

#[async_trait::async_trait]
impl HealthCheck for Components {
    fn name(&self) -> &str {
        "components"
    }

    async fn check(&self) -> Result<(), String> {
        let components = [
            ("operator", self.operator.is_cancelled()),
            ("node", self.node.is_cancelled()),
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
