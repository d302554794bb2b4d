//! The metrics of stored objects, their watch caches and the store, under upstream's names.
//!
//! [`coffer_store`] does the counting, and this module only exports the numbers. Labels name stored resources, and
//! never anything that a client sends. Absent on purpose: the metrics that Kubernetes 1.37 hides by default.

use std::sync::Arc;
use std::time::Duration;

use coffer_runtime::metrics::{Counted, Family, Registry};
use coffer_store::Storage;
use coffer_store::statistics::{
    DISPATCH_SECONDS, FILL_SECONDS, LEASE_OBJECTS, Lists, Observed, REQUEST_SECONDS, Statistics, WAIT_SECONDS,
};
use coffer_types::time::Clock;

/// Resource versions are exported modulo this, as upstream, because a float cannot hold more digits exactly.
const RESOURCE_VERSION_MODULUS: u64 = 1_000_000_000_000_000;

/// The timeout for querying the store's size, as upstream.
const SIZE_TIMEOUT: Duration = Duration::from_secs(1);

/// The value of the label `index` in the metrics of lists. It is empty because lists never use an index.
const NO_INDEX: &str = "";

/// Metrics of all stored resources.
pub(super) struct StorageMetrics {
    /// The metrics that have series for each resource, each with the function that reads its values.
    by_resource: Vec<(Arc<Family>, Extractor)>,
    size: Arc<Family>,
    lease_objects: Arc<Family>,
    round_trips: Arc<Family>,
    key_writes: Arc<Family>,
    unreadable: Arc<Family>,
}

/// How a metric gets its values from the storage statistics of one resource.
enum Extractor {
    /// One counter or gauge, labelled with the group and the resource.
    Number(fn(&Statistics) -> u64),
    /// One histogram, labelled with the group and the resource.
    Observed(fn(&Statistics) -> &Observed),
    /// Any number of series, which the function adds with their labels.
    Series(fn(&Statistics, &mut Counted)),
}

const RESOURCE: &[&str] = &["group", "resource"];
const OPERATION: &[&str] = &["operation", "group", "resource"];
const LISTED_BY_INDEX: &[&str] = &["group", "resource", "storage", "index"];
const LISTED: &[&str] = &["group", "resource", "storage"];

impl StorageMetrics {
    pub(super) fn new(registry: &Registry) -> Self {
        let mut by_resource = gauges(registry);
        by_resource.extend(counters(registry));
        by_resource.extend(histograms(registry));
        by_resource.extend(requests(registry));
        by_resource.extend(lists(registry));
        Self {
            by_resource,
            size: registry.gauge(
                "apiserver_storage_size_bytes",
                "Size of the store on disk, in bytes.",
                &["storage_cluster_id"],
            ),
            lease_objects: registry.histogram(
                "etcd_lease_object_counts",
                "Objects that shared a lease.",
                &[],
                LEASE_OBJECTS,
            ),
            round_trips: registry.counter(
                "coffer_storage_round_trips_total",
                "Round trips to the store for batched reads.",
                &[],
            ),
            key_writes: registry.counter(
                "coffer_encryption_key_writes_total",
                "Values encrypted under an aesgcm key since the start; a key should be replaced after 200000.",
                &["provider", "key"],
            ),
            unreadable: registry.gauge(
                "coffer_storage_unreadable_objects",
                "Stored objects that cannot be decrypted or decoded.",
                &["resource"],
            ),
        }
    }

    /// Replaces all series with the current statistics, which drops those of resources that no longer exist.
    #[allow(clippy::cast_precision_loss, reason = "the format knows no other numbers")]
    pub(super) async fn set(&self, storage: &Storage, clock: &dyn Clock) {
        let all = storage.statistics();
        // `counted` collects the new series of one metric, which then replace all of its old ones.
        for (family, extractor) in &self.by_resource {
            let mut counted = Counted::default();
            for statistics in &all {
                let labels = [statistics.group.as_str(), statistics.resource.as_str()];
                match extractor {
                    Extractor::Number(number) => counted.number(&labels, number(statistics) as f64),
                    Extractor::Observed(observed) => observe(&mut counted, &labels, observed(statistics)),
                    Extractor::Series(series) => series(statistics, &mut counted),
                }
            }
            family.replace(counted);
        }

        let mut leases = Counted::default();
        observe(&mut leases, &[], &storage.lease_objects());
        self.lease_objects.replace(leases);

        let mut trips = Counted::default();
        trips.number(&[], storage.round_trips() as f64);
        self.round_trips.replace(trips);

        let mut writes = Counted::default();
        for (key, count) in storage.key_writes() {
            writes.number(&["aesgcm", &key], count as f64);
        }
        self.key_writes.replace(writes);

        let mut unreadable = Counted::default();
        for (resource, count) in storage.unreadable() {
            unreadable.number(&[&resource], count as f64);
        }
        self.unreadable.replace(unreadable);

        let mut size = Counted::default();
        for (number, kv) in storage.clusters().all().iter().enumerate() {
            // The size of a store that fails or times out is omitted.
            tokio::select! {
                found = kv.size() => {
                    if let Ok(bytes) = found {
                        size.number(&[&format!("etcd-{number}")], bytes as f64);
                    }
                }
                () = clock.sleep(SIZE_TIMEOUT) => {}
            }
        }
        self.size.replace(size);
    }
}

