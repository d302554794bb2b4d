//! The metrics of requests, under upstream's names.

mod storage;

use std::sync::Arc;
use std::time::Duration;

use coffer_runtime::metrics::{Family, Registry};
use coffer_store::Storage;
use coffer_store::statistics::REQUEST_SECONDS;
use coffer_types::time::Clock;
use parking_lot::Mutex;

use self::storage::StorageMetrics;
use crate::resources::{Resource, Resources};
use crate::route::RequestInfo;

/// The subresources that may appear as a metric label of a failed request. Other names are dropped, because a client
/// could invent any number of them.
const SUBRESOURCES: [&str; 8] =
    ["approval", "binding", "eviction", "finalize", "log", "scale", "status", "token"];

/// The server's metrics.
pub(crate) struct Metrics {
    requests: Arc<Family>,
    durations: Arc<Family>,
    watchers: Arc<Mutex<Arc<Family>>>,
    stored: StorageMetrics,
    registry: Arc<Registry>,
    storage: Arc<Storage>,
    clock: Arc<dyn Clock>,
}

impl Metrics {
    pub(crate) fn new(registry: Arc<Registry>, storage: Arc<Storage>, clock: Arc<dyn Clock>) -> Self {
        const LABELS: &[&str] = &["verb", "group", "version", "resource", "subresource", "scope"];
        Self {
            requests: registry.counter(
                "apiserver_request_total",
                "Counter of apiserver requests broken out for each verb, group, version, resource, scope and HTTP response code.",
                &["verb", "group", "version", "resource", "subresource", "scope", "code"],
            ),
            durations: registry.histogram(
                "apiserver_request_duration_seconds",
                "Response latency distribution in seconds for each verb, group, version, resource, subresource and scope.",
                LABELS,
                REQUEST_SECONDS,
            ),
            watchers: Arc::new(Mutex::new(registry.gauge(
                "apiserver_longrunning_requests",
                "Gauge of all active long-running apiserver requests broken out by verb, group, version, resource and scope.",
                &["verb", "group", "version", "resource"],
            ))),
            stored: StorageMetrics::new(&registry),
            registry,
            storage,
            clock,
        }
    }

    /// Refreshes the storage metrics, and renders all metrics in the Prometheus text format.
    pub(crate) async fn render(&self) -> String {
        self.stored.set(&self.storage, &*self.clock).await;
        self.registry.render()
    }

    /// Counts a finished request and, unless it is a watch, records its duration.
    ///
    /// The path of a failed request can have any names, even without a login. Only those that the server knows become
    /// labels, so that clients cannot add series without limit.
    pub(crate) fn request(&self, info: &RequestInfo, code: u16, elapsed: Duration, resources: &Resources) {
        let verb = verb(info);
        let scope = scope(info);
        let code_text = code.to_string();

        let has_succeeded = code < 400;
        let is_served = !info.resource.is_empty()
            && (has_succeeded || resources.load().find(&info.group, &info.version, &info.resource).is_some());
        let [group, version, resource] = if is_served {
            [&info.group, &info.version, &info.resource].map(String::as_str)
        } else {
            [""; 3]
        };
        let is_known_subresource = has_succeeded || SUBRESOURCES.contains(&info.subresource.as_str());
        let subresource = if is_known_subresource { info.subresource.as_str() } else { "" };

        self.requests.increment(&[verb, group, version, resource, subresource, scope, &code_text]);
        if verb != "WATCH" {
            self.durations
                .observe(&[verb, group, version, resource, subresource, scope], elapsed.as_secs_f64());
        }
    }

    /// Removes the series of a resource whose CRD is gone.
    pub(crate) fn remove_resource(&self, group: &str, resource: &str) {
        for family in [&self.requests, &self.durations] {
            family.remove(|labels| labels[1] == group && labels[3] == resource);
        }
        let qualified = coffer_types::status::qualified(group, resource);
        crate::encryption::transform_metrics::operations(&self.registry).remove_starting_with(&[&qualified]);
    }

    /// Counts a watch as open until the returned guard is dropped.
    pub(crate) fn watcher(&self, resource: &Resource) -> WatcherGauge {
        let info = &resource.info;
        let labels = [info.group.clone(), info.version.clone(), info.plural.clone()];
        let gauge =
            WatcherGauge { family: Arc::clone(&self.watchers), labels, is_custom: resource.is_custom() };
        gauge.add(1.0);
        gauge
    }
}

/// Keeps one watch counted in `apiserver_longrunning_requests` until it is dropped.
pub(crate) struct WatcherGauge {
    /// The lock keeps a series from being removed while another watch is added to it.
    family: Arc<Mutex<Arc<Family>>>,
    labels: [String; 3],
    /// Whether the series is removed with the last watch, because the resource may be gone.
    is_custom: bool,
}

impl WatcherGauge {
    fn add(&self, amount: f64) {
        let [group, version, resource] = &self.labels;
        let labels = ["WATCH", group, version, resource];
        let family = self.family.lock();
        family.add(&labels, amount);
        if self.is_custom && family.value(&labels) <= 0.0 {
            family.remove_starting_with(&labels);
        }
    }
}

impl Drop for WatcherGauge {
    fn drop(&mut self) {
        self.add(-1.0);
    }
}

fn verb(info: &RequestInfo) -> &'static str {
    match info.verb.as_str() {
        "get" => "GET",
        "list" => "LIST",
        "watch" => "WATCH",
        "create" | "post" => "POST",
        "update" | "put" => "PUT",
        "patch" => "PATCH",
        "delete" => "DELETE",
        "deletecollection" => "DELETECOLLECTION",
        _ => "other",
    }
}

fn scope(info: &RequestInfo) -> &'static str {
    match (info.resource_request, info.name.is_empty(), info.namespace.is_empty()) {
        (false, _, _) => "",
        (true, false, _) => "resource",
        (true, true, false) => "namespace",
        (true, true, true) => "cluster",
    }
}
