//! The task that fills a cache: it lists all objects, and then watches for changes.
//!
//! A broken watch is resumed where it ended. The objects are listed again only if the store has compacted the
//! missed changes, or no longer matches the cache.
//!
//! Only in those two cases do the cache's own watches end. kube-apiserver rebuilds its cache and ends all watches
//! whenever its watch on the store fails.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{OptionFuture, join};
use futures::{FutureExt as _, StreamExt as _};

use super::consistency::DIFFERS;
use super::snapshot::Slot;
use super::{Cache, IncomingChange};
use crate::kv::{
    KeyValue, KvError, KvEvent, RangeRequest, RangeResponse, Revision, WatchMessage, WatchRequest, key_after,
};
use crate::registry::objects::Objects;
use crate::statistics::Operation;

/// The number of objects in the first page of the list that fills a watch cache.
pub const FIRST_PAGE: i64 = 100;
/// The maximum number of objects in a page of the list that fills a watch cache. It is upstream's fixed page size.
pub const PAGE: i64 = 10_000;
/// The target size in bytes of each page after the first, in the list that fills a watch cache. A cache of small
/// objects thus fills in few round trips, and one of large objects does not hold thousands of them in memory twice.
pub const PAGE_BYTES: usize = 2 * 1024 * 1024;
/// The maximum factor by which the page size grows from one request to the next while a watch cache is filled.
const GROWTH: i64 = 4;
/// How long the task that fills a watch cache waits before it retries a failed list or watch.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The number of objects that are decrypted before the task that fills a watch cache yields to others.
const YIELD_EVERY: usize = 256;

/// Keeps the cache filled until it is closed.
pub(super) async fn run(cache: Arc<Cache>) {
    let stop = cache.stop.clone();
    let filling = async {
        // A panic in the engine or a codec must not leave a cache that appears ready but is never updated.
        while AssertUnwindSafe(fill_until_stopped(&cache)).catch_unwind().await.is_err() {
            tracing::error!(resource = cache.objects.resource.name, "filling the watch cache has panicked");
            cache.record_failure("filling it has panicked".to_owned());
            cache.clock().sleep(RETRY_DELAY).await;
        }
    };

    tokio::select! {
        () = filling => {}
        () = stop.cancelled() => {}
    }
    cache.set_unready("apiserver cacher is stopped".to_owned());
}

