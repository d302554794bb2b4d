//! The audit of a running store, at one revision.

use bytes::Bytes;
use coffer_store::kv::{Kv, KvError, Revision, WatchMessage, WatchRequest};
use futures::StreamExt as _;

use super::misplaced::Suspects;
use super::report::{Report, Tally};
use super::verdict::Auditor;
use crate::pages::Pages;

/// Reads and judges every copy below the prefix, in each of the stores. All pages are of the revision of the first one, as
/// long as the store remembers it: it is not asked to hold anything for longer. What is left to read
/// when it has forgotten is read as it is then, so that an audit may take as long as it needs; the
/// report tells that revision of the first store. `progress` learns how many of how many copies have been read, at
/// every answer of the store.
///
/// # Errors
/// When the store does not answer.
pub async fn audit(
    stores: &[&dyn Kv],
    auditor: &Auditor,
    progress: &mut (dyn FnMut(u64, u64) + Send),
) -> Result<Report, KvError> {
    let (mut tally, mut suspects) = (Tally::default(), Suspects::default());
    let (mut done, mut revision, mut history) = (0, None, true);
    for &kv in stores {
        let mut pages = Pages::new(auditor.root(), false);
        while let Some((items, left)) = pages.next(kv).await? {
            for item in &items {
                let key = &*String::from_utf8_lossy(&item.key);
                let judged = auditor.describe(key, &item.value);
                let verdict = auditor.judge(&judged, key, &item.value);
                suspects.note(&judged, &verdict, key, &item.value);
                let group = tally.group(&judged);
                tally.live(group, key, judged.name, item.value.len(), verdict);
            }
            done += items.len() as u64;
            progress(done, done + left);
        }
        revision.get_or_insert(pages.revision);
        // Who may read the prefix alone is not shown the history.
        history &= old_revisions(kv, pages.revision, auditor, &mut tally, &mut || progress(done, done))
            .await
            .is_ok();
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
    Ok(tally.finish(revision.unwrap_or(0), auditor.opens(), history))
}

/// The revision of an empty store: no change has it.
const EMPTY: Revision = 1;

/// Counts what was replaced or deleted between the last compaction and `until`: the store still holds it.
///
/// A watch tells each change with the value before it. It is of all keys, because then there is a change at
/// every revision, and so at `until`.
async fn old_revisions(
    kv: &dyn Kv,
    until: Revision,
    auditor: &Auditor,
    tally: &mut Tally,
    goes_on: &mut (dyn FnMut() + Send),
) -> Result<(), KvError> {
    let mut seen = EMPTY;
    while seen < until {
        let all = Bytes::from_static(&[0]);
        let request =
            WatchRequest { start: all.clone(), end: all, from: seen + 1, previous: true, progress: true };
        let mut messages = match kv.watch(request).await {
            Ok(messages) => messages,
            Err(error) => futures::stream::iter([Err(error)]).boxed(),
        };
        while seen < until {
            match messages.next().await.ok_or(KvError::Timeout)? {
                Ok(WatchMessage::Created(_)) => {}
                Ok(WatchMessage::Progress(revision)) => seen = seen.max(revision),
                Ok(WatchMessage::Events(events)) => {
                    seen = events.last().map_or(seen, |event| event.kv.mod_revision);
                    let events = events.iter().filter(|event| event.kv.mod_revision <= until);
                    for old in events.filter_map(|event| event.previous.as_ref()) {
                        if old.key.starts_with(auditor.root().as_bytes()) {
                            let group = tally
                                .group(&auditor.describe(&String::from_utf8_lossy(&old.key), &old.value));
                            tally.old(group);
                        }
                    }
                    goes_on();
                }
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
