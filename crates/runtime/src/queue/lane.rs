//! The ready keys of one lane, and the order in which its tenants take turns. Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use super::core::Urgency;

/// A ready key: since when, then in which order it was asked for.
type Waiting<K> = (Duration, u64, K);

/// The lowest goes first: how many keys the tenant runs in the lane, then when it arrived or last ended a run.
type Turn = (usize, u64);

/// The first key of one tenant's line.
#[derive(Debug, Clone, Copy)]
pub(super) struct Head {
    pub(super) tenant: u64,
    pub(super) line: Urgency,
    pub(super) since: Duration,
    pub(super) sequence: u64,
}

#[derive(Debug)]
pub(super) struct Lane<K> {
    /// Only of tenants with a key that is ready or running.
    shares: HashMap<u64, Share<K>>,
    /// By [`Urgency`]. With this index, finding the next key does not visit every tenant.
    heads: [BTreeMap<Turn, Head>; 3],
    running: usize,
    sequence: u64,
}

/// One tenant's part of a lane.
#[derive(Debug)]
struct Share<K> {
    /// By [`Urgency`].
    lines: [BTreeSet<Waiting<K>>; 3],
    running: usize,
    sequence: u64,
}

impl<K> Default for Lane<K> {
    fn default() -> Self {
        Self { shares: HashMap::new(), heads: Default::default(), running: 0, sequence: 0 }
    }
}

impl<K: Ord> Lane<K> {
    /// Returns whether the key was not in the line yet.
    pub(super) fn insert(&mut self, tenant: u64, line: Urgency, waiting: Waiting<K>) -> bool {
        self.edit(tenant, |share| share.lines[line as usize].insert(waiting))
    }

    /// Returns whether the key was in the line.
    pub(super) fn remove(&mut self, tenant: u64, line: Urgency, waiting: &Waiting<K>) -> bool {
        self.edit(tenant, |share| share.lines[line as usize].remove(waiting))
    }

    pub(super) fn start_run(&mut self, tenant: u64) {
        self.running += 1;
        self.edit(tenant, |share| share.running += 1);
    }

    /// The tenant goes behind the others, so that they take turns even in a lane with one place.
    pub(super) fn end_run(&mut self, tenant: u64) {
        self.running -= 1;
        self.sequence += 1;
        let sequence = self.sequence;
        self.edit(tenant, |share| {
            share.running -= 1;
            share.sequence = sequence;
        });
    }

    pub(super) fn running(&self) -> usize {
        self.running
    }

    pub(super) fn tenants(&self) -> usize {
        self.shares.len()
    }

    pub(super) fn key(&self, head: &Head) -> Option<&K> {
        self.shares.get(&head.tenant)?.lines[head.line as usize].first().map(|(_, _, key)| key)
    }

    /// The heads of the first `limit` tenants in turn that wait in `line`.
    pub(super) fn heads(&self, line: Urgency, limit: usize) -> impl Iterator<Item = Head> {
        self.heads[line as usize].values().take(limit).copied()
    }

    /// The next periodic key, if it has waited for `ageing` and its turn comes before that of the next fresh one.
    pub(super) fn overdue(&self, ageing: Duration, now: Duration) -> Option<Head> {
        let (turn, head) = self.heads[Urgency::Periodic as usize].first_key_value()?;
        let fresh = self.heads[Urgency::Fresh as usize].first_key_value();
        let is_first = fresh.is_none_or(|(other, first)| (*turn, head.since) < (*other, first.since));
        (is_first && ageing <= now.saturating_sub(head.since)).then_some(*head)
    }

    /// Changes the share of `tenant`, and keeps `heads` in step with it.
    fn edit<R>(&mut self, tenant: u64, change: impl FnOnce(&mut Share<K>) -> R) -> R {
        self.sequence += 1;
        let new = Share { lines: Default::default(), running: 0, sequence: self.sequence };
        let share = self.shares.entry(tenant).or_insert(new);
        let before = (share.running, share.sequence);
        let result = change(&mut *share);
        for line in [Urgency::Periodic, Urgency::Fresh, Urgency::Deletion] {
            let heads = &mut self.heads[line as usize];
            heads.remove(&before);
            if let Some(&(since, sequence, _)) = share.lines[line as usize].first() {
                heads.insert((share.running, share.sequence), Head { tenant, line, since, sequence });
            }
        }
        if share.running == 0 && share.lines.iter().all(BTreeSet::is_empty) {
            self.shares.remove(&tenant);
        }
        result
    }
}
