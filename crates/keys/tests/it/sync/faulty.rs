//! An embedded store behind an unreliable network.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use coffer_runtime::clock::SystemClock;
use coffer_store::embedded::{Embedded, EmbeddedOptions};
use coffer_store::kv::{self, Kv, KvError, LeaseId, Op, Revision, Txn};
use parking_lot::Mutex;

/// What happens to the next matching request.
pub(super) enum Fault {
    /// A transaction is applied, but its response is lost.
    LostResponse,
    /// A transaction never arrives.
    LostRequest,
    /// This write overtakes a transaction that carries data.
    Overtaken(Op),
    /// A watch is accepted and reports nothing.
    SilentWatch,
}

pub(super) struct Store {
    pub(super) inner: Embedded,
    pub(super) fault: Mutex<Option<Fault>>,
}

impl Store {
    pub(super) async fn new() -> Arc<Self> {
        let inner = Embedded::in_memory(EmbeddedOptions::new(Arc::new(SystemClock::new()))).await;
        Arc::new(Self { inner: inner.expect("a store"), fault: Mutex::default() })
    }
}

#[async_trait]
impl Kv for Store {
    async fn txn(&self, txn: Txn) -> Result<kv::TxnResponse, KvError> {
        let fault = self.fault.lock().take_if(|_| txn.success.len() > 1);
        match fault {
            Some(Fault::LostResponse) => self.inner.txn(txn).await.and(Err(KvError::Timeout)),
            Some(Fault::LostRequest) => Err(KvError::Timeout),
            Some(Fault::Overtaken(op)) => {
                self.write(vec![op]).await;
                self.inner.txn(txn).await
            }
            Some(Fault::SilentWatch) | None => self.inner.txn(txn).await,
        }
    }

    async fn watch(&self, request: kv::WatchRequest) -> Result<kv::WatchStream, KvError> {
        if matches!(self.fault.lock().take(), Some(Fault::SilentWatch)) {
            return Ok(Box::pin(futures::stream::pending()));
        }
        self.inner.watch(request).await
    }

    async fn range(&self, request: kv::RangeRequest) -> Result<kv::RangeResponse, KvError> {
        self.inner.range(request).await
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
        self.inner.size().await
    }

    fn supports_progress(&self) -> bool {
        false
    }
}
