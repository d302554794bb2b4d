//! The state machine of one watched Secret or ConfigMap, as a table.
//!
//! | references | event | then | actions |
//! |---|---|---|---|
//! | 0 | reference added | 1 | start the watch |
//! | n > 0 | reference added | n + 1 | – |
//! | 1 | reference dropped | gone | stop the watch, forget |
//! | n > 1 | reference dropped | n − 1 | – |
//! | 0 | reference dropped | gone | forget |
//! | n > 0 | observed, same as before | synced | – |
//! | n > 0 | observed, changed | synced | notify |
//! | n > 0 | observed, immutable | synced, frozen | stop the watch (and notify when changed) |
//! | 0 | observed | gone | forget |
//! | n > 0, synced, not frozen | differs | – | stop the watch, start the watch |
//! | n > 0, frozen | differs | not frozen | start the watch |
//! | n > 0, otherwise | differs | – | – |
//! | 0 | differs | gone | forget |
//!
//! A frozen object has no watch, but it can still be deleted and created again.

/// The kind of an object that pods refer to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Kind {
    /// A Secret.
    Secret,
    /// A ConfigMap.
    ConfigMap,
}

impl Kind {
    /// The kind's name in the kubelet's messages, such as `configmap`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Secret => "secret",
            Self::ConfigMap => "configmap",
        }
    }

    /// The resource's name in API paths, such as `configmaps`.
    pub fn plural(self) -> &'static str {
        match self {
            Self::Secret => "secrets",
            Self::ConfigMap => "configmaps",
        }
    }
}

/// Identifies a Secret or ConfigMap.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Key {
    /// Whether the object is a Secret or a ConfigMap.
    pub kind: Kind,
    /// The object's namespace.
    pub namespace: String,
    /// The object's name.
    pub name: String,
}

impl Key {
    /// The key of a Secret.
    pub fn secret(namespace: &str, name: &str) -> Self {
        Self { kind: Kind::Secret, namespace: namespace.to_owned(), name: name.to_owned() }
    }

    /// The key of a ConfigMap.
    pub fn config_map(namespace: &str, name: &str) -> Self {
        Self { kind: Kind::ConfigMap, namespace: namespace.to_owned(), name: name.to_owned() }
    }
}

/// The state of the watch of one Secret or ConfigMap.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Object {
    /// How many pods refer to the object.
    pub references: usize,
    /// Whether the API server has responded about the object at least once.
    pub synced: bool,
    /// Whether the watch has been stopped because the object is immutable.
    pub frozen: bool,
}

/// Something that happens to a cached Secret or ConfigMap, and that may start or stop its watch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// One more pod refers to the object.
    ReferenceAdded,
    /// A pod no longer refers to the object.
    ReferenceDropped,
    /// The API server has delivered the object's current state.
    Observed {
        /// Whether the object has a new version, has appeared or has disappeared.
        changed: bool,
        /// Whether the object has `immutable: true`.
        immutable: bool,
    },
    /// A direct request has returned another version than the watch last delivered, so an event was lost or is late.
    Differs,
}

/// An effect that the manager must perform after a [`step`], in the order in which that returns them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Start the watch.
    StartWatch,
    /// Stop the watch; the value is kept.
    StopWatch,
    /// Notify the pods that refer to the object.
    Notify,
    /// Remove the object from the cache.
    Forget,
}

/// Returns the next state of a Secret's or ConfigMap's watch after `event`, and the actions to carry out. This module's
/// documentation lists the transitions.
pub fn step(object: Object, event: Event) -> (Object, Vec<Action>) {
    match (object.references, event) {
        (0, Event::ReferenceAdded) => {
            (Object { references: 1, synced: false, frozen: false }, vec![Action::StartWatch])
        }
        (references, Event::ReferenceAdded) => (Object { references: references + 1, ..object }, vec![]),
        (0, Event::ReferenceDropped | Event::Observed { .. } | Event::Differs) => {
            (Object::default(), vec![Action::Forget])
        }
        (1, Event::ReferenceDropped) => (Object::default(), vec![Action::StopWatch, Action::Forget]),
        (references, Event::ReferenceDropped) => (Object { references: references - 1, ..object }, vec![]),
        (_, Event::Differs) if object.frozen => {
            (Object { frozen: false, ..object }, vec![Action::StartWatch])
        }
        (_, Event::Differs) if object.synced => (object, vec![Action::StopWatch, Action::StartWatch]),
        (_, Event::Differs) => (object, vec![]),
        (_, Event::Observed { changed, immutable }) => {
            let mut actions = Vec::new();
            if immutable && !object.frozen {
                actions.push(Action::StopWatch);
            }
            if changed {
                actions.push(Action::Notify);
            }
            (Object { synced: true, frozen: object.frozen || immutable, ..object }, actions)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    const EVENTS: [Event; 7] = [
        Event::ReferenceAdded,
        Event::ReferenceDropped,
        Event::Observed { changed: false, immutable: false },
        Event::Observed { changed: true, immutable: false },
        Event::Observed { changed: false, immutable: true },
        Event::Observed { changed: true, immutable: true },
        Event::Differs,
    ];

    /// In every sequence of up to seven events, the watch runs exactly while a pod refers to an object that is not
    /// frozen, and the pods are notified of each change.
    #[test]
    fn every_sequence_of_events_keeps_the_invariants() {
        let mut frontier = vec![(Object::default(), false, 0_usize)];
        let mut states = HashSet::new();
        for _ in 0..7 {
            let mut next = Vec::new();
            for (object, watching, references) in frontier {
                for event in EVENTS {
                    let (after, actions) = step(object, event);
                    let references = match event {
                        Event::ReferenceAdded => references + 1,
                        Event::ReferenceDropped => references.saturating_sub(1),
                        Event::Observed { .. } | Event::Differs => references,
                    };

                    let mut watching = watching;
                    for action in &actions {
                        match action {
                            Action::StartWatch => {
                                assert!(!watching, "two watches of one Secret");
                                watching = true;
                            }
                            Action::StopWatch => watching = false,
                            Action::Notify => assert!(references > 0, "nobody is there to be told"),
                            Action::Forget => assert_eq!(references, 0, "a value in use was dropped"),
                        }
                    }

                    assert_eq!(after.references, references);
                    assert_eq!(watching, references > 0 && !after.frozen, "{object:?} {event:?}");
                    if let Event::Observed { changed: true, .. } = event {
                        assert_eq!(actions.contains(&Action::Notify), references > 0);
                    }
                    if event == Event::Differs && references > 0 {
                        // The value is kept, and a watch that has not delivered its first response is not restarted.
                        assert_eq!(after, Object { frozen: false, ..object });
                        assert_eq!(actions.is_empty(), !object.synced, "{object:?}");
                    }
                    assert_eq!(actions.contains(&Action::Forget), references == 0, "{object:?} {event:?}");

                    states.insert(format!("{after:?}{watching}"));
                    next.push((after, watching, references));
                }
            }

            frontier = next;
            frontier
                .sort_by_key(|(object, watching, references)| format!("{object:?}{watching}{references}"));
            frontier.dedup();
        }
        assert!(states.len() > 10);
    }
}