/// Adds the series of a histogram, unless it has no observations.
fn observe(counted: &mut Counted, labels: &[&str], observed: &Observed) {
    if observed.count != 0 {
        counted.observed(labels, observed.buckets.clone(), observed.count, observed.sum);
    }
}

type Families = Vec<(Arc<Family>, Extractor)>;

fn gauges(registry: &Registry) -> Families {
    let gauge = |name, help, number| (registry.gauge(name, help, RESOURCE), Extractor::Number(number));
    vec![
        gauge("apiserver_resource_objects", "Stored objects.", |cache| cache.objects as u64),
        gauge(
            "apiserver_resource_size_estimate_bytes",
            "Bytes of the stored objects, excluding encryption overhead.",
            |cache| cache.bytes as u64,
        ),
        gauge("apiserver_watch_cache_resource_version", "Revision of the watch cache.", |cache| {
            cache.revision.unsigned_abs() % RESOURCE_VERSION_MODULUS
        }),
        gauge("watch_cache_capacity", "Capacity of the watch cache's history, in events.", |cache| {
            cache.capacity as u64
        }),
    ]
}

/// Registers the counters that each resource has, mostly about its watch cache, each with the function that reads its
/// value.
fn counters(registry: &Registry) -> Families {
    let counter = |name, help, number| (registry.counter(name, help, RESOURCE), Extractor::Number(number));
    vec![
        counter("watch_cache_capacity_increase_total", "How often the history was doubled.", |cache| {
            cache.capacity_increases
        }),
        counter("watch_cache_capacity_decrease_total", "How often the history was halved.", |cache| {
            cache.capacity_decreases
        }),
        counter("apiserver_storage_events_received_total", "Changes that came from the store.", |cache| {
            cache.received
        }),
        counter(
            "apiserver_watch_cache_events_received_total",
            "Events received by the watch cache.",
            |cache| cache.received,
        ),
        counter(
            "apiserver_watch_cache_events_dispatched_total",
            "Events and progress notifications dispatched by the watch cache.",
            |cache| cache.dispatched + cache.progress_reports,
        ),
        counter("etcd_bookmark_total", "Progress notifications received from the store.", |cache| {
            cache.progress_reports
        }),
        counter(
            "apiserver_watch_cache_initializations_total",
            "How often the watch cache was filled.",
            |cache| cache.initializations.count,
        ),
        counter(
            "apiserver_watch_cache_initialization_errors_total",
            "Failures to list or watch the store.",
            |cache| cache.initialization_errors,
        ),
        counter("apiserver_init_events_total", "Initial events sent to watches.", |cache| {
            cache.initial_events
        }),
        counter(
            "apiserver_terminated_watchers_total",
            "Watches ended because they did not keep up.",
            |cache| cache.terminated_watchers,
        ),
        counter(
            "apiserver_storage_decode_errors_total",
            "Reads of stored values that decrypted but did not decode.",
            |cache| cache.decode_errors,
        ),
    ]
}

/// Registers the histograms of each resource's watch cache and lists, each with the function that reads its values.
fn histograms(registry: &Registry) -> Families {
    let histogram = |name, help, bounds, observed| {
        (registry.histogram(name, help, RESOURCE, bounds), Extractor::Observed(observed))
    };
    let mut families = vec![
        histogram(
            "apiserver_watch_cache_initialization_duration_seconds",
            "Time that filling the watch cache took.",
            FILL_SECONDS,
            |cache| &cache.initializations,
        ),
        histogram(
            "apiserver_watch_cache_read_wait_seconds",
            "Time that reads waited for the watch cache to be fresh.",
            WAIT_SECONDS,
            |cache| &cache.read_waits,
        ),
    ];
    families.push((
        registry.histogram(
            "apiserver_watch_events_dispatch_duration_seconds",
            "Time from a change's arrival until a watch took it.",
            &["group", "resource", "stage"],
            DISPATCH_SECONDS,
        ),
        Extractor::Series(|cache, counted| {
            observe(counted, &[&cache.group, &cache.resource, "total"], &cache.dispatch);
        }),
    ));
    families.push((
        registry.histogram(
            "apiserver_storage_list_duration_seconds",
            "Duration of lists served by the store.",
            &["streamed", "group", "resource"],
            REQUEST_SECONDS,
        ),
        Extractor::Series(|cache, counted| {
            observe(counted, &["false", &cache.group, &cache.resource], &cache.store_list_seconds);
        }),
    ));
    families
}

