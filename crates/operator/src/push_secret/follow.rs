//! Tracks which PushSecrets have a source Secret that has changed since their last push.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use coffer_model::eso::push_secret::SecretSource;
use coffer_runtime::api::ObjectKey;
use parking_lot::Mutex;

use crate::push_record::object::PushSecret;

/// The least time from one push to the next that its source causes. It bounds the calls for a busy source, and
/// for a PushSecret that leads back to its own source.
const MIN_INTERVAL: Duration = Duration::from_secs(10);

/// The state of the sources of each PushSecret, which only this process knows.
#[derive(Default)]
pub(super) struct SourceChanges(Mutex<HashMap<ObjectKey, Sources>>);

#[derive(Default)]
struct Sources {
    /// What a label selector matched at the last push. The cache of Secrets has no labels.
    names: Option<BTreeSet<String>>,
    /// Whether a change is waiting to be pushed.
    changed: bool,
    /// The monotonic time before which no change is pushed.
    earliest: Duration,
    /// Whether no other Secret has changed since the last search for Secrets that newly match the label selector.
    searched: bool,
    /// The monotonic time before which there is no further search for Secrets that newly match the label selector.
    next_search: Duration,
}

impl SourceChanges {
    /// Notes a change of the Secret `name` in the namespace of `object`, and returns whether to queue `object`.
    pub(super) fn notice(&self, object: &PushSecret, name: &str, now: Duration) -> bool {
        let source = object.spec.as_ref().ok().and_then(|spec| spec.selector.secret.as_ref());
        let Some(SecretSource { name: named, .. }) = source else { return false };
        if object.interval.is_zero() && !object.has_failed()
            || named.as_ref().is_some_and(|named| named.0 != name)
        {
            return false;
        }

        let mut all = self.0.lock();
        let known = all.entry(object.meta.key()).or_default();
        if named.is_none() && known.names.as_ref().is_some_and(|names| !names.contains(name)) {
            // It may be a new match, which the reconcile finds out.
            return std::mem::take(&mut known.searched) && !known.changed;
        }
        // An earlier change has queued it already, and a failing push must not be repeated at each change.
        !std::mem::replace(&mut known.changed, true) || known.earliest <= now
    }

    /// The time until a changed source may be pushed, or `None` if no change is waiting.
    pub(super) fn wait(&self, key: &ObjectKey, now: Duration) -> Option<Duration> {
        self.0.lock().get(key).filter(|known| known.changed).map(|known| known.earliest.saturating_sub(now))
    }

    /// Whether this process has begun a push. Before that, it may have missed a change.
    pub(super) fn has_pushed(&self, key: &ObjectKey) -> bool {
        self.0.lock().get(key).is_some_and(|known| !known.earliest.is_zero())
    }

    /// Notes that a push begins, and returns whether a change was waiting for it.
    pub(super) fn begin(&self, key: &ObjectKey, now: Duration) -> bool {
        let mut all = self.0.lock();
        let known = all.entry(key.clone()).or_default();
        known.names = None;
        known.earliest = now + MIN_INTERVAL;
        known.searched = true;
        std::mem::take(&mut known.changed)
    }

    /// Notes the `names` of the source Secrets that a push has read.
    pub(super) fn read(&self, key: &ObjectKey, names: BTreeSet<String>) {
        self.0.lock().entry(key.clone()).or_default().names = Some(names);
    }

    /// The time until the next search for Secrets that newly match the selector, or `None` if none is needed. A
    /// result of zero marks the search as begun.
    pub(super) fn search(&self, key: &ObjectKey, now: Duration) -> Option<Duration> {
        let mut all = self.0.lock();
        let known = all.entry(key.clone()).or_default();
        let wait = (!known.searched && !known.changed).then(|| known.next_search.saturating_sub(now))?;
        if wait.is_zero() {
            known.searched = true;
            known.next_search = now + MIN_INTERVAL;
        }
        Some(wait)
    }

    /// The Secrets that the last push of this process read.
    pub(super) fn names(&self, key: &ObjectKey) -> Option<BTreeSet<String>> {
        self.0.lock().get(key)?.names.clone()
    }

    /// Notes that a change is waiting, so that a later reconcile pushes even if the interval is not over.
    pub(super) fn mark_changed(&self, key: &ObjectKey) {
        self.0.lock().entry(key.clone()).or_default().changed = true;
    }

    pub(super) fn forget(&self, key: &ObjectKey) {
        self.0.lock().remove(key);
    }
}
