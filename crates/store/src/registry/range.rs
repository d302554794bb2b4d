//! Reads that bypass the watch cache and go to the key-value store.

use std::sync::Arc;

use bytes::Bytes;
use coffer_types::Status;

use super::error::{UnreadableList, continue_expired, from_kv, list_expired, too_large_resource_version};
use super::objects::{Objects, Opened};
use super::{List, Predicate, Stored};
use crate::continue_token::{ContinueToken, LATEST};
use crate::key::{KeyRange, ObjectKey};
use crate::kv::{KeyValue, KvError, RangeRequest, Revision, key_after};
use crate::shared::Shared;
use crate::statistics::{Listed, Operation};

/// The limit on keys in one request to the store, unless the client's own limit is larger.
pub const MAX_PAGE: usize = 10_000;

/// The parameters of a list that is read from the store.
pub(crate) struct RangeList<'a> {
    pub(crate) range: &'a KeyRange,
    /// The first key to read, relative to the start of `range`. It is empty for the first page.
    pub(crate) start: &'a [u8],
    /// The exact revision to read, or 0 for the latest.
    pub(crate) revision: Revision,
    /// When reading the latest revision, the lowest one that is acceptable.
    pub(crate) not_older_than: Revision,
    /// The most objects to return, or 0 for no limit.
    pub(crate) limit: usize,
    /// Whether the request has a `continue` token.
    pub(crate) is_continued: bool,
    pub(crate) predicate: &'a dyn Predicate,
}

/// Reads one key at `revision`, or at the latest one if that is 0. Also returns the store's current revision.
pub(crate) async fn read_key(
    shared: &Shared,
    objects: &Objects,
    key: Bytes,
    revision: Revision,
) -> Result<(Option<KeyValue>, Revision), KvError> {
    let request = RangeRequest { start: key, revision, limit: 1, ..RangeRequest::default() };
    let pending = shared.kv.range(request);
    let response = objects.counts.request(&*shared.clock, Operation::Get, pending).await?;
    Ok((response.items.into_iter().next(), response.revision))
}

/// Reads one object from the store. If `known`, the cache's copy, has the same revision, it is returned without
/// decrypting the value again.
pub(crate) async fn get(
    shared: &Shared,
    objects: &Objects,
    key: &ObjectKey,
    name: &str,
    not_older_than: Revision,
    known: Option<Arc<Stored>>,
) -> Result<Arc<Stored>, Status> {
    let (kv, current) = read_key(shared, objects, key.bytes(), 0).await.map_err(from_kv)?;
    if current < not_older_than {
        return Err(too_large_resource_version(not_older_than, current, 0));
    }

    let kv = kv.ok_or_else(|| objects.resource.not_found(name))?;
    match known {
        Some(known) if known.revision == kv.mod_revision => Ok(known),
        _ => match objects.open(&kv) {
            Ok(Opened { stored, .. }) => Ok(stored),
            Err(error) => Err(error.on_get(&objects.keys.relative(key))),
        },
    }
}

/// Lists a key range from the store, and records the cost of that in the statistics.
pub(crate) async fn list(shared: &Shared, objects: &Objects, request: RangeList<'_>) -> Result<List, Status> {
    let began = shared.clock.monotonic();
    let mut listed = Listed::default();
    let list = read_pages(shared, objects, request, &mut listed).await;
    listed.returned = list.as_ref().map_or(0, |list| list.items.len());
    // A failed list is counted too, because it has cost just as much.
    objects.counts.store_lists.add(listed);
    objects.counts.store_list_seconds.observe_time(shared.clock.monotonic().saturating_sub(began));
    list
}