/// Registers the metrics of requests to the store and of consistent reads, each with the function that derives its
/// series from one resource's statistics.
#[allow(clippy::cast_precision_loss, reason = "the format knows no other numbers")]
fn requests(registry: &Registry) -> Families {
    vec![
        (
            registry.histogram(
                "etcd_request_duration_seconds",
                "Time of requests to the store, by operation and resource.",
                OPERATION,
                REQUEST_SECONDS,
            ),
            Extractor::Series(|cache, counted| {
                for request in &cache.requests {
                    observe(counted, &[request.operation.name(), &cache.group, &cache.resource], &request.took);
                }
            }),
        ),
        (
            registry.counter(
                "etcd_requests_total",
                "Requests to the store, by operation and resource. One that shared a round trip counts as one.",
                OPERATION,
            ),
            Extractor::Series(|cache, counted| {
                for request in &cache.requests {
                    let labels = [request.operation.name(), &cache.group, &cache.resource];
                    counted.number(&labels, request.took.count as f64);
                }
            }),
        ),
        (
            registry.counter(
                "etcd_request_errors_total",
                "Requests to the store that failed, by operation and resource.",
                OPERATION,
            ),
            Extractor::Series(|cache, counted| {
                for request in cache.requests.iter().filter(|request| request.errors != 0) {
                    let labels = [request.operation.name(), &cache.group, &cache.resource];
                    counted.number(&labels, request.errors as f64);
                }
            }),
        ),
        (
            registry.counter(
                "apiserver_storage_consistency_checks_total",
                "Comparisons of the watch cache with the store, by result.",
                &["group", "resource", "status"],
            ),
            Extractor::Series(|cache, counted| {
                for (status, count) in cache.consistency_checks.iter().filter(|(_, count)| *count != 0) {
                    counted.number(&[&cache.group, &cache.resource, status.name()], *count as f64);
                }
            }),
        ),
        (
            registry.counter(
                "apiserver_watch_cache_consistent_read_total",
                "Consistent lists, by whether they fell back to the store because the cache was behind.",
                &["group", "resource", "success", "fallback"],
            ),
            Extractor::Series(|cache, counted| {
                let reads = &cache.consistent_reads;
                for (success, fallback, count) in [
                    ("true", "false", reads.cached),
                    ("false", "false", reads.failed),
                    ("true", "true", reads.fallback),
                    ("false", "true", reads.fallback_failed),
                ] {
                    if count != 0 {
                        let labels = [cache.group.as_str(), &cache.resource, success, fallback];
                        counted.number(&labels, count as f64);
                    }
                }
            }),
        ),
    ]
}

fn lists(registry: &Registry) -> Families {
    vec![
        (
            registry.counter(
                "apiserver_storage_list_total",
                "Lists, by the source that served them.",
                LISTED_BY_INDEX,
            ),
            Extractor::Series(|cache, counted| by_storage(cache, counted, true, |lists| lists.lists)),
        ),
        (
            registry.counter(
                "apiserver_storage_list_fetched_objects_total",
                "Objects that were read for lists.",
                LISTED_BY_INDEX,
            ),
            Extractor::Series(|cache, counted| by_storage(cache, counted, true, |lists| lists.fetched)),
        ),
        (
            registry.counter(
                "apiserver_storage_list_evaluated_objects_total",
                "Objects of the store that were evaluated against selectors for lists.",
                LISTED,
            ),
            Extractor::Series(|cache, counted| by_storage(cache, counted, false, |lists| lists.evaluated)),
        ),
        (
            registry.counter(
                "apiserver_storage_list_returned_objects_total",
                "Objects that lists returned.",
                LISTED,
            ),
            Extractor::Series(|cache, counted| by_storage(cache, counted, false, |lists| lists.returned)),
        ),
    ]
}

/// Adds a count about lists to a metric: one series for the store and one for the watch cache, each only if it has
/// served a list. `indexed` adds the label `index`.
#[allow(clippy::cast_precision_loss, reason = "the format knows no other numbers")]
fn by_storage(cache: &Statistics, counted: &mut Counted, indexed: bool, number: fn(&Lists) -> u64) {
    for (storage, lists) in [("etcd", &cache.store_lists), ("watchcache", &cache.cache_lists)] {
        if lists.lists != 0 {
            let labels = [cache.group.as_str(), &cache.resource, storage, NO_INDEX];
            let labels = if indexed { &labels[..] } else { &labels[..3] };
            counted.number(labels, number(lists) as f64);
        }
    }
}
