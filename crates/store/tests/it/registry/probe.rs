//! A [`Kv`] between the store and the engine: counts reads, holds back watches, fails on demand.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use coffer_store::kv::{
    Kv, KvError, LeaseId, RangeRequest, RangeResponse, Revision, Txn, TxnResponse, WatchMessage,
    WatchRequest, WatchStream,
};
use futures::StreamExt;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

pub(crate) struct Probe {
    inner: Arc<dyn Kv>,
    ranges: Mutex<Vec<RangeRequest>>,
    /// The number of read-only transactions.
    reads: AtomicUsize,
    leases: AtomicUsize,
    held: watch::Sender<bool>,
    /// For each watch, the channel that breaks it. It closes when the watch ends.
    breakers: watch::Sender<Vec<mpsc::UnboundedSender<KvError>>>,
    /// Makes the engine claim that it does not support progress requests.
    pub(crate) no_progress: AtomicBool,
    /// Makes watches drop their events, and deliver only progress reports.
    pub(crate) loses_events: Arc<AtomicBool>,
    /// Makes reads fail.
    pub(crate) unavailable: AtomicBool,
    /// The start key of each progress request.
    progress_asked: Mutex<Vec<Bytes>>,
    /// The number of upcoming reads that panic.
    pub(crate) panics: AtomicUsize,
    /// While this is true, reads wait.
    gate: watch::Sender<bool>,
}

impl Probe {
    pub(crate) fn new(inner: Arc<dyn Kv>) -> Self {
        Self {
            inner,
            ranges: Mutex::default(),
            reads: AtomicUsize::new(0),
            leases: AtomicUsize::new(0),
            held: watch::Sender::new(false),
            breakers: watch::Sender::new(Vec::new()),
            no_progress: AtomicBool::new(false),
            loses_events: Arc::default(),
            unavailable: AtomicBool::new(false),
            progress_asked: Mutex::default(),
            panics: AtomicUsize::new(0),
            gate: watch::Sender::new(false),
        }
    }

    /// The engine itself.
    pub(crate) fn inner(&self) -> &dyn Kv {
        &*self.inner
    }

    /// The reads since the last call.
    pub(crate) fn take_ranges(&self) -> Vec<RangeRequest> {
        std::mem::take(&mut self.ranges.lock())
    }

    /// The round trips of reads since the last call.
    pub(crate) fn take_trips(&self) -> usize {
        self.take_ranges().len() + self.reads.swap(0, Ordering::SeqCst)
    }

    pub(crate) fn leases(&self) -> usize {
        self.leases.load(Ordering::SeqCst)
    }

    /// The start keys of the progress requests since the last call.
    pub(crate) fn take_progress_asked(&self) -> Vec<Bytes> {
        std::mem::take(&mut self.progress_asked.lock())
    }

    /// Holds back or releases the messages of all watches. While they are held, the cache falls behind.
    pub(crate) fn hold_watches(&self, hold: bool) {
        self.held.send_replace(hold);
    }

    /// Waits until a watch is open, breaks all open ones, and waits until they have ended. No break is missed,
    /// and no later change arrives through a broken watch.
    pub(crate) async fn break_watches(&self, error: KvError) {
        let mut breakers = self.breakers.subscribe();
        let open = breakers.wait_for(|all| all.iter().any(|breaker| !breaker.is_closed()));
        let all = open.await.expect("the probe has the sender").to_vec();
        for breaker in all {
            if breaker.send(error.clone()).is_ok() {
                breaker.closed().await;
            }
        }
    }

    async fn admitted(&self) -> Result<(), KvError> {
        let _ = self.gate.subscribe().wait_for(|closed| !closed).await;
        match self.unavailable.load(Ordering::SeqCst) {
            true => Err(KvError::Unavailable("as the test wants it".to_owned())),
            false => Ok(()),
        }
    }

    /// Closes or opens the gate. Reads wait while it is closed.
    pub(crate) fn close_gate(&self, closed: bool) {
        self.gate.send_replace(closed);
    }
}

#[async_trait]
impl Kv for Probe {
    async fn range(&self, request: RangeRequest) -> Result<RangeResponse, KvError> {
        self.ranges.lock().push(request.clone());
        self.admitted().await?;
        let panics = self.panics.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1));
        assert!(panics.is_err(), "as the test wants it");
        self.inner.range(request).await
    }

    async fn txn(&self, txn: Txn) -> Result<TxnResponse, KvError> {
        if txn.changes_nothing() {
            self.reads.fetch_add(1, Ordering::SeqCst);
            self.admitted().await?;
        }
        self.inner.txn(txn).await
    }

    async fn watch(&self, request: WatchRequest) -> Result<WatchStream, KvError> {
        let loses = self.loses_events.clone();
        let start = request.start.clone();
        let inner = self.inner.watch(request).await?;
        // A cache is ready before its watch opens, so a request for progress can come too early. The store repeats
        // it by the clock, which stands still in these tests.
        if self.progress_asked.lock().contains(&start) {
            self.inner.request_progress(&start).await?;
        }
        let inner = inner.filter(move |message| {
            std::future::ready(
                !(matches!(message, Ok(WatchMessage::Events(_))) && loses.load(Ordering::SeqCst)),
            )
        });

        let held = self.held.subscribe();
        let (breaker, broken) = mpsc::unbounded_channel::<KvError>();
        self.breakers.send_modify(|all| all.push(breaker));

        let stream = futures::stream::unfold(Some((inner, held, broken)), |state| async move {
            let (mut inner, mut held, mut broken) = state?;
            tokio::select! {
                biased;
                Some(error) = broken.recv() => Some((Err(error), None)),
                message = async {
                    let message = inner.next().await;
                    // A message that arrives while watches are held is delivered after their release.
                    let _ = held.wait_for(|held| !held).await;
                    message
                } => message.map(|message| (message, Some((inner, held, broken)))),
            }
        });
        Ok(stream.boxed())
    }

    async fn request_progress(&self, start: &Bytes) -> Result<(), KvError> {
        self.progress_asked.lock().push(start.clone());
        self.inner.request_progress(start).await
    }

    async fn lease_grant(&self, ttl: Duration) -> Result<LeaseId, KvError> {
        self.leases.fetch_add(1, Ordering::SeqCst);
        self.inner.lease_grant(ttl).await
    }

    async fn lease_revoke(&self, lease: LeaseId) -> Result<(), KvError> {
        self.inner.lease_revoke(lease).await
    }

    async fn lease_keep_alive(&self, lease: LeaseId) -> Result<Duration, KvError> {
        self.inner.lease_keep_alive(lease).await
    }

    async fn compact(&self, revision: Revision) -> Result<(), KvError> {
        self.inner.compact(revision).await
    }

    async fn size(&self) -> Result<u64, KvError> {
        self.inner.size().await
    }

    fn supports_progress(&self) -> bool {
        !self.no_progress.load(Ordering::SeqCst) && self.inner.supports_progress()
    }
}
