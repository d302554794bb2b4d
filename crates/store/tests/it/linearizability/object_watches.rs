//! Watches on the cache that run alongside the clients of [`super::objects`], and are checked against their
//! history.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coffer_sim::SeededRandom;
use coffer_sim::history::{Call, WatchRecord, linearize};
use coffer_store::cache::BOOKMARK_BEFORE_END;
use coffer_store::kv::{KeyValue, KvEvent, Revision, WatchMessage, WatchRequest};
use coffer_store::registry::{EventType, Registry, WatchOptions};
use futures::StreamExt;

use super::objects::{NAMESPACE, key, value};
use crate::registry::world::{World, list, watch};

/// The name of the object that is written last.
pub(super) const LAST: &str = "last";

/// The events of one watch, until it was dropped or failed.
pub(super) struct Part {
    from: Revision,
    /// The revision of each event, with its key and its value unless deleted. A bookmark has neither.
    events: Vec<(Revision, Option<Change>)>,
}

type Change = (Bytes, Option<Bytes>);

/// Watches as an informer does, until it has seen [`LAST`]. It resumes from its last revision, and lists
/// again if that is too old.
pub(super) async fn follow(world: Arc<World>, mut from: Revision, random: SeededRandom) -> Vec<Part> {
    let mut parts = Vec::new();
    let mut done = false;
    while !done {
        // With this timeout, the final bookmark falls among the watch's events.
        let timeout = Some(BOOKMARK_BEFORE_END + Duration::from_millis(1 + random.below(30)));
        let options = WatchOptions { bookmarks: true, timeout, ..watch(NAMESPACE, Some(from)) };
        let stream = world.store.watch(options).await;
        let stream = stream.unwrap_or_else(|error| futures::stream::iter([Err(error)]).boxed());
        let mut stream = stream.take(1 + random.below(40) as usize);

        let mut part = Part { from, events: Vec::new() };
        while !done && let Some(event) = stream.next().await {
            match event {
                Ok(event) => {
                    let stays = event.event_type != EventType::Deleted;
                    let object = event.object.as_ref();
                    from = event.revision;
                    done = object.is_some_and(|stored| &*stored.name == LAST);
                    part.events.push((from, object.map(|one| (key(&one.name), stays.then(|| value(one))))));
                }
                Err(error) if error.code == 410 => {
                    if let Ok(found) = world.store.list(list(NAMESPACE)).await {
                        from = found.revision;
                        done = found.items.iter().any(|stored| &*stored.name == LAST);
                    }
                }
                Err(error) => assert!(500 <= error.code || error.code == 429, "{error}"),
            }
        }
        parts.push(part);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    parts
}

/// Converts the observed events to a record that helps `linearize` decide which unacknowledged writes took
/// effect.
fn sightings(parts: &[Part]) -> WatchRecord {
    let events = parts.iter().flat_map(|part| part.events.clone()).filter_map(|(mod_revision, change)| {
        let (key, value) = change?;
        let deleted = value.is_none();
        let value = value.unwrap_or_default();
        let kv = KeyValue { key, value, mod_revision, create_revision: 0, version: 0, lease: 0 };
        Some(KvEvent { kv, previous: None, deleted })
    });
    let messages = vec![(0, WatchMessage::Events(events.collect()))];
    WatchRecord { request: WatchRequest::default(), messages, until: None }
}

/// Checks the watches against the history. Every revision is a change to a watched object, so each event must
/// have the next revision, and no bookmark may be ahead of the events.
#[expect(clippy::print_stdout, reason = "long runs are quoted by this line")]
pub(super) fn check(what: &str, start: Revision, calls: &[Call], parts: &[Part]) {
    let log = linearize(start, calls, &[sightings(parts)])
        .unwrap_or_else(|violation| panic!("{what}: {violation}"));

    for part in parts {
        let mut last = part.from;
        for (revision, change) in &part.events {
            last += Revision::from(change.is_some());
            assert_eq!(*revision, last, "{what}: a gap, a duplicate or an untrue bookmark");
            let Some((key, value)) = change else { continue };
            let happened = &log.at(last).expect("it has happened").events[0];
            let written = (!happened.deleted).then_some(&happened.kv.value);
            assert_eq!((key, value.as_ref()), (&happened.kv.key, written), "{what}: at {last}");
        }
    }

    let events: usize = parts.iter().map(|part| part.events.len()).sum();
    assert!(log.changes.len() / 4 < events, "{what}: only {events} events");
    let bookmarks = parts.iter().flat_map(|part| &part.events).filter(|(_, change)| change.is_none()).count();
    assert!(0 < bookmarks, "{what}: no bookmark");
    println!(
        "linearizability: {what}: {events} events, {bookmarks} of them bookmarks, in {} watches of the cache: kept",
        parts.len()
    );
}
