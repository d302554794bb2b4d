//! The events that wait to be written, shared fairly between namespaces. Pure.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

use super::Note;

/// The memory that waiting events may use. A usual one takes 400 bytes, so a first sync of 10,000 objects with
/// a store each fits even if no event is written meanwhile.
const LIMIT: usize = 16 << 20;

#[derive(Default)]
pub(super) struct Backlog {
    namespaces: BTreeMap<String, Line>,
    bytes: usize,
    /// The namespace of the event that was taken last. Namespaces take turns in alphabetical order.
    served: String,
}

#[derive(Default)]
struct Line {
    notes: VecDeque<Note>,
    bytes: usize,
}

impl Backlog {
    /// Queues an event. Over the memory limit, the namespace that uses the most loses its oldest events. Returns how
    /// many were dropped.
    pub(super) fn push(&mut self, note: Note) -> usize {
        let line = self.namespaces.entry(note.about.namespace.clone()).or_default();
        line.bytes += size(&note);
        self.bytes += size(&note);
        line.notes.push_back(note);

        let mut dropped = 0;
        while LIMIT < self.bytes
            && let Some((largest, _)) = self.namespaces.iter().max_by_key(|(_, line)| line.bytes)
        {
            self.remove_oldest(&largest.clone());
            dropped += 1;
        }
        dropped
    }

    /// Removes and returns the next event to write. Namespaces take turns, and each gives its oldest event.
    pub(super) fn pop(&mut self) -> Option<Note> {
        let later = (Bound::Excluded(self.served.as_str()), Bound::Unbounded);
        let (next, _) = self.namespaces.range::<str, _>(later).chain(&self.namespaces).next()?;
        let next = next.clone();
        let note = self.remove_oldest(&next);
        self.served = next;
        note
    }

    pub(super) fn len(&self) -> usize {
        self.namespaces.values().map(|line| line.notes.len()).sum()
    }

    fn remove_oldest(&mut self, namespace: &str) -> Option<Note> {
        let line = self.namespaces.get_mut(namespace)?;
        let note = line.notes.pop_front()?;
        line.bytes -= size(&note);
        self.bytes -= size(&note);
        if line.notes.is_empty() {
            self.namespaces.remove(namespace);
        } else if line.notes.len() < line.notes.capacity() / 4 {
            line.notes.shrink_to_fit();
        }
        Some(note)
    }
}

fn size(note: &Note) -> usize {
    let Note { about, reason, message, .. } = note;
    let identity = [&about.api_version, &about.kind, &about.namespace, &about.name, &about.uid];
    let strings = identity.into_iter().chain([&about.resource_version, reason, message]);
    size_of::<Note>() + strings.map(String::len).sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn note(namespace: &str, message: &str) -> Note {
        let mut note = crate::events::tests::note("an-external-secret-with-a-long-name", message);
        note.about.namespace = namespace.to_owned();
        note.about.api_version = "external-secrets.io/v1".to_owned();
        note.about.uid = "0".repeat(36);
        note
    }

    #[test]
    fn three_events_for_each_of_10_000_objects_fit() {
        let mut backlog = Backlog::default();
        let dropped: usize = (0..30_000).map(|_| backlog.push(note("team", "secret created"))).sum();
        assert_eq!((dropped, backlog.len()), (0, 30_000));
    }

    #[test]
    fn a_flood_from_one_namespace_neither_drops_nor_delays_the_events_of_others() {
        let mut backlog = Backlog::default();
        let long = "x".repeat(1000);
        let mut dropped = backlog.push(note("quiet", "before"));
        dropped += (0..20_000).map(|_| backlog.push(note("loud", &long))).sum::<usize>();
        dropped += backlog.push(note("quiet", "after"));
        assert!(0 < dropped && backlog.bytes <= LIMIT);
        assert_eq!(dropped + backlog.len(), 20_002);
        let next = [(); 4].map(|()| backlog.pop().unwrap().message);
        assert_eq!(next, [long.as_str(), "before", long.as_str(), "after"]);
        while backlog.pop().is_some() {}
        assert_eq!((backlog.bytes, backlog.namespaces.len()), (0, 0));
    }
}
