//! Checks that a cache matches the store: the same keys, last changed at the same revisions.
//!
//! They differ if the store was restored from a backup under a running server, or has lost an event. Upstream
//! compares digests and continues to serve from a cache that differs; here that cache is rebuilt.

use std::time::Duration;

use coffer_types::Status;

use super::{Cache, TOO_LARGE_RETRY_AFTER};
use crate::kv::{KvError, RangeRequest, Revision, catch_panic, key_after};
use crate::registry::error::{from_kv, too_large_resource_version};
use crate::statistics::Consistency;

/// How often each watch cache is compared with the store to detect that they have diverged, as upstream.
pub const CHECK_PERIOD: Duration = Duration::from_secs(5 * 60);

/// The number of keys that one request reads while a watch cache is compared with the store.
const PAGE: i64 = 10_000;

/// The reason that is reported when a watch cache is discarded because it no longer matches the store.
pub(super) const DIFFERS: &str = "it differs from the store, which may have been restored from a backup";

/// Identifies the content of a cache at one moment, so that a later rebuild is not discarded by mistake.
#[derive(Clone, Copy)]
pub(crate) struct Position {
    /// How many times the cache had been filled.
    fill_count: u64,
    pub(crate) revision: Revision,
}

impl Cache {
    pub(crate) fn position(&self) -> Position {
        let state = self.state.read();
        Position { fill_count: state.fill_count, revision: state.revision }
    }

    /// Compares the cache with the store, discards it if they differ, and counts the result.
    pub(crate) async fn check(&self) -> Consistency {
        // The revision of an idle resource may have been compacted, so the cache catches up first. If that
        // fails, the comparison reports the error.
        if self.shared.kv.supports_progress()
            && let Ok(current) = self.shared.round_trips.current().await
        {
            let _ = self.wait_fresh(current).await;
        }

        let position = self.position();
        let result = match self.matches_store().await {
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
        self.objects.counts.consistency_checks[result as usize].add(1);
        result
    }

    /// Waits until every change up to `revision` has been dispatched to the watchers. The error is a 504 if the cache
    /// makes no progress.
    pub(crate) async fn catch_up(&self, revision: Revision) -> Result<(), Status> {
        if self.shared.kv.supports_progress() {
            self.wait_fresh(revision).await?;
        }
        // Without progress reports, an idle cache never reaches the revision. Equal keys prove that it is current.
        let mut reached = self.position().revision;
        while reached < revision && !self.matches_store_at(Some(revision)).await.map_err(from_kv)? {
            self.wait_for(|now| reached < now.revision).await;
            let before = std::mem::replace(&mut reached, self.position().revision);
            if reached == before {
                return Err(too_large_resource_version(revision, reached, TOO_LARGE_RETRY_AFTER));
            }
        }

        // Changes are dispatched just after they are applied.
        let applied = self.position().revision;
        self.wait_for(|dispatched| applied <= dispatched.revision).await;
        let state = self.state.read();
        if state.ready { Ok(()) } else { Err(state.not_ready(self.clock().monotonic())) }
    }

    /// Whether the store has the same keys and revisions as the cache. It reads only keys, a page at a time,
    /// and decrypts nothing.
    pub(super) async fn matches_store(&self) -> Result<bool, KvError> {
        self.matches_store_at(None).await
    }

    /// Compares the cache with the store at `revision`, which defaults to that of the cache.
    async fn matches_store_at(&self, revision: Option<Revision>) -> Result<bool, KvError> {
        let (objects, revision) = {
            let state = self.state.read();
            if !state.ready {
                return Err(KvError::Unavailable("the cache is not filled".to_owned()));
            }
            (state.objects.clone(), revision.unwrap_or(state.revision))
        };

        let root_len = self.objects.keys.root().len();
        let mut request = RangeRequest { revision, keys_only: true, limit: PAGE, ..self.all_keys() };
        let mut cursor = objects.seek(b"");
        loop {
            let page = match catch_panic(self.shared.kv.range(request.clone())).await {
                Err(KvError::FutureRevision) => return Ok(false),
                page => page?,
            };

            let same = page.items.iter().all(|kv| {
                objects.next(&mut cursor).zip(kv.key.get(root_len..)).is_some_and(|(slot, tail)| {
                    slot.compare(tail).is_eq() && slot.revision() == kv.mod_revision
                })
            });
            match page.items.last() {
                Some(last) if same && page.more => request.start = key_after(&last.key),
                _ => return Ok(same && objects.next(&mut cursor).is_none()),
            }
        }
    }

    /// Stops serving the cache and triggers a rebuild, unless it has already been rebuilt since `position`.
    pub(crate) fn discard(&self, position: Position) {
        let mut state = self.state.write();
        if state.fill_count == position.fill_count && state.ready {
            state.ready = false;
            state.unready_since = self.clock().monotonic();
            self.reached.send_modify(|reached| reached.ready = false);
        }
    }

    /// Waits until the cache is no longer ready, which is how the filling task learns of [`Self::discard`].
    pub(super) async fn discarded(&self) {
        // The sender lives as long as the cache.
        let _ = self.reached.subscribe().wait_for(|reached| !reached.ready).await;
    }
}
