//! Batches concurrent queries for current revisions, so that they share one round trip to the store.
//!
//! A query is never served by a round trip that started before it. While one is under way, new queries wait
//! for the next. A result is thus never older than its query, and a thousand concurrent readers cost the
//! store two round trips.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::kv::{Kv, KvError, Op, OpResponse, RangeRequest, RangeResponse, Revision, Txn, catch_panic};
use crate::limits::MAX_TXN_OPS;

/// Queries the store for current revisions on behalf of consistent reads. Concurrent queries share one round trip.
pub(crate) struct RoundTrips {
    inner: Arc<Inner>,
    /// The key that is read to learn the current revision; it need not exist.
    probe: Bytes,
}

struct Inner {
    kv: Arc<dyn Kv>,
    waiting: Mutex<Waiting>,
    /// The number of round trips so far.
    made: AtomicU64,
}

#[derive(Default)]
struct Waiting {
    /// Whether a round trip is under way, or about to begin.
    in_flight: bool,
    queries: Vec<Query>,
}

struct Query {
    key: Bytes,
    reply: oneshot::Sender<Result<KeyRevisions, KvError>>,
}

/// The revisions that the store reports for one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct KeyRevisions {
    /// The revision of the key's last change, or 0 if it does not exist.
    changed: Revision,
    /// The store's revision.
    current: Revision,
}

impl RoundTrips {
    pub(crate) fn new(kv: Arc<dyn Kv>, probe: Bytes) -> Self {
        Self { inner: Arc::new(Inner { kv, waiting: Mutex::default(), made: AtomicU64::new(0) }), probe }
    }

    /// Returns a revision that includes every write that was acknowledged before this call.
    pub(crate) async fn current(&self) -> Result<Revision, KvError> {
        let revisions = self.query(self.probe.clone()).await?;
        if revisions.current <= 0 {
            return Err(KvError::Other("the current resource version must be greater than 0".to_owned()));
        }
        Ok(revisions.current)
    }

    /// Returns the revision of a key's last change, or 0 if the key does not exist. Every write that was
    /// acknowledged before this call is taken into account.
    pub(crate) async fn last_change(&self, key: Bytes) -> Result<Revision, KvError> {
        Ok(self.query(key).await?.changed)
    }

    /// The number of round trips so far.
    pub(crate) fn made(&self) -> u64 {
        self.inner.made.load(Ordering::Relaxed)
    }

    async fn query(&self, key: Bytes) -> Result<KeyRevisions, KvError> {
        let (reply, receiver) = oneshot::channel();
        let must_start_task = {
            let mut waiting = self.inner.waiting.lock();
            waiting.queries.push(Query { key, reply });
            !std::mem::replace(&mut waiting.in_flight, true)
        };
        if must_start_task {
            // The round trip runs in its own task, because this caller may be cancelled while others wait for
            // it.
            tokio::spawn(serve_queries(Arc::clone(&self.inner)));
        }
        receiver.await.unwrap_or_else(|_| Err(KvError::Unavailable("the store is closed".to_owned())))
    }
}

/// Serves the waiting queries in batches until there are none.
async fn serve_queries(inner: Arc<Inner>) {
    loop {
        let queries = {
            let mut waiting = inner.waiting.lock();
            if waiting.queries.is_empty() {
                waiting.in_flight = false;
                return;
            }
            std::mem::take(&mut waiting.queries)
        };

        let mut keys: Vec<Bytes> = queries.iter().map(|query| query.key.clone()).collect();
        keys.sort_unstable();
        keys.dedup();
        let trips = keys.chunks(MAX_TXN_OPS).map(|keys| catch_panic(fetch_revisions(&*inner.kv, keys)));
        inner.made.fetch_add(trips.len() as u64, Ordering::Relaxed);
        let results = join_all(trips).await;

        for Query { key, reply } in queries {
            let index = keys.binary_search(&key).unwrap_or_default();
            let found = match results.get(index / MAX_TXN_OPS) {
                Some(Ok(revisions)) => revisions.get(index % MAX_TXN_OPS).copied().ok_or_else(incomplete),
                Some(Err(error)) => Err(error.clone()),
                None => Err(incomplete()),
            };
            // The caller may have stopped waiting.
            let _ = reply.send(found);
        }
    }
}

/// Reads the revisions of `keys` with one request, and so at one revision of the store.
async fn fetch_revisions(kv: &dyn Kv, keys: &[Bytes]) -> Result<Vec<KeyRevisions>, KvError> {
    if let [key] = keys {
        let response = kv.range(key_only_request(key)).await?;
        return Ok(vec![revisions(&response, response.revision)]);
    }

    let success = keys.iter().map(|key| Op::Range(key_only_request(key))).collect();
    let response = kv.txn(Txn { success, ..Txn::default() }).await?;
    let results = response.responses.iter().map(|result| match result {
        OpResponse::Range(range) => Ok(revisions(range, response.revision)),
        OpResponse::Put | OpResponse::Deleted(_) => Err(incomplete()),
    });
    results.collect()
}