async fn fill_until_stopped(cache: &Cache) {
    loop {
        let began = cache.clock().monotonic();
        match list(cache).await {
            Ok((slots, revision)) => {
                cache.refill(slots, revision, cache.clock().monotonic().saturating_sub(began));
                let error = tokio::select! {
                    error = watch_and_resume(cache, revision) => error,
                    () = cache.discarded() => KvError::Other(DIFFERS.to_owned()),
                };
                // Closing a cache also makes it unready, which is no reason to rebuild it.
                if cache.stop.is_cancelled() {
                    return;
                }
                tracing::warn!(resource = cache.objects.resource.name, %error, "rebuilding the watch cache");
                cache.record_failure(error.to_string());
            }
            Err(error) => {
                tracing::warn!(resource = cache.objects.resource.name, %error, "the watch cache cannot be filled");
                cache.record_failure(error.to_string());
                cache.clock().sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// Lists all objects at one revision, sorted by key.
async fn list(cache: &Cache) -> Result<(Vec<Slot>, Revision), KvError> {
    let mut request = RangeRequest { limit: FIRST_PAGE, ..cache.all_keys() };
    let mut slots = Vec::new();
    let mut page = fetch_page(cache, &request).await?;
    request.revision = page.revision;

    loop {
        // The next page is fetched while this one is decrypted.
        let next = match page.items.last() {
            Some(last) if page.more => {
                request.start = key_after(&last.key);
                request.limit = next_limit(request.limit, &page.items);
                Some(fetch_page(cache, &request))
            }
            _ => None,
        };
        let (next, ()) = join(OptionFuture::from(next), decrypt_page(cache, &page.items, &mut slots)).await;
        match next {
            Some(next) => page = next?,
            None => return Ok((slots, request.revision)),
        }
    }
}

async fn fetch_page(cache: &Cache, request: &RangeRequest) -> Result<RangeResponse, KvError> {
    let page = cache.shared.kv.range(request.clone());
    cache.objects.counts.request(cache.clock(), Operation::List, page).await
}

async fn decrypt_page(cache: &Cache, page: &[KeyValue], slots: &mut Vec<Slot>) {
    for kv in page {
        slots.push(match cache.objects.open_or_keep(kv) {
            Ok(stored) => Slot::Good(stored),
            Err(unreadable) => Slot::Corrupt(unreadable),
        });
        if slots.len().is_multiple_of(YIELD_EVERY) {
            tokio::task::yield_now().await;
        }
    }
}

/// Applies the changes after `revision`, resuming broken watches, until the cache must be rebuilt. Returns
/// the reason.
async fn watch_and_resume(cache: &Cache, mut revision: Revision) -> KvError {
    let mut error = watch_once(cache, &mut revision).await;
    while !matches!(error, KvError::Compacted(_) | KvError::FutureRevision) {
        // The cache stays readable meanwhile, at the revision that it has reached.
        tracing::debug!(resource = cache.objects.resource.name, %error, "resuming the watch of the store");
        cache.clock().sleep(RETRY_DELAY).await;
        // A store that was restored from a backup accepts a watch from a revision that it has not reached,
        // and then sends nothing. Comparing the keys detects that.
        error = match cache.matches_store().await {
            Ok(true) => watch_once(cache, &mut revision).await,
            Ok(false) => return KvError::Other(DIFFERS.to_owned()),
            Err(error) => error,
        };
    }
    error
}

/// Applies the events of one watch and advances `revision`. Returns the error that ended the watch.
async fn watch_once(cache: &Cache, revision: &mut Revision) -> KvError {
    let RangeRequest { start, end, .. } = cache.all_keys();
    let request = WatchRequest {
        start,
        end,
        from: *revision + 1,
        // The cache already holds the previous values.
        previous: false,
        progress: true,
    };
    let mut stream = match cache.shared.kv.watch(request).await {
        Ok(stream) => stream,
        Err(error) => return error,
    };

    while let Some(message) = stream.next().await {
        match message {
            Ok(WatchMessage::Created(_)) => {}
            Ok(WatchMessage::Events(events)) => {
                let incoming: Vec<_> =
                    events.iter().filter_map(|event| decrypt_event(&cache.objects, event)).collect();
                if let Some(last) = incoming.last() {
                    *revision = (*revision).max(last.revision);
                }
                cache.apply(incoming);
            }
            Ok(WatchMessage::Progress(reached)) => {
                *revision = (*revision).max(reached);
                cache.progress(reached);
            }
            Err(error) => return error,
        }
    }
    KvError::Unavailable("the watch has ended".to_owned())
}

fn decrypt_event(objects: &Objects, event: &KvEvent) -> Option<IncomingChange> {
    let tail: Box<[u8]> = event.kv.key.strip_prefix(objects.keys.root().as_bytes())?.into();
    let slot = (!event.deleted).then(|| match objects.open_or_keep(&event.kv) {
        Ok(stored) => Slot::Good(stored),
        Err(unreadable) => Slot::Corrupt(unreadable),
    });
    Some(IncomingChange { tail, revision: event.kv.mod_revision, slot })
}

/// Returns the limit for the next page, from the average size of the objects in `page`. The limit grows
/// slowly, because later objects may be larger.
fn next_limit(limit: i64, page: &[KeyValue]) -> i64 {
    let bytes: usize = page.iter().map(|kv| kv.key.len() + kv.value.len()).sum();
    let average = bytes.div_ceil(page.len().max(1)).max(1);
    i64::try_from(PAGE_BYTES / average).unwrap_or(PAGE).clamp(1, PAGE.min(limit.saturating_mul(GROWTH)))
}
