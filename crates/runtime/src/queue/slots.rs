//! How many keys may run at once, and who gets the last slots. Pure.
//!
//! Each run holds a slot of one pool. The pools are counted separately, so a steady demand for a reserve cannot
//! keep a key from the shared pool.

use std::collections::HashMap;

/// The limit against which a running key counts. Each pool has its own number of slots, and a run holds one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pool {
    /// The ordinary slots, which any key but a deletion takes while one is free.
    Shared,
    /// Extra slots for when the shared ones are full. A lane (the keys of one store) can take one if it runs nothing
    /// and has not been slow.
    LaneReserve,
    /// The last slots for idle lanes, once `LaneReserve` is full too. Each tenant, such as a namespace, gets only one.
    TenantReserve,
    /// The slots for objects that are being deleted, which thus never wait behind other work.
    Deletion,
}

/// The situation of a key that is about to run, which decides the pools from which it may take a concurrency slot.
#[derive(Debug, Clone, Copy)]
pub(super) enum Claim {
    /// The key may take only a shared slot, because its lane (the keys of one store) is slow or already runs a key.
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
    /// The size of each of the two pools from which an idle lane (the keys of one store) may start a key when the
    /// shared slots are full. `None` means no limit.
    pub(super) reserve: Option<usize>,
    used: Usage,
    tenants: HashMap<u64, Usage>,
}

impl Slots {
    pub(super) fn new(shared: usize) -> Self {
        Self { shared, reserve: None, used: Usage::default(), tenants: HashMap::new() }
    }

    /// Finds a free concurrency slot for a key of `tenant`, without taking it. Also returns how many slots the tenant
    /// already holds, by which its key is ranked.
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

    /// Returns how many tenants, such as namespaces, have a running key. All others have the same chance of a slot.
    pub(super) fn holders(&self) -> usize {
        self.tenants.len()
    }

    pub(super) fn in_use(&self) -> usize {
        self.used.iter().sum()
    }
}
