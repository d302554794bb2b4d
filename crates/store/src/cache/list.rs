//! Serves lists from the cache, at its current revision or at an earlier one that its history covers.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::ops::ControlFlow;
use std::sync::Arc;

use coffer_types::Status;

use super::Cache;
use super::snapshot::{Slot, Snapshot};
use crate::kv::Revision;
use crate::registry::error::UnreadableList;
use crate::registry::{Predicate, Stored};
use crate::statistics::Listed;

/// The cached objects as they were at one revision.
pub(crate) struct View {
    objects: Snapshot,
    /// The earlier state of each object that has changed since `revision`, or `None` if it did not exist
    /// then.
    before: BTreeMap<Box<[u8]>, Option<Slot>>,
    pub(crate) revision: Revision,
}

/// The key range, limit and selectors that choose the objects of one list page from a [`View`] of the cache.
pub(crate) struct Part<'a> {
    /// The prefix of the listed `<namespace>/<name>` keys: empty for all objects, or `<namespace>/`.
    pub(crate) prefix: &'a [u8],
    /// The key, as `<namespace>/<name>` or `<name>`, at which the page starts. It must not sort before `prefix`.
    pub(crate) start: &'a [u8],
    /// The maximum number of objects, or 0 for no limit.
    pub(crate) limit: usize,
    pub(crate) predicate: &'a dyn Predicate,
}

/// One page of a list that is served from the watch cache.
pub(crate) struct Page {
    pub(crate) items: Vec<Arc<Stored>>,
    /// If the limit cut the list short, the last object's `<namespace>/<name>` and the number of remaining objects.
    /// That number is valid only for a list without selectors.
    pub(crate) rest: Option<(Vec<u8>, usize)>,
}

impl Cache {
    /// Returns the current objects, or a 429 if the cache is not ready.
    pub(crate) fn view(&self) -> Result<View, Status> {
        let state = self.state.read();
        if !state.ready {
            return Err(state.not_ready(self.clock().monotonic()));
        }
        Ok(View { objects: state.objects.clone(), before: BTreeMap::new(), revision: state.revision })
    }

    /// Returns the objects at `revision`, or `None` if the cache cannot reconstruct them.
    pub(crate) fn view_at(&self, revision: Revision) -> Option<View> {
        let state = self.state.read();
        if !state.ready || state.revision < revision || revision < self.shared.compacted() {
            return None;
        }
        let before = state.history.undo(revision)?;
        Some(View { objects: state.objects.clone(), before, revision })
    }

    /// Returns the objects of `view` that `part` selects, as one page of a list. Fails if it encounters an object that
    /// cannot be decrypted or decoded.
    ///
    /// `view` is the watch cache at one revision. `part` has the key range, the selectors, and the limit (0 for none).
    pub(crate) fn page(&self, view: &View, part: &Part<'_>) -> Result<Page, Status> {
        let everything = part.predicate.is_everything();
        // Without selectors, the number of matching objects is known in advance.
        let expected = if everything { view.count(part) } else { 0 };
        let wanted = if part.limit == 0 { expected } else { expected.min(part.limit) };
        let mut items: Vec<Arc<Stored>> = Vec::with_capacity(wanted);
        let mut unreadable = UnreadableList::default();
        let mut more = false;
        let mut fetched = 0;

        view.for_each(part, |slot| {
            fetched += 1;
            if part.limit != 0 && part.limit <= items.len() {
                more = true;
                return ControlFlow::Break(());
            }
            let stored = match slot {
                Slot::Good(stored) => stored.clone(),
                // The object was unreadable when it was cached, but its encryption key may have been added since.
                Slot::Corrupt(found) => match self.reopen(found) {
                    Some(stored) => stored,
                    None => {
                        let is_full = unreadable.push(found.key(), found.error.clone());
                        return if is_full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) };
                    }
                },
            };
            if everything || part.predicate.matches(&stored) {
                items.push(stored);
            }
            ControlFlow::Continue(())
        });

        // Count the list for the metrics, and fail if any object was unreadable. If the limit has cut the list short,
        // `rest` has the last object's `<namespace>/<name>` and, without selectors, the number of remaining objects.
        let listed = Listed { fetched, evaluated: 0, returned: items.len() };
        self.objects.counts.cache_lists.add(listed);
        unreadable.finish(&self.objects.resource)?;
        let rest = items.last().filter(|_| more).map(|last| {
            let tail = crate::key::tail_of(&last.namespace, &last.name);
            (tail, expected.saturating_sub(part.limit))
        });
        Ok(Page { items, rest })
    }
}

impl View {
    /// Returns the object whose key ends in `tail`, which is `<namespace>/<name>` or `<name>`.
    pub(crate) fn get(&self, tail: &[u8]) -> Option<&Slot> {
        match self.before.get(tail) {
            Some(before) => before.as_ref(),
            None => self.objects.get(tail),
        }
    }

    /// Counts the objects in the key range of `part`, ignoring its limit and predicate.
    fn count(&self, part: &Part<'_>) -> usize {
        let mut count = self.objects.count(part.start, part.prefix);
        for (tail, before) in self.before_from(part) {
            match (before.is_some(), self.objects.get(tail).is_some()) {
                (true, false) => count += 1,
                (false, true) => count = count.saturating_sub(1),
                _ => {}
            }
        }
        count
    }

    fn before_from<'v>(
        &'v self,
        part: &'v Part<'_>,
    ) -> impl Iterator<Item = (&'v Box<[u8]>, &'v Option<Slot>)> {
        self.before
            .range::<[u8], _>((Bound::Included(part.start), Bound::Unbounded))
            .take_while(|(tail, _)| tail.starts_with(part.prefix))
    }

    /// Calls `visit` with each object in the key range of `part`, in order, until it breaks. This merges the
    /// current objects with the earlier states in `before`.
    fn for_each(&self, part: &Part<'_>, mut visit: impl FnMut(&Slot) -> ControlFlow<()>) {
        let mut before = self.before_from(part).peekable();
        for slot in self.objects.below(part.start, part.prefix) {
            let mut replaced = false;
            while let Some((tail, old)) = before.peek() {
                let order = slot.compare(tail);
                if order == Ordering::Less {
                    break;
                }
                if let Some(old) = old
                    && visit(old).is_break()
                {
                    return;
                }
                replaced |= order == Ordering::Equal;
                before.next();
            }
            if !replaced && visit(slot).is_break() {
                return;
            }
        }

        for (_, old) in before {
            if let Some(old) = old
                && visit(old).is_break()
            {
                return;
            }
        }
    }
}
