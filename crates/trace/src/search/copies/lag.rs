//! Finds the mirrors that are older than their source, from metadata alone. Pure. Times are Unix seconds.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use coffer_inventory::secret::{Secret, Timeline};
use coffer_runtime::api::ObjectKey;

use crate::search::holders::table::ReferenceTable;

/// The role of a Secret in mirroring: as a copy, as a source, or both.
#[derive(Clone)]
pub(crate) struct Mirroring {
    /// If the Secret is a copy, its controller and its source. The source's namespace is empty if it is not stated.
    follows: Option<(String, ObjectKey)>,
    /// The controllers that may copy it.
    allows: Vec<String>,
}

impl Mirroring {
    /// Reads the role of `secret` from its annotations. `None` if it has none.
    pub(crate) fn of(secret: &Secret, table: &ReferenceTable) -> Option<Box<Self>> {
        let follows = table.mirrored_from(secret).map(|(controller, source)| (controller.to_owned(), source));
        let allows = Vec::from_iter(table.mirrors_of(secret).map(str::to_owned));
        (follows.is_some() || !allows.is_empty()).then(|| Box::new(Self { follows, allows }))
    }
}

/// Why a mirror may have other values than it should, with its source.
pub(crate) enum Lag {
    Older(ObjectKey),
    Orphaned(ObjectKey),
}

#[derive(Default)]
pub(crate) struct Mirrors {
    /// The last change of a key of each Secret, if it has any.
    changed: HashMap<ObjectKey, Option<i64>>,
    /// The names and namespaces of the Secrets that allow copies, with the controllers that may make them.
    sources: BTreeMap<(String, String), Vec<String>>,
    /// Pairs of a source, as its copy states it, and that copy.
    followers: BTreeSet<(ObjectKey, ObjectKey)>,
    copies: HashMap<ObjectKey, (String, ObjectKey)>,
}

impl Mirrors {
    /// Replaces what is known about a Secret. It has no `timeline` if it was deleted.
    pub(crate) fn replace(
        &mut self,
        key: &ObjectKey,
        mirroring: Option<&Mirroring>,
        timeline: Option<&Timeline>,
    ) {
        if let Some((_, source)) = self.copies.remove(key) {
            self.followers.remove(&(source, key.clone()));
        }
        if let Some((controller, source)) = mirroring.and_then(|it| it.follows.clone()) {
            self.followers.insert((source.clone(), key.clone()));
            self.copies.insert(key.clone(), (controller, source));
        }
        match timeline {
            Some(timeline) => self.changed.insert(key.clone(), timeline.last_change()),
            None => self.changed.remove(key),
        };
        let position = (key.name.clone(), key.namespace.clone());
        match mirroring.filter(|it| !it.allows.is_empty()) {
            Some(mirroring) => self.sources.insert(position, mirroring.allows.clone()),
            None => self.sources.remove(&position),
        };
    }

    /// The mirrors whose source is or may be `key`.
    pub(crate) fn followers(&self, key: &ObjectKey) -> Vec<ObjectKey> {
        let allows = self.sources.contains_key(&(key.name.clone(), key.namespace.clone()));
        let following = |source: ObjectKey| {
            let later = self.followers.range((source.clone(), ObjectKey::new("", ""))..);
            later.take_while(move |(stated, _)| *stated == source).map(|(_, copy)| copy.clone())
        };
        let unstated = allows.then(|| ObjectKey::new("", &key.name));
        unstated.into_iter().chain([key.clone()]).flat_map(following).collect()
    }

    /// Checks whether the source of `copy` has changed since the copy was written, or is gone. If the copy states no
    /// namespace, every Secret of that name that its controller may copy must have changed.
    ///
    /// A source counts as gone only if all Secrets of its namespace are known. `whole` is the namespace of which that
    /// is true, or "" for all.
    pub(crate) fn lag(&self, copy: &ObjectKey, whole: Option<&str>) -> Option<Lag> {
        let changed = |key: &ObjectKey| self.changed.get(key).copied().flatten();
        let (controller, stated) = self.copies.get(copy)?;

        let mut source = stated.clone();
        if stated.namespace.is_empty() {
            let later = self.sources.range((stated.name.clone(), String::new())..);
            let named = later.take_while(|((name, _), _)| *name == stated.name);
            let allowed = named.filter(|(_, allows)| allows.contains(controller));
            let keys = allowed.map(|((name, namespace), _)| ObjectKey::new(namespace, name));
            source = keys.min_by_key(changed)?;
        }

        if !self.changed.contains_key(&source)
            && whole.is_some_and(|it| it.is_empty() || it == source.namespace)
        {
            return Some(Lag::Orphaned(source));
        }
        (changed(copy) < changed(&source)).then_some(Lag::Older(source))
    }
}
