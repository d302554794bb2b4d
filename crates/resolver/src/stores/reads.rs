//! One remote read for everybody who needs the same value at about the same time.
//!
//! A read belongs to one connection, and a connection to one set of credentials:
//! nobody gets what their own credentials could not read. A failure is shared
//! too, for as long as the next try backs off. Nothing is kept longer than
//! [`KEPT`], so that the operator's memory is no store of secrets.
//!
//! Objects that refresh within 5 seconds of each other share one read of a remote key. A first sync, a repair or an
//! edit never uses a read that began before the operator noticed it, because that value could be outdated.

use std::collections::HashMap;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use coffer_providers::budget::{self, Budget};
use coffer_providers::contract::{Cause, Document, Find, ProviderError, RemoteKey, Search};
use coffer_types::time::{Clock, Timestamp, backoff};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// How old the result of a store read may be for another caller to reuse it.
pub const WINDOW: Duration = Duration::from_secs(5);
/// The longest time for which a value is cached.
const KEPT: Duration = WINDOW;
/// The time between sweeps, by which a value can outlive [`KEPT`].
const SWEEP: Duration = Duration::from_secs(1);
/// The limit on the total bytes of cached large values. Beyond it, such a value is read once for each caller.
const LARGE_TOTAL: usize = 8 << 20;
/// Values up to this size are always shared, so that large ones cannot end the sharing for everybody.
const SMALL: usize = 16 << 10;
const BACKOFF_BASE: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(420);
/// The time after which a failure is evicted if nobody has repeated the read.
const FAILURE_KEPT: Duration = Duration::from_secs(900);

/// How recent a cached result of a store read has to be for a caller to accept it.
#[derive(Debug, Clone, Copy)]
pub struct Freshness {
    /// The age of the oldest acceptable read. With zero, only a read that begins from now on counts, and earlier
    /// failures are ignored too.
    pub(crate) max_age: Duration,
    since: Duration,
    pub(crate) is_requested: bool,
}

impl Freshness {
    /// Accepts a value whose read began at most `max_age` ago, or a failure that is still backing off.
    pub fn within(max_age: Duration) -> Self {
        Self { max_age, since: Duration::ZERO, is_requested: false }
    }

    /// Accepts no cached result, and ignores that the store's status is not ready. Use it for the first refresh after a
    /// person's request.
    pub fn requested() -> Self {
        Self { is_requested: true, ..Self::within(Duration::ZERO) }
    }

    /// Also rules out every read that began before this monotonic time.
    #[must_use]
    pub fn since(self, since: Duration) -> Self {
        Self { since, ..self }
    }
}

/// Identifies a read among those of one connection.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum ReadKey {
    Key(RemoteKey),
    /// The read of a key that may be absent. Its absence causes no back-off, so it is not shared with the reads of
    /// required keys.
    OptionalKey(RemoteKey),
    Find(Find),
}

/// What a store returned.
#[derive(Clone)]
pub(crate) enum ReadResult {
    /// A document, with the time at which its values expire.
    Document(Document, Option<Timestamp>),
    Search(Arc<Search>),
    /// The store lacks an optional key. Unlike a failure, that causes no back-off.
    Absent,
}

/// A short-lived cache of store reads, so that ExternalSecrets which need the same value share one request. The first
/// part of a key is the connection's number.
pub(crate) struct Reads {
    clock: Arc<dyn Clock>,
    entries: Mutex<HashMap<(u64, ReadKey), Arc<Entry>>>,
    swept: Mutex<Duration>,
    /// The bytes of large values, as of the last sweep plus those stored since.
    large: AtomicUsize,
    stored: Notify,
}

#[derive(Default)]
struct Entry {
    /// Held while a read is under way, so that others wait for it instead of reading too.
    state: tokio::sync::Mutex<State>,
}

#[derive(Default)]
struct State {
    last: Option<LastRead>,
    failures: u32,
}

struct LastRead {
    /// When the read began. Later changes may be missing from its result.
    began: Duration,
    result: Result<ReadResult, ProviderError>,
}

impl LastRead {
    /// The size of a value that counts towards [`LARGE_TOTAL`], or zero.
    fn large_size(&self) -> usize {
        let size = match &self.result {
            Ok(ReadResult::Document(document, _)) => document.content.len(),
            Ok(ReadResult::Search(search)) => budget::size(&search.values),
            Ok(ReadResult::Absent) | Err(_) => 0,
        };
        if SMALL < size { size } else { 0 }
    }
}

