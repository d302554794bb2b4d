//! The node's Prometheus metrics.

use std::sync::Arc;

use coffer_runtime::metrics::{Family, Registry, SECONDS};

pub(crate) struct Metrics {
    /// The time from receiving a Secret's new version to the update of a volume's files.
    pub(crate) propagation: Arc<Family>,
    /// The number of warnings about pod specs, by reason.
    pub(crate) pod_warnings: Arc<Family>,
    /// The number of volumes, subPath mounts and environments that hold an old value of a Secret.
    pub(crate) stale_consumers: Arc<Family>,
    /// The age of each pod's oldest token.
    pub(crate) token_age: Arc<Family>,
    /// The time until each pod's first token expires.
    pub(crate) token_remaining: Arc<Family>,
}

impl Metrics {
    pub(crate) fn new(registry: &Registry) -> Self {
        Self {
            propagation: registry.histogram(
                "coffer_node_secret_propagation_seconds",
                "Time from a Secret's watch event to the update of its volume",
                &[],
                SECONDS,
            ),
            stale_consumers: registry.gauge(
                "coffer_node_stale_consumers",
                "Volumes, subPath mounts and environments that hold an old value of a Secret",
                &["namespace", "secret", "kind"],
            ),
            token_age: registry.gauge(
                "coffer_node_token_age_seconds",
                "Age of a pod's oldest service account token",
                &["namespace", "pod"],
            ),
            token_remaining: registry.gauge(
                "coffer_node_token_remaining_seconds",
                "Time until the first of a pod's service account tokens expires",
                &["namespace", "pod"],
            ),
            pod_warnings: registry.counter(
                "coffer_node_pod_warnings_total",
                "Warnings about pod specs, by event reason",
                &["reason"],
            ),
        }
    }
}
