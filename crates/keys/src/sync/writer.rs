//! The only code that writes data to the target.
//!
//! Each transaction contains only values that the Standby can read, and fails if another replicator has taken over.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coffer_store::kv::{Compare, KeyValue, KvError, Revision, Txn};
use parking_lot::Mutex;

use super::batch::{self, Change};
use super::checkpoint::{Checkpoint, lost_claim, owner_key, scope_key};
use super::diff::{Diff, Entry};
use super::gate::Gate;
use super::namesakes::Namesakes;
use super::rules::BUNDLES;
use super::volumes::VolumeGuard;
use super::{Error, Link, Replicator, Rules, Side, printable};
use crate::pair::Problem;

/// How many comparisons a transaction has besides those of its keys. etcd limits them as it does operations.
const GUARDS: usize = 3;
/// How often a transaction is retried because a controller has recreated an object with the name of an arriving one and
/// another UID. After that, the object is overwritten, so that replication continues. A check reports what that leaves
/// behind.
const MAX_RACES: usize = 32;

/// Writes replicated changes to the Standby's etcd under one set of rules. Its writes fail once another replicator has
/// taken over.
pub(super) struct Writer<'a> {
    pub(super) replicator: &'a Replicator,
    pub(super) link: &'a Link,
    pub(super) rules: &'a Rules,
    claim: Revision,
    /// The target's revision of the latest checkpoint.
    stored_at: Mutex<Revision>,
    /// The cached encryption keys of both sites, and the monotonic time at which they were read.
    gate: Mutex<(Arc<Gate>, Duration)>,
    /// While concurrent transactions wait for the Standby to get an encryption key, only the holder of this lock polls.
    polling: tokio::sync::Mutex<()>,
}

impl<'a> Writer<'a> {
    pub(super) async fn new(
        replicator: &'a Replicator,
        rules: &'a Rules,
        claim: Revision,
        stored_at: Revision,
    ) -> Result<Self, Error> {
        let link = &replicator.link;
        let gate = Mutex::new((Arc::new(Gate::read(link).await?), link.clock.monotonic()));
        Ok(Self {
            replicator,
            link,
            rules,
            claim,
            stored_at: Mutex::new(stored_at),
            gate,
            polling: tokio::sync::Mutex::default(),
        })
    }

    /// Returns how many of the leading changes fit into one transaction together with the checkpoint.
    pub(super) fn count_fitting(&self, changes: &[Change]) -> usize {
        batch::count_fitting(changes, self.replicator.options.max_txn_ops.saturating_sub(GUARDS))
    }

    /// Returns both sites' encryption keys, read at most one poll interval ago. The cache must expire, because the keys
    /// can come from a file, whose changes no transaction can detect.
    pub(super) async fn gate(&self) -> Result<Arc<Gate>, Error> {
        let (gate, read) = self.gate.lock().clone();
        if self.link.clock.monotonic() < read + self.replicator.options.poll_interval {
            return Ok(gate);
        }
        self.refresh().await
    }

    /// Reads both sites' encryption keys again, and caches them.
    pub(super) async fn refresh(&self) -> Result<Arc<Gate>, Error> {
        let gate = Arc::new(Gate::read(self.link).await?);
        *self.gate.lock() = (gate.clone(), self.link.clock.monotonic());
        Ok(gate)
    }

