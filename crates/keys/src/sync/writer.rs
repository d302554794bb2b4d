//! The only code that writes data to the target. Each transaction passes the gate and is fenced.

use std::sync::Arc;
use std::time::Duration;

use coffer_store::kv::{Compare, Revision, Txn};
use parking_lot::Mutex;

use super::batch::{self, Change};
use super::checkpoint::{Checkpoint, owner_key};
use super::diff::{Diff, Entry};
use super::gate::Gate;
use super::pair::Problem;
use super::rules::BUNDLES;
use super::{Error, Link, Replicator, Rules, Side, printable};

/// Writes under one claim and one set of rules.
pub(super) struct Writer<'a> {
    pub(super) replicator: &'a Replicator,
    pub(super) link: &'a Link,
    pub(super) rules: &'a Rules,
    claim: Revision,
    /// The gate, and when it was read.
    gate: Mutex<(Arc<Gate>, Duration)>,
    /// Of concurrent transactions that are held back, one polls and the others queue.
    polling: tokio::sync::Mutex<()>,
}

impl<'a> Writer<'a> {
    pub(super) async fn new(
        replicator: &'a Replicator,
        rules: &'a Rules,
        claim: Revision,
    ) -> Result<Self, Error> {
        let link = &replicator.link;
        let gate = Mutex::new((Arc::new(Gate::read(link).await?), link.clock.monotonic()));
        Ok(Self { replicator, link, rules, claim, gate, polling: tokio::sync::Mutex::default() })
    }

    /// How many of the first changes fit into a transaction next to the checkpoint.
    pub(super) fn fitting(&self, changes: &[Change]) -> usize {
        batch::fitting(changes, self.replicator.options.max_txn_ops.saturating_sub(1))
    }

    /// A recent gate. A configuration file has no revision to compare, so the gate expires.
    pub(super) async fn gate(&self) -> Result<Arc<Gate>, Error> {
        let (gate, read) = self.gate.lock().clone();
        if self.link.clock.monotonic() < read + self.replicator.options.poll_interval {
            return Ok(gate);
        }
        self.refresh().await
    }

    pub(super) async fn refresh(&self) -> Result<Arc<Gate>, Error> {
        let gate = Arc::new(Gate::read(self.link).await?);
        *self.gate.lock() = (gate.clone(), self.link.clock.monotonic());
        Ok(gate)
    }

    /// Writes the changes and the checkpoint atomically, once the Standby can read all values.
    pub(super) async fn commit(
        &self,
        changes: &[Change],
        checkpoint: Option<&Checkpoint>,
    ) -> Result<(), Error> {
        let mut changes = changes.to_vec();
        loop {
            let gate = self.gate().await?;
            if gate.first_held(self.link, &changes).is_some() {
                self.hold(&mut changes).await?;
            } else if self.write(&gate, &changes, checkpoint).await? {
                return Ok(());
            }
        }
    }

    /// Returns false if the gate was out of date.
    async fn write(
        &self,
        gate: &Gate,
        changes: &[Change],
        checkpoint: Option<&Checkpoint>,
    ) -> Result<bool, Error> {
        let link = self.link;
        let mut success = batch::operations(changes);
        success.extend(checkpoint.map(|checkpoint| checkpoint.put(link)));
        let compare = vec![Compare::ModRevision(owner_key(link), self.claim), gate.unchanged(link)];
        if link
            .target
            .txn(Txn { compare, success, failure: Vec::new() })
            .await
            .map_err(Error::Target)?
            .succeeded
        {
            self.replicator.metrics.written(changes);
            return Ok(true);
        }
        let owner = link.get(Side::Target, owner_key(link)).await?;
        if owner.is_none_or(|owner| owner.mod_revision != self.claim) {
            return Err(Error::Displaced);
        }
        self.refresh().await.map(|_| false)
    }

    /// Waits until the gate admits all changes.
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

    async fn is_superseded(&self, change: &Change) -> Result<bool, Error> {
        let current = self.link.get(Side::Source, change.key.clone()).await?;
        Ok(current.is_none_or(|current| current.mod_revision > change.revision))
    }

    /// Lets the latest bundles overtake a held value, whose key may depend on one of them.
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
                    self.write(gate, &change, None).await?;
                }
            }
        }
        Ok(())
    }
}
