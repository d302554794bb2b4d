//! What the monitor keeps of one version of a Secret. Pure.

use std::hash::{BuildHasher as _, RandomState};

use coffer_inventory::secret::contents::Contents;
use coffer_inventory::secret::lifetimes::Companion;
use coffer_inventory::secret::{Outline, Secret};
use coffer_restart::content::Content;
use coffer_restart::record::Record;
use kube::api::ObjectMeta;

use crate::search::copies::lag::Mirroring;
use crate::search::holders::table::ReferenceTable;

/// The key with which the monitor hashes values, to detect changes without keeping them. It is random, and neither it
/// nor a hash leaves the process.
#[derive(Default)]
pub(super) struct Key(RandomState);

/// A keyed hash of a Secret's value, by which the monitor detects a change without keeping the value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Fingerprint(u64);

#[derive(Clone)]
pub(super) struct Watched {
    pub(super) outline: Outline,
    /// A fingerprint for each key, in the order of the keys, or none if only the metadata was read.
    fingerprints: Box<[Fingerprint]>,
    /// The content for the comparison with a restart record, which has its own fingerprint key and can arrive later.
    pub(super) content: Option<Content>,
    /// Its credentials, if it has any and its data was read.
    pub(super) credentials: Option<Box<Contents>>,
    /// The parsed record, if this Secret is a restart record.
    pub(super) record: Option<Box<Record>>,
    pub(super) mirroring: Option<Box<Mirroring>>,
    pub(super) companion: Option<Box<Companion>>,
    /// Whether this is one of Coffer's own Secrets, which get no status.
    pub(super) is_hidden: bool,
}

impl Watched {
    /// Reduces a Secret that is given as its `metadata` and, if that was requested, its `content` without metadata.
    pub(super) fn new(
        metadata: ObjectMeta,
        content: Option<Secret>,
        key: &Key,
        table: &ReferenceTable,
    ) -> Self {
        let has_content = content.is_some();
        let secret = Secret { metadata, ..content.unwrap_or_default() };
        // The type is not part of the metadata, so it can be checked only with the content.
        let companion = Companion::of(&secret).filter(|_| secret.is_companion() || !has_content);
        Self {
            fingerprints: secret.data.values().map(|it| Fingerprint(key.0.hash_one(it.expose()))).collect(),
            content: has_content.then(|| Content::new(&secret)),
            credentials: Some(Contents::of(&secret, &key.0))
                .filter(|it| !it.credentials.is_empty())
                .map(Box::new),
            record: Record::parse(&secret).map(Box::new),
            mirroring: Mirroring::of(&secret, table),
            is_hidden: secret.is_internal() || secret.is_companion() || companion.is_some(),
            companion: companion.map(Box::new),
            outline: if has_content { secret.outline() } else { Outline::from_metadata(secret.metadata) },
        }
    }

    pub(super) fn values(&self) -> impl Iterator<Item = (&String, Fingerprint)> {
        self.outline.timeline.keys.iter().zip(self.fingerprints.iter().copied())
    }

    pub(super) fn has_same_values(&self, other: &Self) -> bool {
        !self.outline.timeline.metadata_only && self.values().eq(other.values())
    }
}
