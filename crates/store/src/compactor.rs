//! Compacts the store's history, with the protocol by which all API servers on one etcd take turns.
//!
//! The servers share the key [`COMPACT_KEY`], whose version counts the rounds. A server that finds the
//! version as it left it may compact to the revision of its previous round. Any other only learns how far the
//! store has been compacted. A revision that was current at a round thus stays readable for at least one
//! interval.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coffer_types::time::Clock;
use tokio_util::sync::CancellationToken;

use crate::kv::{
    Compare, Kv, KvError, Op, OpResponse, RangeRequest, Revision, SharedValue, Txn, catch_panic,
};

/// The etcd key through which API servers agree on which of them compacts. `--etcd-prefix` does not apply to it.
pub const COMPACT_KEY: &[u8] = b"compact_rev_key";
/// The default of `--etcd-compaction-interval`.
pub const DEFAULT_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// The task that periodically discards the store's old revisions, taking turns with the other API servers.
pub struct Compactor {
    kv: Arc<dyn Kv>,
    clock: Arc<dyn Clock>,
    interval: Duration,
    /// Called with the revision that this server or another has compacted to.
    compacted: Box<dyn Fn(Revision) + Send + Sync>,
    round: Round,
}

/// What a server has learned in one attempt to compact, and needs for the next.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Round {
    /// The version of [`COMPACT_KEY`] after the last attempt. If it has changed since, another server has taken a turn.
    version: i64,
    /// The store's revision at the last attempt, to which the next one compacts. It is 0 before the first.
    revision: Revision,
}

impl Compactor {
    /// Creates a compactor, which calls `compacted` with each compacted revision. An `interval` of zero
    /// disables it.
    pub fn new(
        kv: Arc<dyn Kv>,
        clock: Arc<dyn Clock>,
        interval: Duration,
        compacted: Box<dyn Fn(Revision) + Send + Sync>,
    ) -> Self {
        Self { kv, clock, interval, compacted, round: Round::default() }
    }

    /// Tries to compact the store at each interval until `stop` is cancelled.
    pub async fn run(mut self, stop: CancellationToken) {
        if self.interval.is_zero() {
            return;
        }

        loop {
            tokio::select! {
                () = self.clock.sleep(self.interval) => {}
                () = stop.cancelled() => return,
            }
            if let Err(error) = catch_panic(self.round()).await {
                tracing::warn!(%error, "compaction failed and will be retried at the next interval");
            }
        }
    }

    /// Compacts the store to the revision that it had at the previous call, unless another API server has taken a turn
    /// since. The servers claim their turns by writing [`COMPACT_KEY`].
    pub async fn round(&mut self) -> Result<(), KvError> {
        let Round { version, revision } = self.round;
        let key = Bytes::from_static(COMPACT_KEY);

        // Claim the turn if the key's version is still the one that this server last saw, and otherwise read the key.
        let claim_round = Txn {
            compare: vec![Compare::Version(key.clone(), version)],
            success: vec![Op::Put {
                key: key.clone(),
                value: SharedValue(Bytes::from(revision.to_string())),
                lease: 0,
            }],
            failure: vec![Op::Range(RangeRequest { start: key, limit: 1, ..RangeRequest::default() })],
        };
        let response = self.kv.txn(claim_round).await?;

        // This server has the turn. The callback `compacted` announces the revision to which the store was compacted.
        if response.succeeded {
            self.round = Round { version: version + 1, revision: response.revision };
            // The first round only records the store's revision.
            if revision != 0 {
                match self.kv.compact(revision).await {
                    // A defragmentation may have compacted further.
                    Ok(()) | Err(KvError::Compacted(_)) => (self.compacted)(revision),
                    Err(error) => return Err(error),
                }
            }
            return Ok(());
        }

        // Another server has taken a turn. The key holds the revision that it compacted to.
        let theirs = match response.responses.into_iter().next() {
            Some(OpResponse::Range(range)) => range.items.into_iter().next(),
            _ => None,
        };
        self.round =
            Round { version: theirs.as_ref().map_or(0, |kv| kv.version), revision: response.revision };

        let compacted = theirs.and_then(|kv| std::str::from_utf8(&kv.value).ok()?.parse().ok());
        if let Some(compacted @ 1..) = compacted {
            (self.compacted)(compacted);
        }
        Ok(())
    }
}
