//! A store for tests, whose reads block until the test releases them.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use coffer_store::kv::{
    KeyValue, Kv, KvError, LeaseId, RangeRequest, RangeResponse, Revision, Txn, TxnResponse, WatchRequest,
    WatchStream,
};
use tokio::sync::Semaphore;

/// Returns one Secret per range request, and only when the test has added a permit for it.
pub(crate) struct SlowStore {
    pages: usize,
    /// One permit for each further page that the store may return.
    pub(crate) permits: Semaphore,
    /// The number of pages that the store has returned.
    pub(crate) served: AtomicUsize,
}

impl SlowStore {
    /// Creates a store of `pages` pages, without any permit.
    pub(crate) fn new(pages: usize) -> Self {
        Self { pages, permits: Semaphore::new(0), served: AtomicUsize::new(0) }
    }
}

#[async_trait]
impl Kv for SlowStore {
    async fn range(&self, _: RangeRequest) -> Result<RangeResponse, KvError> {
        self.permits.acquire().await.expect("open").forget();
        let page = self.served.fetch_add(1, Ordering::SeqCst);
        let left = self.pages - page - 1;
        let secret = KeyValue {
            key: Bytes::from(format!("/registry/secrets/ns/s{page}")),
            value: Bytes::from_static(b"k8s:enc:aesgcm:v1:gone:x"),
            create_revision: 7,
            mod_revision: 7,
            version: 1,
            lease: 0,
        };
        Ok(RangeResponse {
            items: vec![secret],
            more: 0 < left,
            count: i64::try_from(left + 1).expect("few"),
            revision: 7,
        })
    }

    async fn txn(&self, _: Txn) -> Result<TxnResponse, KvError> {
        unreachable!("it is only read")
    }

    async fn watch(&self, _: WatchRequest) -> Result<WatchStream, KvError> {
        Err(KvError::Other("it has no history".to_owned()))
    }

    async fn request_progress(&self, _: &Bytes) -> Result<(), KvError> {
        unreachable!("it is only read")
    }

    async fn lease_grant(&self, _: Duration) -> Result<LeaseId, KvError> {
        unreachable!("it is only read")
    }

    async fn lease_revoke(&self, _: LeaseId) -> Result<(), KvError> {
        unreachable!("it is only read")
    }

    async fn lease_keep_alive(&self, _: LeaseId) -> Result<Duration, KvError> {
        unreachable!("it is only read")
    }

    async fn compact(&self, _: Revision) -> Result<(), KvError> {
        unreachable!("it is only read")
    }

    async fn size(&self) -> Result<u64, KvError> {
        unreachable!("it is only read")
    }

    fn supports_progress(&self) -> bool {
        true
    }
}
