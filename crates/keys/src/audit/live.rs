//! The audit of a running store, at one revision.

use bytes::Bytes;
use coffer_store::embedded::Embedded;
use coffer_store::kv::{Kv, KvError, Revision, WatchMessage, WatchRequest};
use futures::StreamExt as _;

use super::free_pages::Search;
use super::misplaced::Suspects;
use super::report::{Engine, FreePages, Report, Tally};
use super::verdict::Auditor;
use crate::pages::Pages;

/// Reads and classifies every value below the prefix, in each of the stores.
///
/// A store is read at the revision of its first page. If it compacts that revision meanwhile, the rest is read at a
/// newer one, so an audit may take as long as it needs. The report has the last such revision of the first store.
///
/// The file of an embedded store is then searched for former plaintext, which blocks the thread. etcd gives no access
/// to its free pages, so the report has only their size.
///
/// `progress` is called after every response, with the number of values that were read and their expected total.
///
/// # Errors
/// A request to a store failed.
pub async fn audit(
    stores: &[&dyn Kv],
    auditor: &Auditor,
    progress: &mut (dyn FnMut(u64, u64) + Send),
) -> Result<Report, KvError> {
    // `tally` has the report's totals. `suspects` are undecryptable values that may have been moved from another etcd
    // key: some providers bind a value to the key under which it was written.
    let mut tally = Tally::default();
    let mut suspects = Suspects::default();
    let mut done = 0;
    let mut revision = None;
    let mut has_history = true;
    for &kv in stores {
        let mut pages = Pages::new(auditor.root(), false);
        while let Some((items, left)) = pages.next(kv).await? {
            for item in &items {
                let key = &*String::from_utf8_lossy(&item.key);
                let info = auditor.describe(key, &item.value);
                let verdict = auditor.classify(&info, key, &item.value);
                // Count the value in the report's row for its resource, provider and key, and keep it if it is a
                // suspect.
                suspects.note(&info, &verdict, key, &item.value);
                let group = tally.group(&info);
                tally.count_live(group, key, info.name, item.value.len(), verdict);
            }
            done += items.len() as u64;
            progress(done, done + left);
        }
        revision.get_or_insert(pages.revision);

        // Count the replaced and deleted values that the store still has. That needs a watch of all keys, which a user
        // who may read only the prefix cannot open. The audit then omits the history.
        has_history &=
            count_old_revisions(kv, pages.revision, auditor, &mut tally, &mut || progress(done, done))
                .await
                .is_ok();

        // A second pass over the keys finds the one under which each suspect decrypts.
        if !suspects.is_empty() {
            let mut pages = Pages::new(auditor.root(), true);
            while let Some((items, _)) = pages.next(kv).await? {
                for item in &items {
                    suspects.try_key(auditor, &String::from_utf8_lossy(&item.key), &mut tally);
                }
                progress(done, done);
            }
        }
    }
    let report = tally.finish(revision.unwrap_or(0), auditor.has_keys(), has_history);

    if let [only] = stores
        && let Some(store) = only.embedded()
    {
        let search = search_file(store, auditor, &mut || progress(done, done)).await?;
        return Ok(report.with_free_pages(Engine::Embedded, FreePages::Read(search)));
    }
    let sizes = futures::future::join_all(stores.iter().map(|kv| kv.free_bytes())).await;
    Ok(report.with_free_pages(Engine::Etcd, FreePages::Unread(sizes.into_iter().sum())))
}

/// Searches the whole file of an embedded store. `heartbeat` is called after each read.
async fn search_file<'a>(
    store: &Embedded,
    auditor: &'a Auditor,
    heartbeat: &mut (dyn FnMut() + Send),
) -> Result<Box<Search<'a>>, KvError> {
    let mut search = Box::new(Search::new(auditor));
    let read = store.file_content(&mut |bytes| {
        search.read(bytes);
        heartbeat();
    });
    read.map_err(|error| KvError::Other(format!("cannot read the data file: {error}")))?;
    if store.has_freed_plaintext().await? {
        search.add_secret();
    }
    Ok(search)
}

/// The revision of an empty store: no change has it.
const EMPTY: Revision = 1;

/// Counts the values that were replaced or deleted between the last compaction and `until`. The store still has them.
///
/// A watch reports each change with the previous value. It covers all keys, so that there is an event at every
/// revision, including `until`. `heartbeat` is called after each batch of events.
async fn count_old_revisions(
    kv: &dyn Kv,
    until: Revision,
    auditor: &Auditor,
    tally: &mut Tally,
    heartbeat: &mut (dyn FnMut() + Send),
) -> Result<(), KvError> {
    // `seen` is the last revision that has been counted. The watch starts at the beginning of the history.
    let mut seen = EMPTY;
    while seen < until {
        let all = Bytes::from_static(&[0]);
        let request =
            WatchRequest { start: all.clone(), end: all, from: seen + 1, previous: true, progress: true };
        let mut messages = match kv.watch(request).await {
            Ok(messages) => messages,
            Err(error) => futures::stream::iter([Err(error)]).boxed(),
        };

        // Count each event's previous value, if it is below the audited prefix, in its row (`group`) of the report.
        while seen < until {
            match messages.next().await.ok_or(KvError::Timeout)? {
                Ok(WatchMessage::Created(_)) => {}
                Ok(WatchMessage::Progress(revision)) => seen = seen.max(revision),
                Ok(WatchMessage::Events(events)) => {
                    seen = events.last().map_or(seen, |event| event.kv.mod_revision);
                    let events = events.iter().filter(|event| event.kv.mod_revision <= until);
                    for old in events.filter_map(|event| event.previous.as_ref()) {
                        if old.key.starts_with(auditor.root().as_bytes()) {
                            let key = String::from_utf8_lossy(&old.key);
                            let info = auditor.describe(&key, &old.value);
                            let group = tally.group(&info);
                            tally.count_old(group, auditor.is_exposed(&info));
                        }
                    }
                    heartbeat();
                }
                // That part of the history is gone, so a new watch starts after it.
                Err(KvError::Compacted(compacted)) if seen < compacted => {
                    seen = compacted;
                    break;
                }
                Err(error) => return Err(error),
            }
        }
    }
    Ok(())
}