    /// Records the replication rules in the target, together with the first checkpoint of a full copy.
    pub(super) async fn begin(&self, checkpoint: &Checkpoint) -> Result<(), Error> {
        let value = Some(serde_json::json!(self.rules.scope()).to_string().into());
        let scope = [Change { key: scope_key(self.link), value, revision: 0 }];
        loop {
            match self.write(&*self.gate().await?, &scope, &[], Some(checkpoint)).await {
                Ok(false) => {}
                Ok(true) => return Ok(()),
                Err(Error::Target(KvError::TooLarge)) => {
                    return Err(Error::Rules("the rules exceed the target's --max-request-bytes".to_owned()));
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Writes the changes and the checkpoint, once the Standby can read all values.
    ///
    /// Volumes without their claims and oversized values are withheld.
    pub(super) async fn commit(&self, changes: &[Change], checkpoint: &Checkpoint) -> Result<(), Error> {
        let screened = VolumeGuard::new(self).screen(changes).await?;
        self.store(screened, Some(checkpoint)).await?;
        self.replicator.metrics.written(changes);
        VolumeGuard::new(self).admit(Some(changes)).await
    }

    /// Writes the changes in one transaction. If the target rejects its size, they are written one by one, and those
    /// that are still too large are skipped.
    pub(super) async fn store(
        &self,
        changes: Vec<Change>,
        checkpoint: Option<&Checkpoint>,
    ) -> Result<(), Error> {
        let withheld = &self.replicator.withheld;
        match self.transact(changes.clone(), checkpoint).await {
            Err(Error::Target(KvError::TooLarge)) => {}
            other => return other,
        }

        for change in changes {
            let key = printable(&change.key);
            match self.transact(vec![change], None).await {
                Err(Error::Target(KvError::TooLarge)) => {
                    tracing::warn!("skipping {key}: the target rejects its size");
                    withheld.lock().oversized.insert(key);
                }
                other => other?,
            }
        }
        self.transact(Vec::new(), checkpoint).await
    }

    /// Writes one transaction, and retries until it succeeds. It first waits until the Standby can decrypt the values,
    /// and deletes objects that have the name of an arriving one but another UID.
    async fn transact(&self, mut changes: Vec<Change>, checkpoint: Option<&Checkpoint>) -> Result<(), Error> {
        if let Some(kms_gate) = self.replicator.kms_gate.get() {
            kms_gate.admit(self, &changes).await?;
        }

        let mut races = 0;
        loop {
            let gate = self.gate().await?;
            if gate.first_held(self.link, &changes).is_some() {
                self.hold(&mut changes).await?;
                continue;
            }

            let Namesakes { deletions, mut absent } = Namesakes::find(self.link, &gate, &changes).await?;
            if !deletions.is_empty() && !self.write(&gate, &deletions, &[], None).await? {
                continue;
            }

            if races == MAX_RACES {
                absent.clear();
            }
            if self.write(&gate, &changes, &absent, checkpoint).await? {
                return Ok(());
            }
            races = MAX_RACES.min(races + 1);
        }
    }

    /// Sends one transaction with the changes and the checkpoint, which records how far replication has come.
    ///
    /// Returns false if the Standby's encryption keys may have changed since `gate` was read, or if a key of `absent`
    /// exists. Fails if another replicator has taken over or the target was restored.
    async fn write(
        &self,
        gate: &Gate,
        changes: &[Change],
        absent: &[Bytes],
        checkpoint: Option<&Checkpoint>,
    ) -> Result<bool, Error> {
        let link = self.link;
        let mut success = batch::operations(changes);
        // Add the checkpoint to the operations. It lists the keys whose values the target has rejected as too large,
        // except those that this transaction writes, which are `resolved` if it succeeds.
        let resolved: Vec<String> = {
            let withheld = self.replicator.withheld.lock();
            let keys = changes.iter().filter(|_| !withheld.oversized.is_empty());
            let resolved = keys.map(|change| printable(&change.key)).collect::<Vec<_>>();
            if let Some(mut checkpoint) = checkpoint.cloned() {
                let still_oversized = withheld.recorded().filter(|key| !resolved.contains(key));
                checkpoint.record_mut().oversized.extend(still_oversized);
                success.push(checkpoint.put(link));
            }
            resolved
        };

        // Build the transaction's conditions. `claim` is the revision at which this process registered in the owner key
        // as the only writer, and `gate` has the encryption keys against which the changes were checked.
        let mut compare = vec![Compare::ModRevision(owner_key(link), self.claim), gate.unchanged(link)];
        compare.extend(absent.iter().map(|key| Compare::ModRevision(key.clone(), 0)));
        // A restored target can still have the claim, so the previous checkpoint is compared too. That is not possible
        // during a full copy, whose transactions are concurrent.
        let expected_at = checkpoint.filter(|checkpoint| checkpoint.complete).map(|_| *self.stored_at.lock());
        compare.extend(expected_at.map(|stored_at| Compare::ModRevision(Checkpoint::key(link), stored_at)));

        let response =
            link.target.txn(Txn { compare, success, failure: Vec::new() }).await.map_err(Error::Target)?;
        if response.succeeded {
            if checkpoint.is_some() {
                let mut stored_at = self.stored_at.lock();
                *stored_at = response.revision.max(*stored_at);
            }
            self.replicator.withheld.lock().oversized.retain(|key| !resolved.contains(key));
            return Ok(true);
        }

        // Find out which comparison has failed. If it is neither the claim nor the checkpoint, read the encryption keys
        // again for the caller's next attempt.
        let owner = link.get(Side::Target, owner_key(link)).await?;
        if owner.as_ref().is_none_or(|owner| owner.mod_revision != self.claim) {
            return Err(lost_claim(owner.as_ref(), self.claim));
        }
        let stored_at = link.get(Side::Target, Checkpoint::key(link)).await?.map(|item| item.mod_revision);
        if expected_at.is_some() && expected_at != stored_at {
            return Err(Error::Target(KvError::Other("its checkpoint went back".to_owned())));
        }
        self.refresh().await.map(|_| false)
    }

    /// Waits until the Standby can decrypt all changes. A blocked change that the source has since replaced is dropped.
    async fn hold(&self, changes: &mut Vec<Change>) -> Result<(), Error> {
        let _polling = self.polling.lock().await;
        let mut gate = self.refresh().await?;
        while let Some((index, problem)) = gate.first_held(self.link, changes) {
            let change = &changes[index];
            // The Standby may never get the key of an old value, and a later event replaces that value anyway.
            if self.is_superseded(change).await? {
                changes.remove(index);
                continue;
            }

            self.forward_bundles(&gate).await?;
            let problem =
                gate.diagnose(self.link, change.value.as_deref().unwrap_or_default(), problem).await?;
            let message = format!("holding back {}: {}", printable(&change.key), problem.message);
            self.replicator.set_held(Some(Problem { message, ..problem }));
            self.replicator.pause().await;
            gate = self.refresh().await?;
        }
        self.replicator.set_held(None);
        Ok(())
    }

    /// Whether the source has changed or deleted the key again since this change.
    async fn is_superseded(&self, change: &Change) -> Result<bool, Error> {
        let current = self.link.get(Side::Source, change.key.clone()).await?;
        Ok(current.is_none_or(|current| current.mod_revision > change.revision))
    }

    /// Copies the source's `item` ahead of the changes that wait, unless the target has it.
    pub(super) async fn forward(&self, item: KeyValue) -> Result<(), Error> {
        let stored = self.link.get(Side::Target, item.key.clone()).await?;
        if stored.is_none_or(|stored| stored.value != item.value) {
            let change = [Change::put(item)];
            while !self.write(&*self.gate().await?, &change, &[], None).await? {}
        }
        Ok(())
    }

    /// Copies the latest seed bundles ahead of a value that the Standby cannot decrypt yet, because it may need one of
    /// them to derive that value's key.
    async fn forward_bundles(&self, gate: &Gate) -> Result<(), Error> {
        let mut diff = Diff::new(self.rules.span(BUNDLES), 0, 0);
        while let Some(entries) = diff.next(self.link, self.rules).await? {
            for entry in entries {
                let change = match entry {
                    Entry::Missed(source) => [Change::put(source)],
                    Entry::Both { source, target } if source.value != target.value => [Change::put(source)],
                    _ => continue,
                };
                if gate.first_held(self.link, &change).is_none() {
                    self.write(gate, &change, &[], None).await?;
                    self.replicator.metrics.written(&change);
                }
            }
        }
        Ok(())
    }
}
