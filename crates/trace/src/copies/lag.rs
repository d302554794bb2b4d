//! The mirrors that are older than their source, judged from metadata alone. Pure. Times are Unix seconds.

use std::collections::{BTreeMap, BTreeSet};

use coffer_runtime::api::ObjectKey;

use crate::ReferenceTable;
use crate::secret::Secret;

/// The part that a Secret has in mirroring.
#[derive(Clone)]
pub(crate) struct Mirroring {
    /// Its source, whose namespace can be unstated, and the time of its own last write.
    follows: Option<(ObjectKey, i64)>,
    is_source: bool,
}

impl Mirroring {
    /// Reads only the metadata.
    pub(crate) fn of(secret: &Secret, table: &ReferenceTable) -> Option<Box<Self>> {
        let follows = table.mirrored_from(secret).map(|(_, source)| source).zip(secret.written());
        let is_source = table.mirrors_of(secret).next().is_some();
        (follows.is_some() || is_source).then(|| Box::new(Self { follows, is_source }))
    }
}

/// Both indexes are by the name of a source.
#[derive(Default)]
pub(crate) struct Mirrors {
    /// With the namespace, and the last change of a key.
    sources: BTreeMap<(String, String), i64>,
    followers: BTreeSet<(String, ObjectKey)>,
    copies: BTreeMap<ObjectKey, (ObjectKey, i64)>,
}

impl Mirrors {
    /// Replaces what is known about a Secret whose keys last `changed` then. Returns the mirrors that this concerns.
    pub(crate) fn replace(
        &mut self,
        key: &ObjectKey,
        part: Option<&Mirroring>,
        changed: Option<i64>,
    ) -> Vec<ObjectKey> {
        if let Some((source, _)) = self.copies.remove(key) {
            self.followers.remove(&(source.name, key.clone()));
        }
        if let Some((source, written)) = part.and_then(|it| it.follows.clone()) {
            self.followers.insert((source.name.clone(), key.clone()));
            self.copies.insert(key.clone(), (source, written));
        }
        let position = (key.name.clone(), key.namespace.clone());
        let changed = changed.filter(|_| part.is_some_and(|it| it.is_source));
        let before = match changed {
            Some(changed) => self.sources.insert(position, changed),
            None => self.sources.remove(&position),
        };
        if before == changed {
            return Vec::new();
        }
        let following = self.followers.range((key.name.clone(), ObjectKey::new("", ""))..);
        following.take_while(|(name, _)| *name == key.name).map(|(_, copy)| copy.clone()).collect()
    }

    /// The source of `copy`, if that has changed since the copy was written. Where the copy states no namespace,
    /// this must hold for every source of that name.
    pub(crate) fn newer_source(&self, copy: &ObjectKey) -> Option<ObjectKey> {
        let (source, written) = self.copies.get(copy)?;
        let named = self.sources.range((source.name.clone(), source.namespace.clone())..).take_while(
            |((name, namespace), _)| {
                *name == source.name && ["", namespace].contains(&source.namespace.as_str())
            },
        );
        let ((name, namespace), changed) = named.min_by_key(|(_, changed)| **changed)?;
        (written < changed).then(|| ObjectKey::new(namespace, name))
    }
}