fn key_only_request(key: &Bytes) -> RangeRequest {
    RangeRequest { start: key.clone(), limit: 1, keys_only: true, ..RangeRequest::default() }
}

fn revisions(range: &RangeResponse, current: Revision) -> KeyRevisions {
    KeyRevisions { changed: range.items.first().map_or(0, |kv| kv.mod_revision), current }
}

fn incomplete() -> KvError {
    KvError::Other("the store's transaction response is incomplete".to_owned())
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, VecDeque};
    use std::time::Duration;

    use async_trait::async_trait;
    use proptest::prelude::*;
    use tokio::task::JoinHandle;

    use super::*;
    use crate::kv::{KeyValue, LeaseId, TxnResponse, WatchRequest, WatchStream};

    /// A store that computes each response at once, but holds it back until the test releases it. Its
    /// responses are thus as old as a correct store's can be.
    #[derive(Default)]
    struct GatedStore(Mutex<Held>);

    #[derive(Default)]
    struct Held {
        revision: Revision,
        changed: BTreeMap<Bytes, Revision>,
        gates: VecDeque<oneshot::Sender<()>>,
        trips: usize,
        most_at_once: usize,
        most_keys: usize,
        /// Whether the next request that is released panics.
        panics: bool,
    }

    impl GatedStore {
        fn write(&self, key: &Bytes) {
            let mut held = self.0.lock();
            held.revision += 1;
            let revision = held.revision;
            held.changed.insert(key.clone(), revision);
        }

        /// Releases the oldest held response, and returns whether there was one.
        fn release(&self) -> bool {
            let gate = self.0.lock().gates.pop_front();
            gate.is_some_and(|gate| gate.send(()).is_ok())
        }

        async fn answer(&self, requests: Vec<RangeRequest>) -> (Vec<RangeResponse>, Revision) {
            let (gate, closed) = oneshot::channel();
            let answer = {
                let mut held = self.0.lock();
                held.trips += 1;
                held.gates.push_back(gate);
                held.most_at_once = held.most_at_once.max(held.gates.len());
                held.most_keys = held.most_keys.max(requests.len());
                let revision = held.revision;
                let answer = |request: &RangeRequest| {
                    assert!(request.keys_only && !request.serializable, "{request:?}");
                    let changed = held.changed.get(&request.start).copied();
                    let items = changed.map(|mod_revision| KeyValue {
                        key: request.start.clone(),
                        value: Bytes::new(),
                        create_revision: 1,
                        mod_revision,
                        version: 1,
                        lease: 0,
                    });
                    let items: Vec<_> = items.into_iter().collect();
                    RangeResponse { revision, count: 1, items, more: false }
                };
                (requests.iter().map(answer).collect(), revision)
            };
            closed.await.expect("let go");
            assert!(!std::mem::take(&mut self.0.lock().panics), "as the test wants it");
            answer
        }
    }

    #[async_trait]
    impl Kv for GatedStore {
        async fn range(&self, request: RangeRequest) -> Result<RangeResponse, KvError> {
            Ok(self.answer(vec![request]).await.0.remove(0))
        }

        async fn txn(&self, txn: Txn) -> Result<TxnResponse, KvError> {
            assert!(txn.compare.is_empty() && txn.failure.is_empty());
            let requests = txn.success.into_iter().map(|op| match op {
                Op::Range(request) => request,
                op => panic!("{op:?}"),
            });
            let (ranges, revision) = self.answer(requests.collect()).await;
            let responses = ranges.into_iter().map(OpResponse::Range).collect();
            Ok(TxnResponse { revision, succeeded: true, responses })
        }

        async fn watch(&self, _: WatchRequest) -> Result<WatchStream, KvError> {
            unreachable!("nothing is watched")
        }

        async fn request_progress(&self, _: &Bytes) -> Result<(), KvError> {
            unreachable!("nothing is watched")
        }

        async fn lease_grant(&self, _: Duration) -> Result<LeaseId, KvError> {
            unreachable!("nothing is leased")
        }

        async fn lease_revoke(&self, _: LeaseId) -> Result<(), KvError> {
            unreachable!("nothing is leased")
        }

        async fn lease_keep_alive(&self, _: LeaseId) -> Result<Duration, KvError> {
            unreachable!("nothing is leased")
        }

        async fn compact(&self, _: Revision) -> Result<(), KvError> {
            unreachable!("nothing is compacted")
        }

        async fn size(&self) -> Result<u64, KvError> {
            unreachable!("nobody asks")
        }

        fn supports_progress(&self) -> bool {
            true
        }
    }

    fn key(number: usize) -> Bytes {
        Bytes::from(format!("/registry/pods/ns/{number:04}"))
    }

    /// Yields often enough for every task to run until it blocks.
    async fn settle() {
        for _ in 0..8 {
            tokio::task::yield_now().await;
        }
    }

    struct World {
        store: Arc<GatedStore>,
        trips: Arc<RoundTrips>,
    }

    impl World {
        fn new() -> Self {
            let store = Arc::new(GatedStore::default());
            store.write(&key(9999));
            let trips = Arc::new(RoundTrips::new(store.clone(), Bytes::from_static(b"/registry/health")));
            Self { store, trips }
        }

        /// Starts a query for a key, which fails if its result is older than the query.
        fn read(&self, number: usize) -> JoinHandle<()> {
            let known = self.store.0.lock().changed.get(&key(number)).copied().unwrap_or(0);
            let trips = self.trips.clone();
            tokio::spawn(async move {
                let changed = trips.last_change(key(number)).await.expect("an answer");
                assert!(known <= changed, "changed at {known} before the read, which says {changed}");
            })
        }

        /// Starts a query for the current revision, with the same check.
        fn read_current(&self) -> JoinHandle<()> {
            let known = self.store.0.lock().revision;
            let trips = self.trips.clone();
            tokio::spawn(async move {
                let current = trips.current().await.expect("an answer");
                assert!(known <= current, "at {known} before the read, which says {current}");
            })
        }

        async fn finish(&self, reads: Vec<JoinHandle<()>>) {
            settle().await;
            while self.store.release() {
                settle().await;
            }
            for read in reads {
                read.await.expect("the read was right");
            }
        }
    }

    #[derive(Debug, Clone)]
    enum Step {
        Write(usize),
        Read(usize),
        ReadCurrent,
        Release,
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            (0_usize..4).prop_map(Step::Write),
            (0_usize..4).prop_map(Step::Read),
            Just(Step::ReadCurrent),
            Just(Step::Release),
        ]
    }

    proptest! {
        /// In any order of writes, reads and responses, no result is older than its query, and only one round
        /// trip is under way at a time.
        #[test]
        fn no_answer_is_older_than_its_question(steps in prop::collection::vec(step(), 0..60)) {
            let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
            runtime.block_on(async {
                let world = World::new();
                let mut reads = Vec::new();
                for step in steps {
                    match step {
                        Step::Write(number) => world.store.write(&key(number)),
                        Step::Read(number) => reads.push(world.read(number)),
                        Step::ReadCurrent => reads.push(world.read_current()),
                        Step::Release => { world.store.release(); }
                    }
                    settle().await;
                }
                let asked = reads.len();
                world.finish(reads).await;
                let held = world.store.0.lock();
                assert!(held.trips <= asked && held.most_at_once <= 1, "{} for {asked}", held.trips);
            });
        }
    }

    #[tokio::test]
    async fn all_who_come_during_a_round_trip_share_the_next() {
        let world = World::new();
        let mut reads = vec![world.read(0)];
        settle().await;
        // The first response has been computed by now, so it must not serve the queries after this write.
        world.store.write(&key(1));
        for number in 0..1000 {
            reads.push(if number % 3 == 0 { world.read_current() } else { world.read(number % 20) });
        }
        settle().await;
        world.finish(reads).await;
        assert_eq!(world.store.0.lock().trips, 2);
    }

    #[tokio::test]
    async fn no_transaction_is_larger_than_the_store_takes() {
        let world = World::new();
        let mut reads = vec![world.read_current()];
        settle().await;
        reads.extend((0..2 * MAX_TXN_OPS + 1).map(|number| world.read(number)));
        world.finish(reads).await;
        let held = world.store.0.lock();
        assert_eq!((held.trips, held.most_keys, held.most_at_once), (1 + 3, MAX_TXN_OPS, 3));
    }

    /// The callers of the failed round trip get an error, and those that arrived meanwhile are served by the
    /// next.
    #[tokio::test]
    async fn an_engine_that_panics_leaves_no_reader_waiting() {
        let world = World::new();
        let ask = |number: usize| {
            let trips = world.trips.clone();
            tokio::spawn(async move { trips.last_change(key(number)).await })
        };
        for _ in 0..3 {
            let first = [ask(0), ask(1)];
            settle().await;
            let meanwhile = ask(0);
            settle().await;
            world.store.0.lock().panics = true;
            assert!(world.store.release());
            for asked in first {
                let result = asked.await.expect("no panic here");
                assert!(matches!(result, Err(KvError::Unavailable(_)) | Ok(0)), "{result:?}");
            }
            settle().await;
            while world.store.release() {
                settle().await;
            }
            assert!(meanwhile.is_finished(), "it waits for ever");
            assert_eq!(meanwhile.await.expect("no panic here"), Ok(0));
        }
    }

    #[tokio::test]
    async fn a_read_that_is_given_up_takes_nobody_with_it() {
        let world = World::new();
        let first = world.read(0);
        settle().await;
        first.abort();
        let rest = vec![world.read(0), world.read(1)];
        world.finish(rest).await;
    }
}
