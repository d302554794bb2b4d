//! A store that can be restored, and a replicator that advances one request at a time on a simulated clock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use coffer_keys::sync::{self, Differences, Error, KeyProof, Link, Options, Plan, Replicator, Rules};
use coffer_runtime::metrics::Registry;
use coffer_sim::SimClock;
use coffer_store::kv::{self, Compare, KeyValue, Kv, KvError, KvEvent, LeaseId, Op, Revision, Txn};
use coffer_types::time::Clock as _;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;

use super::{ROOT, key, put};

pub(super) const MARKER: &str = "configmaps/kube-public/etcd-sync";
pub(super) const CHECKPOINT: &[u8] = b"coffer-sync/registry/checkpoint";

/// What a snapshot contains.
#[derive(Clone, Default)]
pub(super) struct Data {
    pub(super) revision: Revision,
    pub(super) compacted: Revision,
    /// The versions of each key; version 0 is a deletion.
    keys: BTreeMap<Bytes, Vec<KeyValue>>,
    pub(super) log: Vec<KvEvent>,
}

impl Data {
    pub(super) fn get(&self, key: &[u8], revision: Revision) -> Option<&KeyValue> {
        let versions = self.keys.get(key)?;
        versions.iter().rfind(|item| item.mod_revision <= revision).filter(|item| item.version > 0)
    }

    fn apply(&mut self, ops: &[Op]) {
        let mod_revision = self.revision + 1;
        let logged = self.log.len();
        for op in ops {
            let (key, value) = match op {
                Op::Put { key, value, .. } => (key.clone(), Some(value.0.clone())),
                Op::Delete { key } => (key.clone(), None),
                Op::Range(_) => continue,
                _ => unreachable!("the replicator writes single keys"),
            };
            let previous = self.get(&key, self.revision).cloned();
            let deleted = value.is_none();
            let (create_revision, version) = match &previous {
                None if deleted => continue,
                Some(_) if deleted => (0, 0),
                Some(item) => (item.create_revision, item.version + 1),
                None => (mod_revision, 1),
            };

            let value = value.unwrap_or_default();
            let kv = KeyValue { key: key.clone(), value, create_revision, mod_revision, version, lease: 0 };
            self.keys.entry(key).or_default().push(kv.clone());
            self.log.push(KvEvent { kv, previous, deleted });
        }

        self.revision += Revision::from(logged < self.log.len());
    }
}

#[derive(Default)]
pub(super) struct State {
    pub(super) data: Data,
    /// Requests and watches of an earlier connection fail.
    connection: u32,
    /// Whether every request fails.
    pub(super) down: bool,
    pub(super) max_request: Option<usize>,
    pub(super) items_read: usize,
}

/// An in-memory store with etcd's revisions, which a test can compact, restore and disconnect.
#[derive(Clone, Default)]
pub(super) struct Memory(pub(super) Arc<Mutex<State>>);

impl Memory {
    /// A store that contains only a `kube-system` namespace with this UID.
    pub(super) fn cluster(uid: &str) -> Self {
        let store = Self::default();
        store.put("namespaces/kube-system", format!(r#"{{"metadata":{{"uid":"{uid}"}}}}"#));
        store
    }

    pub(super) fn write(&self, op: Op) {
        self.0.lock().data.apply(&[op]);
    }

    pub(super) fn put(&self, path: &str, value: impl AsRef<[u8]>) {
        self.write(put(path, value));
    }

    pub(super) fn delete(&self, path: &str) {
        self.write(Op::Delete { key: key(path) });
    }

    pub(super) fn value(&self, path: &str) -> Option<String> {
        let state = self.0.lock();
        state.data.get(&key(path), Revision::MAX).map(|item| String::from_utf8_lossy(&item.value).into())
    }

    pub(super) fn revision(&self) -> Revision {
        self.0.lock().data.revision
    }

    pub(super) fn compact_all(&self) {
        let data = &mut self.0.lock().data;
        data.compacted = data.revision;
    }

    pub(super) fn snapshot(&self) -> Data {
        self.0.lock().data.clone()
    }

    /// Replaces the content with a snapshot. `bump` acts like etcdutl's `--bump-revision` with `--mark-compacted`.
    pub(super) fn restore(&self, mut data: Data, bump: bool) {
        if bump {
            data.revision = self.revision() + 1_000_000;
            data.compacted = data.revision;
        }
        self.0.lock().data = data;
    }

    pub(super) fn disconnect(&self) {
        self.0.lock().connection += 1;
    }

    /// Yields once, so that a test can act while a request is in flight. Fails if the connection is lost meanwhile.
    async fn travel(&self) -> Result<(), KvError> {
        let connection = self.0.lock().connection;
        let mut sent = false;
        let wait = |context: &mut Context<'_>| {
            context.waker().wake_by_ref();
            if std::mem::replace(&mut sent, true) { Poll::Ready(()) } else { Poll::Pending }
        };
        std::future::poll_fn(wait).await;
        let state = self.0.lock();
        if connection == state.connection && !state.down { Ok(()) } else { Err(KvError::Timeout) }
    }
}

#[async_trait]
impl Kv for Memory {
    async fn range(&self, request: kv::RangeRequest) -> Result<kv::RangeResponse, KvError> {
        self.travel().await?;
        let State { data, items_read, .. } = &mut *self.0.lock();
        let revision = match request.revision {
            0 => data.revision,
            at if at < data.compacted => return Err(KvError::Compacted(data.compacted)),
            at if data.revision < at => return Err(KvError::FutureRevision),
            at => at,
        };

        let keys = data.keys.range(request.start.clone()..).map(|(key, _)| key);
        let keys = keys.take_while(|key| **key < request.end || **key == request.start);
        let mut items: Vec<_> = keys.filter_map(|key| data.get(key, revision).cloned()).collect();
        let count = items.len() as i64;
        let more = (1..count).contains(&request.limit);
        if more || request.count_only {
            items.truncate(request.limit as usize);
        }
        *items_read += items.len();
        Ok(kv::RangeResponse { revision: data.revision, items, count, more })
    }