impl Reads {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            entries: Mutex::default(),
            swept: Mutex::default(),
            large: AtomicUsize::new(0),
            stored: Notify::new(),
        }
    }

    /// Returns a recent enough result of the same read on this connection, or else calls `read` and caches its
    /// result.
    ///
    /// A cached read must have begun no earlier than `since`, and a cached value at most `max_age` ago. With a
    /// `max_age` of zero, earlier failures are ignored too.
    pub(crate) async fn get<Fut>(
        &self,
        connection: u64,
        read_key: ReadKey,
        Freshness { max_age, since, .. }: Freshness,
        read: impl FnOnce() -> Fut,
    ) -> Result<ReadResult, ProviderError>
    where
        Fut: Future<Output = Result<ReadResult, ProviderError>>,
    {
        // Drop old results, and lock this read's entry, so that concurrent callers share one request.
        let called_at = self.clock.monotonic();
        self.sweep_if_due(called_at);
        let entry = self.entries.lock().entry((connection, read_key)).or_default().clone();
        let mut state = entry.state.lock().await;

        // A cached value counts while it is young enough, and a cached failure until its back-off has passed.
        if let Some(last) = &state.last {
            let fresh_enough = match &last.result {
                Ok(_) => called_at.saturating_sub(max_age) <= last.began,
                // The probes of an outage limit the requests, and show its end at once.
                Err(error) if error.is(Cause::Outage) => called_at < last.began,
                Err(_) if max_age.is_zero() => called_at <= last.began,
                Err(_) => {
                    let wait = backoff(BACKOFF_BASE, BACKOFF_MAX, state.failures.saturating_sub(1));
                    called_at < last.began.saturating_add(wait)
                }
            };
            if fresh_enough && since <= last.began {
                return last.result.clone();
            }
        }

        // Read from the store. The old value is dropped first, because no sweep reaches a locked entry if the read
        // hangs.
        state.last.take_if(|last| last.result.is_ok());
        let began = self.clock.monotonic();
        let result = read().await;
        // Do not cache a failure if this refresh has used up its own limits: another caller has another budget, and may
        // be in another namespace.
        if result.is_err() && Budget::current().is_exhausted() {
            return result;
        }

        // Cache the result, unless the large values already fill their share of memory.
        state.failures = if result.is_err() { state.failures.saturating_add(1) } else { 0 };
        let last = LastRead { began, result: result.clone() };
        let size = last.large_size();
        let fits = size == 0 || self.large.load(Relaxed) + size <= LARGE_TOTAL;
        state.last = fits.then_some(last);
        if fits && result.is_ok() {
            self.large.fetch_add(size, Relaxed);
            self.stored.notify_one();
        }
        result
    }

    /// Drops values as they become too old, also when nothing reads. It never returns.
    pub(crate) async fn expire(self: Arc<Self>) {
        loop {
            self.stored.notified().await;
            loop {
                self.clock.sleep(SWEEP).await;
                if !self.sweep(self.clock.monotonic()) {
                    break;
                }
            }
        }
    }

    fn sweep_if_due(&self, now: Duration) {
        let swept = *self.swept.lock();
        if SWEEP <= now.saturating_sub(swept) {
            self.sweep(now);
        }
    }

    /// Drops what is too old. Returns whether a value may remain.
    fn sweep(&self, now: Duration) -> bool {
        *self.swept.lock() = now;
        let mut large = 0;
        let mut has_values = false;

        self.entries.lock().retain(|_, entry| {
            // A locked entry is in use.
            let Ok(state) = entry.state.try_lock() else {
                has_values = true;
                return true;
            };
            let kept = |last: &&LastRead| {
                let limit = if last.result.is_ok() { KEPT } else { FAILURE_KEPT };
                now.saturating_sub(last.began) < limit
            };
            let Some(last) = state.last.as_ref().filter(kept) else { return false };
            large += last.large_size();
            has_values |= last.result.is_ok();
            true
        });
        self.large.store(large, Relaxed);
        has_values
    }

    /// Evicts all cached reads of a connection.
    pub(crate) fn forget(&self, connection: u64) {
        self.entries.lock().retain(|(owner, _), _| *owner != connection);
    }

    #[cfg(test)]
    fn len(&self) -> usize {
        self.entries.lock().len()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

    use coffer_types::SecretBytes;
    use coffer_types::time::{Sleep, Timestamp};

    use super::*;

    #[derive(Default)]
    struct ManualClock(AtomicU64);

    impl Clock for ManualClock {
        fn now(&self) -> Timestamp {
            Timestamp::UNIX_EPOCH
        }

        fn monotonic(&self) -> Duration {
            Duration::from_millis(self.0.load(Ordering::SeqCst))
        }

        fn sleep(&self, _: Duration) -> Sleep {
            Box::pin(std::future::ready(()))
        }
    }

    struct Fixture {
        clock: Arc<ManualClock>,
        reads: Arc<Reads>,
        calls: Arc<AtomicUsize>,
    }

    impl Fixture {
        fn new() -> Self {
            let clock = Arc::new(ManualClock(AtomicU64::new(100_000)));
            Self { reads: Arc::new(Reads::new(clock.clone())), clock, calls: Arc::default() }
        }

        async fn get(&self, connection: u64, key: &str, max_age: u64, found: bool) -> bool {
            let read_key = ReadKey::Key(RemoteKey { key: key.to_owned(), ..RemoteKey::default() });
            let calls = self.calls.clone();
            let read = || async move {
                calls.fetch_add(1, Ordering::SeqCst);
                tokio::task::yield_now().await;
                let document = ReadResult::Document(Document::new(SecretBytes::from("x".to_owned())), None);
                if found { Ok(document) } else { Err(ProviderError::not_found()) }
            };
            self.reads
                .get(connection, read_key, Freshness::within(Duration::from_millis(max_age)), read)
                .await
                .is_ok()
        }

        /// Returns the number of reads that reached the store since the last call.
        fn calls(&self) -> usize {
            self.calls.swap(0, Ordering::SeqCst)
        }

        fn pass(&self, milliseconds: u64) {
            self.clock.0.fetch_add(milliseconds, Ordering::SeqCst);
        }
    }

    #[tokio::test]
    async fn one_read_serves_fifty_callers_at_once() {
        let fixture = Fixture::new();
        let requests = (0..50).map(|_| fixture.get(1, "k", 5000, true));
        assert!(futures::future::join_all(requests).await.into_iter().all(|found| found));
        assert_eq!(fixture.calls(), 1);
    }

    #[tokio::test]
    async fn connections_do_not_share_reads() {
        let fixture = Fixture::new();
        for (connection, key, expected) in [(1, "k", 1), (2, "k", 1), (1, "l", 1), (1, "k", 0), (2, "k", 0)] {
            fixture.get(connection, key, 5000, true).await;
            assert_eq!(fixture.calls(), expected, "{connection} {key}");
        }
    }

    #[tokio::test]
    async fn a_value_is_shared_within_its_window_only() {
        let fixture = Fixture::new();
        fixture.get(1, "k", 5000, true).await;
        fixture.pass(500);
        fixture.get(1, "k", 500, true).await;
        assert_eq!(fixture.calls(), 1);
        fixture.pass(1);
        fixture.get(1, "k", 500, true).await;
        assert_eq!(fixture.calls(), 1);
        fixture.pass(1);
        fixture.get(1, "k", 0, true).await;
        assert_eq!(fixture.calls(), 1, "who wants it new gets it new");
    }

    #[tokio::test]
    async fn a_missing_key_costs_one_read_for_each_step_of_the_back_off() {
        let fixture = Fixture::new();
        // Ten ExternalSecrets ask every 100 ms for 31 s: steps end after 1, 3, 7, 15 and 31 s.
        for _ in 0..310 {
            for _ in 0..10 {
                assert!(!fixture.get(1, "k", 5000, false).await);
            }
            fixture.pass(100);
        }
        assert_eq!(fixture.calls(), 5);
        assert!(fixture.get(1, "k", 0, true).await, "an edit asks at once");
        assert!(fixture.get(1, "k", 5000, true).await);
        assert_eq!(fixture.calls(), 1);
    }

    #[tokio::test]
    async fn a_failure_of_one_budget_is_not_shared() {
        let fixture = Fixture::new();
        let read_key = ReadKey::Key(RemoteKey { key: "k".to_owned(), ..RemoteKey::default() });
        let exceed = || async { Err(Budget::current().exceed(coffer_template::Limit::Traffic).into()) };
        let read = fixture.reads.get(1, read_key, Freshness::within(WINDOW), exceed);
        assert!(Budget::current().scope(read).await.is_err());
        assert!(fixture.get(1, "k", 5000, true).await);
    }

    #[tokio::test]
    async fn large_values_are_kept_only_up_to_a_total() {
        let reads = Fixture::new().reads;
        let mut held = Vec::new();
        for (key, size) in (0..40).map(|key| (key, 500_000)).chain([(40, LARGE_TOTAL % 500_000), (41, SMALL)])
        {
            let document = Document::new(vec![0; size].into());
            held.push(Arc::downgrade(&document.content));
            let read_key = ReadKey::Key(RemoteKey { key: key.to_string(), ..RemoteKey::default() });
            assert!(
                reads
                    .get(1, read_key, Freshness::within(WINDOW), || async {
                        Ok(ReadResult::Document(document, None))
                    })
                    .await
                    .is_ok()
            );
        }
        assert_eq!(held.iter().filter(|value| 0 < value.strong_count()).count(), 16 + 2);
    }

    #[tokio::test]
    async fn nothing_is_kept_longer_than_its_window() {
        let fixture = Fixture::new();
        for key in ["a", "b", "c"] {
            fixture.get(1, key, 5000, true).await;
        }
        fixture.pass(5000);
        fixture.get(1, "d", 5000, true).await;
        assert_eq!(fixture.reads.len(), 1);
        fixture.reads.forget(1);
        assert_eq!(fixture.reads.len(), 0);
    }
}
