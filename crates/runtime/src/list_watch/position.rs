//! How far a watch has come, and whether the server still has that history. Pure.

use kube::core::ObjectMeta;

use crate::api::ObjectKey;

#[derive(Default)]
pub(super) struct Position {
    /// The resourceVersion from which the next watch starts.
    pub(super) version: String,
    /// The newest change that the watch has seen. If a restore of etcd has undone any seen change, it has undone
    /// this one.
    newest: Option<Change>,
}

struct Change {
    key: ObjectKey,
    version: u64,
    exists: bool,
}

impl Position {
    /// Remembers an object that was listed, changed or deleted, if it is the newest so far. A later check that the
    /// server still has this change detects a restore of etcd.
    pub(super) fn note_object(&mut self, object: &ObjectMeta, exists: bool) {
        if let Some(version) = version_of(object)
            && self.newest.as_ref().is_none_or(|newest| newest.version <= version)
        {
            self.newest = Some(Change { key: key_of(object), version, exists });
        }
    }

    pub(super) fn newest_key(&self) -> Option<&ObjectKey> {
        self.newest.as_ref().map(|newest| &newest.key)
    }

    /// Returns the watch's resourceVersion as a number, or 0 if it is none.
    pub(super) fn number(&self) -> u64 {
        self.version.parse().unwrap_or(0)
    }

    /// Whether the server may have lost changes that the watch has seen, as after a restore of etcd.
    ///
    /// `latest` is the server's resourceVersion, and `found` is its present copy of the object that the watch saw
    /// change last. That object shows a restore even after new writes have passed the watch's version. Its deletion
    /// looks the same, and only costs a list.
    pub(super) fn may_be_lost(&self, latest: Option<u64>, found: &[ObjectMeta]) -> bool {
        let is_undone = |change: &Change| match found.iter().find(|it| key_of(it) == change.key) {
            Some(object) => version_of(object).is_some_and(|version| version < change.version),
            None => change.exists,
        };
        let is_ahead = latest.is_some_and(|latest| latest < self.number());
        is_ahead || self.newest.as_ref().is_some_and(is_undone)
    }
}

fn version_of(object: &ObjectMeta) -> Option<u64> {
    object.resource_version.as_ref()?.parse().ok()
}

fn key_of(object: &ObjectMeta) -> ObjectKey {
    ObjectKey::new(object.namespace.clone().unwrap_or_default(), object.name.clone().unwrap_or_default())
}
