//! The operator's metrics. Those that upstream has too keep its names.
//!
//! Those of controller-runtime have its buckets too, with these differences:
//!
//! - An ExternalSecret that fails counts as `result="error"` even if only an edit can repair it. ESO counts that as
//!   `success`.
//! - A ClusterExternalSecret or ClusterPushSecret with a failed namespace or an invalid spec also counts as `error`.
//! - `controller_runtime_max_concurrent_reconciles` is the limit for all stores together. SecretStores and
//!   ClusterSecretStores share theirs, and the queue `secretstore`.
//! - `workqueue_depth` has no label `priority`, and `workqueue_retries_total` counts only retries after a backoff.
//! - The controller `pushsecret` also counts its checks of the stores' finalizers. A PushSecret with an invalid spec is
//!   not retried, and counts as `success`.
//! - There are no `go_*` metrics, and the certcontroller reports no reconciles.

use std::sync::Arc;
use std::time::Duration;

use coffer_model::eso::Condition;
use coffer_providers::contract::Calls;
use coffer_runtime::api::ObjectKey;
use coffer_runtime::metrics::{Family, Registry};

use crate::credential::report::metrics::Gauges;

const OBJECT: &[&str] = &["name", "namespace"];
const CONDITION: &[&str] = &["name", "namespace", "condition", "status"];

/// The gauges of the conditions and the reconcile duration for the objects of one kind.
pub(crate) struct KindMetrics {
    condition: Arc<Family>,
    duration: Arc<Family>,
}

/// All metrics of the operator.
pub(crate) struct Metrics {
    pub(crate) external_secret: KindMetrics,
    pub(crate) secret_store: KindMetrics,
    pub(crate) cluster_secret_store: KindMetrics,
    pub(crate) notifications: NotificationMetrics,
    pub(crate) rotations: Gauges,
    sync_calls: Arc<Family>,
    sync_errors: Arc<Family>,
    provider_calls: Arc<Family>,
}

impl Metrics {
    pub(crate) fn new(registry: &Registry) -> Self {
        let kind = |condition, duration| KindMetrics::new(registry, condition, duration);
        Self {
            external_secret: kind("externalsecret_status_condition", "externalsecret_reconcile_duration"),
            secret_store: kind("secretstore_status_condition", "secretstore_reconcile_duration"),
            cluster_secret_store: kind(
                "clustersecretstore_status_condition",
                "clustersecretstore_reconcile_duration",
            ),
            notifications: NotificationMetrics::new(registry),
            rotations: Gauges::new(registry),
            sync_calls: registry.counter(
                "externalsecret_sync_calls_total",
                "Total number of sync calls",
                OBJECT,
            ),
            sync_errors: registry.counter(
                "externalsecret_sync_calls_error",
                "Total number of sync errors",
                OBJECT,
            ),
            provider_calls: registry.counter(
                "externalsecret_provider_api_calls_count",
                "Number of API calls towards the secret provider",
                &["provider", "call", "status"],
            ),
        }
    }

    pub(crate) fn synced(&self, name: &str, namespace: &str) {
        self.sync_calls.increment(&[name, namespace]);
    }

    pub(crate) fn failed(&self, name: &str, namespace: &str) {
        self.sync_errors.increment(&[name, namespace]);
    }

    /// Removes every series of an ExternalSecret that is gone.
    pub(crate) fn forget(&self, name: &str, namespace: &str) {
        self.sync_calls.remove_starting_with(&[name, namespace]);
        self.sync_errors.remove_starting_with(&[name, namespace]);
        self.external_secret.forget(name, namespace);
        self.rotations.set(&ObjectKey::new(namespace, name), None, None);
        self.rotations.set_last_check(&ObjectKey::new(namespace, name), None);
    }
}

impl KindMetrics {
    /// Registers the two gauges under these names.
    pub(crate) fn new(registry: &Registry, condition: &'static str, duration: &'static str) -> Self {
        Self {
            condition: registry.gauge(condition, "The status condition of a specific object", CONDITION),
            duration: registry.gauge(
                duration,
                "Duration of the object's last reconcile, in nanoseconds",
                OBJECT,
            ),
        }
    }

    pub(crate) fn took(&self, name: &str, namespace: &str, duration: Duration) {
        #[expect(clippy::cast_precision_loss, reason = "upstream's gauge is a float of nanoseconds, too")]
        self.duration.set(&[name, namespace], duration.as_nanos() as f64);
    }

    pub(crate) fn condition(&self, name: &str, namespace: &str, condition: &Condition) {
        for status in ["True", "False"] {
            self.condition
                .set(&[name, namespace, &condition.kind, status], f64::from(condition.status == status));
        }
    }

    pub(crate) fn forget(&self, name: &str, namespace: &str) {
        self.condition.remove_starting_with(&[name, namespace]);
        self.duration.remove_starting_with(&[name, namespace]);
    }
}

impl Calls for Metrics {
    fn observe(&self, provider: &'static str, call: &'static str, success: bool) {
        self.provider_calls.increment(&[provider, call, if success { "success" } else { "error" }]);
    }
}

/// The counters of the notification endpoint: its requests, and the refreshes that they cause.
pub(crate) struct NotificationMetrics {
    pub(crate) requests: Arc<Family>,
    pub(crate) refreshes: Arc<Family>,
}

impl NotificationMetrics {
    pub(crate) fn new(registry: &Registry) -> Self {
        Self {
            requests: registry.counter(
                "coffer_notification_requests_total",
                "Requests to the notification endpoint, by result.",
                &["result"],
            ),
            refreshes: registry.counter(
                "coffer_notification_refreshes_total",
                "ExternalSecrets that notifications concerned, by result.",
                &["result"],
            ),
        }
    }
}
