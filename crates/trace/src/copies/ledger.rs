//! What a wait knows about the age of each Secret's and ConfigMap's content. Pure. Times are Unix seconds.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use coffer_model::annotations::{HASH_ANNOTATION, key_changes};
use coffer_model::hash::data_hash;
use coffer_runtime::api::ObjectKey;

use crate::InputKind;
use crate::gather::Subject;
use crate::secret::Secret;

pub(crate) type Name = (InputKind, ObjectKey);

/// The dates of one version's values.
#[derive(Clone)]
pub(super) struct Content {
    pub(super) revision: Option<u64>,
    pub(super) created: i64,
    pub(super) is_immutable: bool,
    /// The latest time at which each key can have changed, unless it [`Self::may_be_newer`].
    pub(super) keys: BTreeMap<String, Option<i64>>,
    /// The keys that only server-side apply manages, and whether the history has dated each.
    applied: BTreeMap<String, bool>,
    /// The latest time of a write that may have changed the values.
    pub(super) written: i64,
    /// Whether no key was removed after `written`. A write that only removes fields leaves no time.
    pub(super) is_dated: bool,
    /// Whether it is a Secret of a type in which people put a password.
    pub(super) is_generic: bool,
    /// Whether a controller owns or hashes it.
    pub(super) is_managed: bool,
}

impl Content {
    pub(super) fn of(object: &Secret) -> Self {
        let created = object.metadata.creation_timestamp.as_ref().map_or(0, |time| time.0.as_second());
        let names = Vec::from_iter(object.data.keys().map(String::as_str));
        let changes = key_changes::read(&object.metadata, &names);
        let time = |key: &str| changes.get(key).map(|it| it.time.as_second());
        let keys = BTreeMap::from_iter(names.iter().map(|key| ((*key).to_owned(), time(key))));
        let (is_immutable, hashed) = (object.immutable == Some(true), hashed(object));
        let is_recorded = |key: &str| hashed.is_some() && changes.get(key).is_some_and(|it| it.recorded);
        let applied = names.iter().filter(|key| !is_recorded(key) && !is_updated(object, key));
        let applied = applied.map(|key| ((*key).to_owned(), false)).collect();
        let written = match hashed {
            Some(hashed) => keys.values().copied().flatten().chain([hashed]).max(),
            None => object.written(),
        };
        Self {
            revision: object.version().parse().ok(),
            created,
            is_immutable,
            is_generic: ["Opaque", "kubernetes.io/basic-auth"].contains(&object.secret_type.as_str()),
            is_managed: hashed.is_some()
                || object.metadata.owner_references.iter().flatten().next().is_some(),
            is_dated: hashed.is_some() || is_immutable && written.is_some(),
            written: written.unwrap_or(created).max(created),
            keys,
            applied,
        }
    }

    /// Whether the key may have changed after its time. A manager that applies a key's present value takes it over
    /// and keeps its own time, and the entry of the manager that changed it can then disappear.
    pub(super) fn may_be_newer(&self, key: &str) -> bool {
        self.applied.get(key) == Some(&false)
    }

    /// Keeps the later times of an `earlier` version.
    fn follow(&mut self, earlier: &Self) {
        for (key, time) in self.keys.iter_mut().filter(|(key, _)| self.applied.contains_key(*key)) {
            *time = time.and((*time).max(earlier.keys.get(key).copied().flatten()));
        }
    }

    /// Whether its values may be those that it was created with.
    pub(super) fn is_original(&self) -> bool {
        self.is_immutable || self.keys.values().all(|time| *time <= Some(self.created))
    }

    /// Leaves out the writes that changed no value, and dates the last one that did.
    fn add_history(&mut self, Subject { secret, earlier, timeline, .. }: &Subject) {
        let Some((secret, timeline)) = secret.as_ref().zip(timeline.as_ref()) else { return };
        if secret.version().parse().ok() != self.revision {
            return;
        }
        for (key, changed) in timeline.changes() {
            let Some(time) = self.keys.get_mut(key) else { continue };
            match self.applied.get_mut(key) {
                None => *time = Some(changed.min(time.unwrap_or(changed))),
                Some(is_dated) if timeline.has_origin(key) => (*time, *is_dated) = (Some(changed), true),
                Some(false) => *time = Some(changed).max(*time),
                Some(true) => {}
            }
        }
        let same = earlier.iter().take_while(|it| it.data == secret.data).count();
        let first = earlier[..same].last().unwrap_or(secret);
        let written = match earlier.get(same) {
            Some(before) => first.written().filter(|time| {
                before.written() < Some(*time) || before.data.keys().all(|key| first.data.contains_key(key))
            }),
            None => timeline.is_complete.then_some(self.created),
        };
        if let Some(written) = written {
            (self.written, self.is_dated) = (written.max(self.created), true);
        }
    }
}