    async fn txn(&self, txn: Txn) -> Result<kv::TxnResponse, KvError> {
        self.travel().await?;
        let State { data, max_request, .. } = &mut *self.0.lock();

        let read = |op: &Op| {
            let Op::Range(request) = op else { return None };
            let items = Vec::from_iter(data.get(&request.start, Revision::MAX).cloned());
            let count = items.len() as i64;
            Some(kv::OpResponse::Range(kv::RangeResponse {
                revision: data.revision,
                items,
                count,
                more: false,
            }))
        };
        let responses = txn.success.iter().filter_map(read).collect();

        let size = |op: &Op| if let Op::Put { value, .. } = op { value.0.len() } else { 0 };
        if max_request.is_some_and(|most| most < txn.success.iter().map(size).sum()) {
            return Err(KvError::TooLarge);
        }

        let succeeded = txn.compare.iter().all(|compare| {
            let Compare::ModRevision(key, revision) = compare else { unreachable!("revisions fence") };
            data.get(key, Revision::MAX).map_or(0, |item| item.mod_revision) == *revision
        });
        data.apply(if succeeded { &txn.success } else { &txn.failure });
        Ok(kv::TxnResponse { revision: data.revision, succeeded, responses })
    }

    async fn watch(&self, request: kv::WatchRequest) -> Result<kv::WatchStream, KvError> {
        self.travel().await?;
        let store = self.0.clone();
        let connection = self.0.lock().connection;
        let mut from = request.from;
        Ok(Box::pin(futures::stream::poll_fn(move |_| {
            let state = store.lock();
            if connection != state.connection {
                return Poll::Ready(Some(Err(KvError::Timeout)));
            }
            if from <= state.data.compacted {
                return Poll::Ready(Some(Err(KvError::Compacted(state.data.compacted))));
            }

            let log = &state.data.log;
            let events = log[log.partition_point(|event| event.kv.mod_revision < from)..].to_vec();
            let Some(last) = events.last() else { return Poll::Pending };
            from = last.kv.mod_revision + 1;
            Poll::Ready(Some(Ok(kv::WatchMessage::Events(events))))
        })))
    }

    async fn request_progress(&self, _: &Bytes) -> Result<(), KvError> {
        unreachable!("etcd 3.4 does not report progress")
    }

    async fn lease_grant(&self, _: Duration) -> Result<LeaseId, KvError> {
        unreachable!("leases are not replicated")
    }

    async fn lease_revoke(&self, _: LeaseId) -> Result<(), KvError> {
        unreachable!("leases are not replicated")
    }

    async fn lease_keep_alive(&self, _: LeaseId) -> Result<Duration, KvError> {
        unreachable!("leases are not replicated")
    }

    async fn compact(&self, _: Revision) -> Result<(), KvError> {
        unreachable!("API servers compact")
    }

    async fn size(&self) -> Result<u64, KvError> {
        unreachable!("the replicator has no quota")
    }

