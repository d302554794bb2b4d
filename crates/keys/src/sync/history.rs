//! Witnesses of the source's history: recent changes that a restored source no longer shows.
//!
//! They contain revisions and versions, and nothing that is derived from a value.
//!
//! A restore of the source can go unnoticed if no replicator ran at the time. Even then, only the keys that the Active
//! has written since are replaced without approval.

use coffer_store::kv::{KeyValue, KvError, RangeRequest, Revision};
use futures::future::try_join_all;
use serde::{Deserialize, Serialize};

use super::{Error, Link, Side, printable};

/// How many recent changes of replicated keys a checkpoint keeps, to detect a restore of the source. As many are kept
/// of other keys, such as the ever-changing Leases.
const WITNESSES: usize = 4;
/// The longest etcd key whose change a checkpoint records, because every transaction carries the checkpoint.
const MAX_KEY_BYTES: usize = 512;

/// A jump of this many revisions suggests a restore. `--bump-revision` usually adds ten times as many, while
/// ordinary writes need days or months for them.
pub(super) const BUMP: Revision = 100_000_000;

/// The last change of one etcd key that the replicator has seen. If the source no longer shows it, the source has been
/// restored from a backup.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Witness {
    key: String,
    pub(super) revision: Revision,
    created: Revision,
    /// etcd's count of the writes since the key was created; 0 for a deletion.
    version: i64,
    replicated: bool,
}

impl Witness {
    /// Describes a change by its key and revisions. Returns `None` if the key is too long or not UTF-8.
    pub(super) fn of(item: &KeyValue, deleted: bool, replicated: bool) -> Option<Self> {
        let key = str::from_utf8(&item.key).ok().filter(|key| key.len() <= MAX_KEY_BYTES)?.to_owned();
        let (created, version) = if deleted { (0, 0) } else { (item.create_revision, item.version) };
        Some(Self { key, revision: item.mod_revision, created, version, replicated })
    }

    /// Whether `item` is exactly the state that this change left.
    fn matches(&self, item: &KeyValue) -> bool {
        (item.mod_revision, item.create_revision, item.version) == (self.revision, self.created, self.version)
    }

    /// Whether changes after `checkpoint` can have led to `item`.
    fn precedes(&self, item: &KeyValue, checkpoint: Revision) -> bool {
        let updated = item.create_revision == self.created && self.version < item.version;
        checkpoint < item.mod_revision && (updated || checkpoint < item.create_revision)
    }
}

/// How well the source's etcd can still confirm the changes that were replicated from it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum History {
    /// The source can still be read at the checkpoint's revision.
    Readable,
    /// The source has compacted that revision, but one of the last replicated changes is still current.
    Confirmed,
    /// The source has compacted that revision, and none of the last replicated changes is still current.
    Unknown,
}

/// The newest changes that the replicator has seen, in the order of their revisions. A checkpoint keeps them to detect
/// a restore of the source.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Witnesses(Vec<Witness>);

impl Witnesses {
    /// Records a change in place of an earlier one of its key. Replicated and other keys each have a limit, beyond
    /// which the oldest is dropped.
    pub(super) fn add(&mut self, witness: Witness) {
        let replicated = witness.replicated;
        self.0.retain(|known| known.key != witness.key);
        self.0.insert(self.0.partition_point(|known| known.revision <= witness.revision), witness);

        let mut alike = (0..self.0.len()).filter(|index| self.0[*index].replicated == replicated);
        if let (Some(oldest), WITNESSES..) = (alike.next(), alike.count()) {
            self.0.remove(oldest);
        }
    }

    /// Adds a replicated key as the source has it at the checkpoint's revision.
    pub(super) fn add_item(&mut self, item: &KeyValue) {
        if let Some(witness) = Witness::of(item, false, true) {
            self.add(witness);
        }
    }

    /// Checks that the source still shows these witnesses: the last changes that the replicator saw, each of one etcd
    /// key. Fails with [`Error::NewSource`] if it has lost one, which means that it was restored from a backup.
    ///
    /// `checkpoint` is the source's revision that the target has reached, and `latest` the source's current one.
    pub(super) async fn verify(
        &self,
        link: &Link,
        checkpoint: Revision,
        latest: Revision,
    ) -> Result<History, Error> {
        let readable = is_readable(link, checkpoint).await?;
        // The keys are read at the checkpoint's revision or, if that is compacted, at the latest.
        let revision = if readable { checkpoint } else { 0 };
        let read = |witness: &Witness| {
            let request =
                RangeRequest { start: witness.key.clone().into(), revision, ..RangeRequest::default() };
            link.range(Side::Source, RangeRequest { keys_only: true, ..request })
        };
        let reads: Vec<_> = self.0.iter().map(read).collect();

        // `confirmed`: some replicated change is still current. `has_newest`: the newest of them is.
        let mut confirmed = false;
        let mut has_newest = false;
        for (witness, found) in self.0.iter().zip(try_join_all(reads).await?) {
            if witness.replicated {
                has_newest = found.items.first().is_some_and(|item| witness.matches(item));
            }
            match found.items.first() {
                Some(item) if witness.matches(item) => confirmed |= witness.replicated,
                // The key has changed again since the checkpoint.
                Some(item) if witness.precedes(item, checkpoint) => {}
                // The change was a deletion, or the key may have been deleted since the checkpoint.
                None if witness.version == 0 || !readable => {}
                _ => {
                    return Err(Error::NewSource(format!(
                        "the source was restored: it has lost the change of {} at revision {}",
                        printable(witness.key.as_bytes()),
                        witness.revision
                    )));
                }
            }
        }

        // A restore with `--bump-revision` hides the history, but leaves a jump in the revision.
        if !readable && !has_newest && BUMP <= latest - checkpoint {
            return Err(Error::NewSource(format!(
                "the source was probably restored: its revision has jumped from {checkpoint} to {latest}"
            )));
        }
        Ok(match (readable, confirmed) {
            (true, _) => History::Readable,
            (false, true) => History::Confirmed,
            (false, false) => History::Unknown,
        })
    }
}

/// Whether the source can be read at this revision.
pub(super) async fn is_readable(link: &Link, revision: Revision) -> Result<bool, Error> {
    match link.source_revision(revision).await {
        Err(Error::Source(KvError::Compacted(_) | KvError::FutureRevision)) => Ok(false),
        other => other.map(|_| true),
    }
}
