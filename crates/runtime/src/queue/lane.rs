//! The ready keys of one lane, and the order in which its tenants take turns. Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use super::core::Urgency;

/// The time at which a key became ready, the sequence number of its request, and the key.
type Waiting<K> = (Duration, u64, K);

/// The order in which tenants, such as namespaces, get to run a key in a lane, lowest first: by how many keys the
/// tenant runs there, and then by when it arrived or last ended a run.
type Turn = (usize, u64);

/// Identifies the oldest ready key that one tenant, such as a namespace, has with the urgency `line`. It is a candidate
/// for the next run.
#[derive(Debug, Clone, Copy)]
pub(super) struct Head {
    pub(super) tenant: u64,
    pub(super) line: Urgency,
    pub(super) since: Duration,
    pub(super) sequence: u64,
}

#[derive(Debug)]
pub(super) struct Lane<K> {
    /// The ready keys and the number of runs of each tenant, such as a namespace, that has any in this lane.
    shares: HashMap<u64, Share<K>>,
    /// For each [`Urgency`], the oldest ready key of each tenant in the order of their turns, so that finding the next
    /// key does not visit every tenant.
    heads: [BTreeMap<Turn, Head>; 3],
    running: usize,
    sequence: u64,
}

/// The ready keys and the number of runs that one tenant, such as a namespace, has in a lane (the keys of one store).
#[derive(Debug)]
struct Share<K> {
    /// The tenant's ready keys, indexed by [`Urgency`].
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
    /// Adds a ready key, and returns whether it was new.
    pub(super) fn insert(&mut self, tenant: u64, line: Urgency, waiting: Waiting<K>) -> bool {
        self.edit(tenant, |share| share.lines[line as usize].insert(waiting))
    }

    /// Removes a ready key, and returns whether it was there.
    pub(super) fn remove(&mut self, tenant: u64, line: Urgency, waiting: &Waiting<K>) -> bool {
        self.edit(tenant, |share| share.lines[line as usize].remove(waiting))
    }

    pub(super) fn start_run(&mut self, tenant: u64) {
        self.running += 1;
        self.edit(tenant, |share| share.running += 1);
    }

    /// Records that a key of `tenant`, such as a namespace, has finished. The tenant moves behind the others, so that
    /// they take turns even if only one key runs at a time.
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

    /// Returns the candidates for the next run among the keys with the urgency `line`: the oldest key of each of up to
    /// `limit` tenants, in the order of their turns.
    pub(super) fn heads(&self, line: Urgency, limit: usize) -> impl Iterator<Item = Head> {
        self.heads[line as usize].values().take(limit).copied()
    }

    /// Returns the next key that is due by its schedule, if it may overtake those of new and changed objects: it has
    /// waited for `ageing`, and its tenant's turn comes first.
    pub(super) fn overdue(&self, ageing: Duration, now: Duration) -> Option<Head> {
        let (turn, head) = self.heads[Urgency::Periodic as usize].first_key_value()?;
        let fresh = self.heads[Urgency::Fresh as usize].first_key_value();
        let is_first = fresh.is_none_or(|(other, first)| (*turn, head.since) < (*other, first.since));
        (is_first && ageing <= now.saturating_sub(head.since)).then_some(*head)
    }

    /// Applies `change` to the keys and runs of `tenant`, and then updates `heads`, the index of each tenant's next
    /// key.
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
