//! Whether a cache holds what the store holds: the same keys, last changed at the same revisions.
//!
//! It does not when the store was put back to a backup under a running server, or has lost an event. Upstream
//! compares digests and goes on serving from a cache that differs; here that cache is filled anew.

use std::time::Duration;

use super::Cache;
use crate::kv::{KvError, RangeRequest, Revision, contained, key_after};
use crate::statistics::Consistency;

/// How often each cache is checked, as upstream.
pub const CHECK_PERIOD: Duration = Duration::from_secs(5 * 60);

/// Keys that are read at once.
const PAGE: i64 = 10_000;

/// Why a cache was discarded.
pub(super) const DIFFERS: &str = "it differs from the store, which may have been restored from a backup";

/// How far a cache was.
#[derive(Clone, Copy)]
pub(crate) struct Position {
    /// How often it had been filled.
    filling: u64,
    pub(crate) revision: Revision,
}

impl Cache {
    pub(crate) fn position(&self) -> Position {
        let state = self.state.read();
        Position { filling: state.fillings, revision: state.revision }
    }

    /// Checks a cache that follows the store.
    pub(crate) async fn check(&self) -> Consistency {
        // The revision of a quiet resource may be compacted. Where it cannot be brought on, comparing tells.
        if self.shared.kv.supports_progress()
            && let Ok(current) = self.shared.round_trips.current().await
        {
            let _ = self.wait_fresh(current).await;
        }
        let position = self.position();
        let found = match self.is_as_stored().await {
            Ok(true) => Consistency::Success,
            Ok(false) => {
                self.discard(position);
                Consistency::Failure
            }
            Err(error) => {
                tracing::debug!(resource = self.objects.resource.name, %error, "the watch cache cannot be checked");
                Consistency::Error
            }
        };
        self.objects.counts.consistency_checks[found as usize].add(1);
        found
    }

    /// Reads keys only, a page at a time: nothing is decrypted.
    pub(super) async fn is_as_stored(&self) -> Result<bool, KvError> {
        let (objects, revision) = {
            let state = self.state.read();
            if !state.ready {
                return Err(KvError::Unavailable("the cache is not filled".to_owned()));
            }
            (state.objects.clone(), state.revision)
        };
        let root = self.objects.keys.root().len();
        let mut request = RangeRequest { revision, keys_only: true, limit: PAGE, ..self.everything() };
        let mut cursor = objects.seek(b"");
        loop {
            let page = match contained(self.shared.kv.range(request.clone())).await {
                Err(KvError::FutureRevision) => return Ok(false),
                page => page?,
            };
            let same = page.items.iter().all(|kv| {
                objects.next(&mut cursor).zip(kv.key.get(root..)).is_some_and(|(slot, tail)| {
                    slot.compare(tail).is_eq() && slot.revision() == kv.mod_revision
                })
            });
            match page.items.last() {
                Some(last) if same && page.more => request.start = key_after(&last.key),
                _ => return Ok(same && objects.next(&mut cursor).is_none()),
            }
        }
    }

    /// Nothing more is served of what the cache held at `position`, and it is filled anew unless it has been since.
    pub(crate) fn discard(&self, position: Position) {
        let mut state = self.state.write();
        if state.fillings == position.filling && state.ready {
            state.ready = false;
            state.unready_since = self.clock().monotonic();
            self.reached.send_modify(|reached| reached.ready = false);
        }
    }

    /// Ends when the cache has been discarded.
    pub(super) async fn discarded(&self) {
        // The sender lives as long as the cache.
        let _ = self.reached.subscribe().wait_for(|reached| !reached.ready).await;
    }
}