    fn supports_progress(&self) -> bool {
        false
    }
}

#[derive(Default)]
struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Polls the future once, and advances the clock to the next timer if the future waits for nothing else.
fn advance<T>(clock: &SimClock, future: &mut BoxFuture<'_, T>) -> Poll<T> {
    let woken = Arc::new(Woken::default());
    let result = future.poll_unpin(&mut Context::from_waker(&Waker::from(woken.clone())));
    if let Some(due) = clock.next_wake().filter(|_| !woken.0.load(Ordering::Relaxed)) {
        clock.advance(due.saturating_sub(clock.monotonic()));
    }
    result
}

/// Two stores and the flags of the replicator between them.
#[derive(Clone)]
pub(super) struct Sites {
    pub(super) source: Memory,
    pub(super) target: Memory,
    pub(super) rules: Rules,
    pub(super) options: Options,
    clock: SimClock,
}

/// A replicator that runs only when it is stepped. Dropping it simulates a kill.
pub(super) struct Process {
    pub(super) replicator: Arc<Replicator>,
    pub(super) registry: Registry,
    run: BoxFuture<'static, Error>,
    clock: SimClock,
}

impl Sites {
    pub(super) fn new() -> Self {
        Self {
            source: Memory::cluster("a"),
            target: Memory::cluster("b"),
            rules: Rules::builtin(ROOT),
            options: Options::new("sync".to_owned()),
            clock: SimClock::default(),
        }
    }

    /// The opposite direction, with default rules and flags.
    pub(super) fn reversed(&self) -> Self {
        let options = Options::new(format!("reverse of {}", self.options.identity));
        Self { source: self.target.clone(), target: self.source.clone(), options, ..Self::new() }
    }

    pub(super) fn rule(&mut self, file: &str, line: &str) {
        self.rules = self.rules.clone().with("test", file, line).expect("valid");
    }

    fn link(&self) -> Link {
        Link {
            source: Arc::new(self.source.clone()),
            target: Arc::new(self.target.clone()),
            root: ROOT.to_owned(),
            proof: KeyProof::Assumed,
            clock: Arc::new(self.clock.clone()),
        }
    }

    fn finish<T>(&self, mut future: BoxFuture<'_, Result<T, Error>>) -> T {
        loop {
            if let Poll::Ready(result) = advance(&self.clock, &mut future) {
                return result.expect("readable stores");
            }
        }
    }

    pub(super) fn preset(&self) -> sync::Preset {
        self.finish(sync::Preset::of_pair(&self.link()).boxed())
    }

    pub(super) fn plan(&self) -> Plan {
        self.finish(sync::plan(&self.link(), &self.rules, &self.options).boxed())
    }

    pub(super) fn check(&self) -> Differences {
        self.finish(sync::check(&self.link(), &self.rules, None, Duration::ZERO).boxed())
    }

    /// Computes the plan, and sets its ID as `--approve` for later starts.
    pub(super) fn approve(&mut self) -> Plan {
        let plan = self.plan();
        self.options.approve = Some(plan.id.parse().expect("an ID"));
        plan
    }

    pub(super) fn start(&self) -> Process {
        let registry = Registry::default();
        let replicator =
            Arc::new(Replicator::new(self.link(), self.rules.clone(), self.options.clone(), &registry));
        let moved = replicator.clone();
        Process {
            replicator,
            registry,
            run: async move { moved.run().await }.boxed(),
            clock: self.clock.clone(),
        }
    }

    /// Starts a replicator, and lets it settle.
    pub(super) fn synced(&self) -> Process {
        let mut process = self.start();
        process.settle();
        process
    }

    /// Starts a replicator that must stop, and returns its error. It may write only the note of a restored source.
    pub(super) fn refusal(&self) -> String {
        let logged = self.target.0.lock().data.log.len();
        let error = self.start().run_for(Duration::from_secs(5)).expect_err("a refusal");
        let written = &self.target.snapshot().log[logged..];
        assert!(written.iter().all(|event| event.kv.key == "coffer-sync/registry/restored"), "{error}");
        error.to_string()
    }
}

impl Process {
    pub(super) fn step(&mut self) -> Result<(), Error> {
        match advance(&self.clock, &mut self.run) {
            Poll::Ready(error) => Err(error),
            Poll::Pending => Ok(()),
        }
    }

    fn run_for(&mut self, time: Duration) -> Result<(), Error> {
        let deadline = self.clock.monotonic() + time;
        while self.clock.monotonic() < deadline {
            self.step()?;
        }
        Ok(())
    }

    /// Runs for 20 simulated seconds, which is enough to catch up and to report any problem.
    pub(super) fn settle(&mut self) {
        self.run_for(Duration::from_secs(20)).expect("a running replicator");
    }

    pub(super) fn problem(&self) -> String {
        self.replicator.problem().map(|problem| problem.to_string()).unwrap_or_default()
    }
}
