//! How many keys may run at once, and who gets the last slots. Pure.
//!
//! Each run holds a slot of one pool. The pools are counted separately, so a steady demand for a reserve cannot
//! keep a key from the shared pool.

use std::collections::HashMap;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pool {
    /// For any key.
    Shared,
    /// For the first key of a lane that is not slow.
    LaneReserve,
    /// Like `LaneReserve`, but each tenant gets only one slot.
    TenantReserve,
    /// For deletions.
    Deletion,
}

/// What a key needs a slot for.
#[derive(Debug, Clone, Copy)]
pub(super) enum Claim {
    /// The key's lane is slow or already runs a key.
    Ordinary,
    FirstOfLane,
    Deletion,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Slot {
    pub(super) pool: Pool,
    pub(super) tenant: u64,
}

/// The number of slots in use, indexed by [`Pool`].
type Usage = [usize; 4];

#[derive(Debug)]
pub(super) struct Slots {
    shared: usize,
    /// The size of each reserve. Without one, the first key of every lane may run.
    pub(super) reserve: Option<usize>,
    used: Usage,
    tenants: HashMap<u64, Usage>,
}

impl Slots {
    pub(super) fn new(shared: usize) -> Self {
        Self { shared, reserve: None, used: Usage::default(), tenants: HashMap::new() }
    }

    /// A free slot for `claim`, with the number of slots that `tenant` already holds.
    pub(super) fn offer(&self, claim: Claim, tenant: u64) -> Option<(Slot, usize)> {
        let has_room = |pool: Pool, size: usize| self.used[pool as usize] < size;
        let reserve = self.reserve.unwrap_or(usize::MAX);
        let (pool, only_one) = match claim {
            Claim::Deletion if has_room(Pool::Deletion, self.shared.saturating_mul(2)) => {
                (Pool::Deletion, self.reserve.is_some() && !has_room(Pool::Deletion, self.shared))
            }
            Claim::Deletion => return None,
            _ if has_room(Pool::Shared, self.shared) => (Pool::Shared, false),
            Claim::FirstOfLane if has_room(Pool::LaneReserve, reserve) => (Pool::LaneReserve, false),
            Claim::FirstOfLane if has_room(Pool::TenantReserve, reserve) => (Pool::TenantReserve, true),
            Claim::FirstOfLane | Claim::Ordinary => return None,
        };
        let held = self.tenants.get(&tenant).copied().unwrap_or_default();
        (!only_one || held[pool as usize] == 0).then(|| (Slot { pool, tenant }, held.iter().sum()))
    }

    pub(super) fn acquire(&mut self, slot: Slot) {
        self.used[slot.pool as usize] += 1;
        self.tenants.entry(slot.tenant).or_default()[slot.pool as usize] += 1;
    }

    pub(super) fn release(&mut self, slot: Slot) {
        self.used[slot.pool as usize] -= 1;
        if let Some(held) = self.tenants.get_mut(&slot.tenant) {
            held[slot.pool as usize] -= 1;
            if *held == Usage::default() {
                self.tenants.remove(&slot.tenant);
            }
        }
    }

    /// How many tenants hold a slot. [`Self::offer`] treats all others alike.
    pub(super) fn holders(&self) -> usize {
        self.tenants.len()
    }

    pub(super) fn in_use(&self) -> usize {
        self.used.iter().sum()
    }
}