/// Requests pages from the store until the client's limit is reached or the range ends, and counts them in `listed`.
async fn read_pages(
    shared: &Shared,
    objects: &Objects,
    request: RangeList<'_>,
    listed: &mut Listed,
) -> Result<List, Status> {
    let root = &request.range.start;
    let mut start = Bytes::from([root, request.start].concat());
    let mut revision = request.revision;
    let mut page_size = if request.limit == 0 { MAX_PAGE } else { request.limit };
    let mut items = Vec::new();
    let mut unreadable = UnreadableList::default();
    // If the limit is reached while keys remain, this is the last key that was examined.
    let mut stopped_at: Option<Bytes> = None;
    let is_full = |items: &[Arc<Stored>]| request.limit != 0 && request.limit <= items.len();

    let remaining = 'pages: loop {
        let range = RangeRequest {
            start: start.clone(),
            end: request.range.end.clone(),
            revision,
            limit: i64::try_from(page_size).unwrap_or(i64::MAX),
            ..RangeRequest::default()
        };
        let page = shared.kv.range(range);
        let page = match objects.counts.request(&*shared.clock, Operation::List, page).await {
            Ok(page) => page,
            Err(error) => return Err(list_error(shared, error, &request, revision, &start).await),
        };

        // The first page fixes the revision of all later ones.
        if revision == 0 {
            revision = page.revision;
            if revision < request.not_older_than {
                return Err(too_large_resource_version(request.not_older_than, revision, 0));
            }
        }
        if page.items.is_empty() && page.more {
            return Err(Status::plain(
                "no results were found, but etcd indicated there were more values remaining",
            ));
        }

        // Decrypt the page's objects, and keep those that match.
        listed.fetched += page.items.len();
        // Only a list without selectors reports this number. Such a list reaches its limit on the first page.
        let remaining = page.count - i64::try_from(request.limit).unwrap_or(i64::MAX);
        for kv in &page.items {
            if is_full(&items) {
                stopped_at = Some(start);
                break 'pages remaining;
            }
            // Within a page, `start` tracks the last key that was examined.
            start = kv.key.clone();
            match objects.open(kv) {
                Ok(Opened { stored, .. }) => {
                    listed.evaluated += 1;
                    if request.predicate.is_everything() || request.predicate.matches(&stored) {
                        items.push(stored);
                    }
                }
                Err(error) => {
                    if unreadable.push(String::from_utf8_lossy(&kv.key).into_owned(), error) {
                        break 'pages remaining;
                    }
                }
            }
        }

        // Stop at the end of the range or at the limit, and otherwise continue after the last key.
        if !page.more {
            break remaining;
        }
        if is_full(&items) {
            stopped_at = Some(start);
            break remaining;
        }
        start = key_after(&start);
        // The list needs another page, as when a selector has dropped objects. Larger pages mean fewer requests.
        page_size = page_size.max((page_size * 2).min(MAX_PAGE));
    };

    // Fail if any object was unreadable. A list that stopped at its limit gets a token with which to continue.
    unreadable.finish(&objects.resource)?;
    let mut list = List { items, revision, continue_token: String::new(), remaining: None };
    if let Some(last) = stopped_at {
        list.continue_token = ContinueToken::after(&last[root.len()..], revision)
            .encode()
            .ok_or_else(|| Status::plain("unable to encode next field: the key is not UTF-8"))?;
        list.remaining = request.predicate.is_everything().then_some(remaining);
    }
    Ok(list)
}

/// Converts the store's error for a page that begins at `start`. If the revision of a continued list was compacted, the
/// error has a token that resumes at the latest revision.
async fn list_error(
    shared: &Shared,
    error: KvError,
    request: &RangeList<'_>,
    revision: Revision,
    start: &[u8],
) -> Status {
    match error {
        KvError::Compacted(_) if request.is_continued => {
            let rest = start[request.range.start.len()..].to_vec();
            continue_expired(ContinueToken { revision: LATEST, start: rest }.encode())
        }
        error => revision_error(shared, error, revision).await,
    }
}

/// Converts the store's error for a read at `revision` to the API's error.
pub(crate) async fn revision_error(shared: &Shared, error: KvError, revision: Revision) -> Status {
    match error {
        KvError::Compacted(_) => list_expired(),
        KvError::FutureRevision => {
            let current = shared.round_trips.current().await.unwrap_or(0);
            too_large_resource_version(revision, current, 0)
        }
        error => from_kv(error),
    }
}
