//! The statistics of each resource's store and cache, from which the server builds its metrics.
//!
//! Counting takes no lock, and reads the clock per request, never per object. The server chooses the names of
//! the metrics.

mod counts;
mod histogram;

pub(crate) use self::counts::{Counts, Listed};
pub(crate) use self::histogram::Histogram;
pub use self::histogram::Observed;

use crate::kv::Revision;

/// Upstream's histogram bounds for the duration of etcd requests and lists, in seconds.
pub const REQUEST_SECONDS: &[f64] = &[
    0.005, 0.025, 0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1.0, 1.25, 1.5, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0, 10.0, 15.0,
    20.0, 30.0, 45.0, 60.0,
];
/// The histogram bounds for the time that a read waits for its cache to catch up, in seconds.
pub const WAIT_SECONDS: &[f64] = &[0.005, 0.025, 0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1.0, 1.25, 1.5, 2.0, 3.0];
/// The histogram bounds for the time to fill a cache, in seconds.
pub const FILL_SECONDS: &[f64] = &[0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 180.0, 600.0];
/// The histogram bounds for the delay between a change's arrival and its delivery to a watch, in seconds.
pub const DISPATCH_SECONDS: &[f64] =
    &[0.0001, 0.0005, 0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0];
/// The histogram bounds for the number of objects that share a lease.
pub const LEASE_OBJECTS: &[f64] = &[10.0, 50.0, 100.0, 500.0, 1000.0, 2500.0, 5000.0];

/// The kinds of requests that a resource sends to the key-value store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// A read of one key.
    Get,
    /// A write of a key that must not exist.
    Create,
    /// A write of a key that must be unchanged since it was read.
    Update,
    /// A deletion of a key.
    Delete,
    /// A read of one page of a range.
    List,
    /// A read of the store's current revision.
    CurrentRevision,
}

impl Operation {
    /// Every operation, in the order of their discriminants.
    pub const ALL: [Self; 6] =
        [Self::Get, Self::Create, Self::Update, Self::Delete, Self::List, Self::CurrentRevision];

    /// The operation's label in upstream's metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Create => "create",
            Self::Update => "update",
            Self::Delete => "delete",
            Self::List => "list",
            Self::CurrentRevision => "getCurrentResourceVersion",
        }
    }
}

/// The statistics of one kind of request to the key-value store.
#[derive(Debug, Clone, PartialEq)]
pub struct Requests {
    /// The kind of request.
    pub operation: Operation,
    /// The durations of the requests, in seconds.
    pub took: Observed,
    /// The number of requests that failed.
    pub errors: u64,
}

/// The totals of the lists that one source served: the store or the cache.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Lists {
    /// The number of lists.
    pub lists: u64,
    /// The number of objects that were read for them.
    pub fetched: u64,
    /// The number of objects that were evaluated against their selectors.
    pub evaluated: u64,
    /// The number of objects that they returned.
    pub returned: u64,
}

/// The number of lists that requested the most recent state, by outcome.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ConsistentReads {
    /// The lists that the cache served.
    pub cached: u64,
    /// The lists that failed although the cache was ready.
    pub failed: u64,
    /// The lists that the store served because the cache did not catch up in time.
    pub fallback: u64,
    /// The lists that fell back to the store and failed there.
    pub fallback_failed: u64,
}

/// The result of comparing a watch cache with the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consistency {
    /// The cache and the store have the same keys and revisions.
    Success,
    /// They differ.
    Failure,
    /// They could not be compared.
    Error,
}

impl Consistency {
    /// Every result, in the order of their discriminants.
    pub const ALL: [Self; 3] = [Self::Success, Self::Failure, Self::Error];

    /// The result's label in upstream's metric.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Success => "success",
            Self::Failure => "failure",
            Self::Error => "error",
        }
    }
}

/// The statistics of one resource. Counters start at zero when the resource is opened.
#[derive(Debug, Clone, PartialEq)]
pub struct Statistics {
    /// API group.
    pub group: String,
    /// Resource (plural).
    pub resource: String,
    /// The number of objects in the cache.
    pub objects: usize,
    /// The total size of the cached objects, after decryption.
    pub bytes: usize,
    /// Every change up to this revision is in the cache.
    pub revision: Revision,
    /// How many recent changes the watch cache may keep at present.
    pub capacity: usize,
    /// How many times the watch cache has doubled its capacity for recent changes.
    pub capacity_increases: u64,
    /// How many times the watch cache has halved its capacity for recent changes.
    pub capacity_decreases: u64,
    /// The number of changes that the watch cache has received from the store.
    pub received: u64,
    /// The changes that were dispatched to watches.
    pub dispatched: u64,
    /// How many times the store has reported its revision to the watch cache without a change.
    pub progress_reports: u64,
    /// How often the cache was filled, and how many seconds that took.
    pub initializations: Observed,
    /// How many times filling the cache, or watching the store afterwards, has failed.
    pub initialization_errors: u64,
    /// The objects that were sent to watches as initial events.
    pub initial_events: u64,
    /// Watches that were ended because they did not keep up.
    pub terminated_watchers: u64,
    /// Seconds from a change's arrival until a watch took it.
    pub dispatch: Observed,
    /// The number of periodic comparisons of the watch cache with the store, by result.
    pub consistency_checks: [(Consistency, u64); Consistency::ALL.len()],
    /// The number of lists that requested the most recent state, by outcome.
    pub consistent_reads: ConsistentReads,
    /// The seconds that reads waited for the cache to catch up. Reads that did not wait are not counted.
    pub read_waits: Observed,
    /// The requests to the key-value store, by operation. Operations without requests are omitted.
    pub requests: Vec<Requests>,
    /// The number of times that a decrypted value could not be decoded.
    pub decode_errors: u64,
    /// The lists that the key-value store served, as opposed to the cache.
    pub store_lists: Lists,
    /// The durations of the lists that the key-value store served, in seconds.
    pub store_list_seconds: Observed,
    /// The lists that the cache served.
    pub cache_lists: Lists,
}