/// Whether a manager owns the key through an update, which it does only by changing it.
fn is_updated(object: &Secret, key: &str) -> bool {
    let (field, entries) = (format!("f:{key}"), object.metadata.managed_fields.iter().flatten());
    let updates = entries.filter(|it| it.operation.as_deref() != Some("Apply"));
    updates
        .filter_map(|it| it.fields_v1.as_ref())
        .any(|it| ["f:data", "f:binaryData"].iter().any(|data| it.0[data].get(&field).is_some()))
}

/// When an operator wrote the hash of exactly these values.
fn hashed(object: &Secret) -> Option<i64> {
    object.annotation(HASH_ANNOTATION).filter(|hash| *hash == data_hash(&object.data))?;
    let field = format!("f:{HASH_ANNOTATION}");
    let writers = object.metadata.managed_fields.iter().flatten().filter(|entry| {
        entry.fields_v1.as_ref().is_some_and(|it| it.0["f:metadata"]["f:annotations"].get(&field).is_some())
    });
    writers.filter_map(|entry| Some(entry.time.as_ref()?.0.as_second())).max()
}

/// Why a node may serve a predecessor of an object. A kubelet stops watching an immutable object, and keeps its copy
/// until none of its pods uses that name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cache {
    /// Pods there have used it whenever the wait has checked.
    Possible,
    /// A pod there has also used a predecessor.
    Likely,
}

#[derive(Clone)]
pub(super) struct Entry {
    /// `None` if the object does not exist.
    pub(super) content: Option<Content>,
    /// A time since which it has certainly been so.
    pub(super) since: i64,
    pub(super) caches: BTreeMap<String, Cache>,
    /// The keys of its immutable predecessors.
    pub(super) former_keys: BTreeSet<String>,
}

/// The nodes on which pods use an object.
#[derive(Default)]
pub(super) struct Nodes {
    pub(super) all: BTreeSet<String>,
    /// Those with a container that needs the object and is older.
    pub(super) older: BTreeSet<String>,
}

/// Every object that a wait has seen, or that a pod has named.
#[derive(Default, Clone)]
pub(crate) struct Ledger {
    pub(super) entries: HashMap<Name, Entry>,
    /// The end of the first attempt.
    began: Option<i64>,
}

impl Ledger {
    /// The nodes that have served a predecessor, and used the object ever since, if either was immutable.
    pub(crate) fn frozen_nodes(&self, name: &Name) -> BTreeSet<String> {
        let is_frozen =
            |it: &&Entry| !it.former_keys.is_empty() || it.content.as_ref().is_some_and(|it| it.is_immutable);
        let caches = self.entries.get(name).filter(is_frozen).into_iter().flat_map(|it| &it.caches);
        caches.filter(|(_, cache)| **cache == Cache::Likely).map(|(node, _)| node.clone()).collect()
    }

    /// Adds an attempt that has ended by `end`.
    pub(super) fn update(
        &mut self,
        mut objects: HashMap<Name, Content>,
        mut used: HashMap<Name, Nodes>,
        histories: &[&Subject],
        end: i64,
    ) {
        let began = *self.began.get_or_insert(end);
        for name in objects.keys().chain(used.keys()) {
            let absent =
                Entry { content: None, since: began, caches: BTreeMap::new(), former_keys: BTreeSet::new() };
            self.entries.entry(name.clone()).or_insert(absent);
        }
        for (name, entry) in &mut self.entries {
            entry.update(objects.remove(name), used.remove(name).unwrap_or_default(), end);
        }
        for subject in histories {
            let entry = self.entries.get_mut(&(subject.kind, subject.key.clone()));
            entry.and_then(|it| it.content.as_mut()).into_iter().for_each(|it| it.add_history(subject));
        }
    }
}

impl Entry {
    fn update(&mut self, mut content: Option<Content>, nodes: Nodes, end: i64) {
        let identity = |it: &Option<Content>| it.as_ref().map(|it| it.created);
        let is_immutable = |it: &Option<Content>| it.as_ref().is_some_and(|it| it.is_immutable);
        let was_immutable = is_immutable(&self.content);
        if identity(&self.content) != identity(&content) || was_immutable && !is_immutable(&content) {
            let former = self.content.iter().filter(|_| was_immutable);
            self.former_keys.extend(former.flat_map(|it| it.keys.keys().cloned()));
            for node in &nodes.all {
                let cache = self.caches.entry(node.clone()).or_insert(Cache::Possible);
                *cache = if was_immutable { Cache::Likely } else { *cache };
            }
        }
        self.caches.retain(|node, _| nodes.all.contains(node));
        self.caches.extend(nodes.older.into_iter().map(|node| (node, Cache::Likely)));
        // The same version keeps what its history has shown.
        let is_same = match (&self.content, &content) {
            (Some(old), Some(new)) => old.revision.is_some() && old.revision == new.revision,
            (old, new) => old.is_none() && new.is_none(),
        };
        if !is_same {
            content.iter_mut().zip(&self.content).for_each(|(new, old)| new.follow(old));
            (self.content, self.since) = (content, end);
        }
    }
}
