//! Copies the escrows to an etcd key of their own, if a rule such as `*.*` encrypts their Leases.
//!
//! The manager or `coffer up` writes the copy. In a rotation, no key writes before it is in escrow, so even an
//! emergency waits for it.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coffer_runtime::api::{Api, LEASES};
use coffer_store::key::clean_prefix;
use coffer_store::kv::{Compare, Kv, Op, RangeRequest, SharedValue, Txn};
use coffer_types::time::Clock;
use serde_json::{Value as Json, json};

use super::lease::{ESCROW, NodeEscrow};
use super::stored::{leases_copy_key, leases_path};
use crate::error::Error;
use crate::objects::{list, text};

/// Copies the Leases that hold the nodes' escrowed keys to an etcd key that is not encrypted at rest. A backup needs
/// that if the Leases are encrypted with the very keys that they hold. Any number of processes may run a copier.
pub struct Copier {
    api: Api,
    kv: Arc<dyn Kv>,
    prefix: String,
    /// The last failure, which is logged only once.
    failure: Option<Error>,
}

impl Copier {
    /// `kv` is the store of the cluster behind `api`, and `prefix` the start of its keys.
    pub fn new(api: Api, kv: Arc<dyn Kv>, prefix: String) -> Self {
        Self { api, kv, prefix, failure: None }
    }

    /// Calls [`Self::check`] at each interval until the future is dropped.
    pub async fn run(mut self, clock: &dyn Clock, interval: Duration) -> Infallible {
        loop {
            self.check().await;
            clock.sleep(interval).await;
        }
    }

    /// Brings the copy of the nodes' escrowed keys in etcd up to date, and logs a new failure.
    pub async fn check(&mut self) {
        let failure = self.reconcile().await.err();
        if let Some(error) = &failure
            && self.failure != failure
        {
            tracing::warn!("cannot copy the escrow out of its Leases: {error}");
        }
        self.failure = failure;
    }

    /// Whether the last check failed.
    pub fn has_failed(&self) -> bool {
        self.failure.is_some()
    }

    async fn reconcile(&self) -> Result<(), Error> {
        let leases = list(&self.api, &LEASES, ESCROW).await?;
        let escrows: Vec<NodeEscrow> = leases.iter().filter_map(NodeEscrow::of).collect();
        if !escrows.iter().any(|escrow| escrow.record.is_encrypted()) {
            return Ok(());
        }

        let root = clean_prefix(&self.prefix).map_err(Error::rejected)?;
        let key = Bytes::from(leases_copy_key(&root));
        let content = Bytes::from(json!(escrows).to_string());
        let request = RangeRequest { start: key.clone(), ..RangeRequest::default() };
        let stored = self.kv.range(request).await.map_err(Error::rejected)?;
        if stored.items.iter().any(|item| item.value == content) {
            return Ok(());
        }

        // The transaction fails if a Lease has changed since it was listed, so that an older copy never replaces
        // a newer one. It also fails in the etcd of another cluster.
        let unchanged = |lease: &Json| {
            let key = format!("{}{}", leases_path(&root), text(lease, "/metadata/name"));
            Compare::ModRevision(key.into(), text(lease, "/metadata/resourceVersion").parse().unwrap_or(-1))
        };
        let compare = leases.iter().map(unchanged).collect();
        let success = vec![Op::Put { key, value: SharedValue(content), lease: 0 }];
        let response =
            self.kv.txn(Txn { compare, success, failure: Vec::new() }).await.map_err(Error::rejected)?;
        if !response.succeeded {
            return Err(Error::rejected(
                "etcd has other Leases than the API server; if this lasts, check --etcd-servers and --etcd-prefix",
            ));
        }
        Ok(())
    }
}
