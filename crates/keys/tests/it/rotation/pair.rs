//! A model of two sites and the replicator, which uses the real rule of admission.

use std::collections::VecDeque;

use coffer_keys::pair::{Keyring, Reason, admit};
use coffer_keys::rotation::machine::{Approval, Request, Strategy, Wait};
use coffer_keys::rotation::role::Role;

use super::site::{Mistake, REPLICATED, Site, Value};

pub(super) struct Pair {
    pub(super) active: Site,
    /// The Standby or, after a failover, a second Active.
    pub(super) other: Site,
    pub(super) partitioned: bool,
    /// The number of times that the replicator held a value back because the Standby lacked its key.
    pub(super) held: usize,
    /// The objects and values that the replicator has read and not written yet.
    backlog: VecDeque<(usize, Value)>,
}

impl Pair {
    pub(super) fn new(approval: Approval) -> Self {
        let site = |name, role| Site::new(name, role, Strategy::Deterministic(approval));
        let active = site("east", Role::Active);
        let other = site("west", Role::Standby);
        Self { active, other, partitioned: false, held: 0, backlog: VecDeque::new() }
    }

    pub(super) fn is_split(&self) -> bool {
        self.other.role == Role::Active
    }

    /// The Standby becomes Active, while the old Active keeps running.
    pub(super) fn split(&mut self) {
        self.other.role = Role::Active;
        self.other.peer = None;
        self.other.crash_manager();
    }

    /// One of two Actives becomes the Standby: the second one or, with `swap`, the first.
    pub(super) fn join(&mut self, swap: bool) {
        if swap {
            std::mem::swap(&mut self.active, &mut self.other);
        }
        self.other.role = Role::Standby;
        self.other.peer = None;
        self.other.crash_manager();
        self.copy_again();
    }

    /// Makes the replicator copy every object again, as it does after losing its position.
    pub(super) fn copy_again(&mut self) {
        self.active.changes.clear();
        self.backlog = self.active.store.iter().cloned().enumerate().take(REPLICATED).collect();
    }

    /// Copies the bundles and up to `limit` changes. With `report`, each site learns the other's keys.
    pub(super) fn replicate(&mut self, limit: usize, report: bool) {
        if self.partitioned || self.is_split() {
            return;
        }
        if self.other.bundles != self.active.bundles {
            self.other.receive(&self.active.bundles);
        }

        self.backlog.extend(self.active.changes.drain(..));
        let source = self.active.keyring();
        let target = self.other.keyring();
        for _ in 0..limit {
            let Some((object, value)) = self.backlog.pop_front() else { break };
            if self.admits(object, &value, &source, &target) {
                self.other.store[object] = value;
            } else if self.active.store[object] == value
                && self.other.mistake != Some(Mistake::SyncDropsHeldValue)
            {
                self.held += 1;
                self.backlog.push_front((object, value));
                break;
            }
        }

        if report {
            self.other.peer = Some(source).filter(|source| !source.keys.is_empty());
            self.active.peer = Some(target);
        }
    }

    fn admits(&self, object: usize, Value { key, .. }: &Value, source: &Keyring, target: &Keyring) -> bool {
        if !self.other.encrypts(object) || key.is_identity() {
            key.is_identity() && (!self.other.encrypts(object) || target.holds("", ""))
        } else if self.other.mistake == Some(Mistake::SyncComparesOnlyNames) {
            target.keys.iter().any(|other| other.loaded && other.prefix == key.prefix)
        } else {
            admit(key.prefix.as_bytes(), source, target).is_ok()
        }
    }

    /// Every part acts once. Returns whether both sites are idle with equal data and agreed write keys.
    pub(super) fn round(&mut self) -> Result<bool, String> {
        self.replicate(usize::MAX, true);
        let waits = [self.active.round()?, self.other.round()?];
        Ok(waits.iter().all(|wait| *wait == Some(Wait::Idle))
            && self.active.unreadable().or(self.other.unreadable()).is_none()
            && self.active.store[..REPLICATED] == self.other.store[..REPLICATED]
            && (self.active.state.plan.write == self.other.state.plan.write || self.is_standby_ahead()))
    }

    /// Whether the Standby writes with a later key that the Active has never had, or has lost.
    fn is_standby_ahead(&self) -> bool {
        let is_unknown =
            |key| !self.active.servers.iter().flat_map(|server| server.file.keys()).any(|held| held == key);
        self.active.state.revision < self.other.state.revision
            && self.other.state.plan.write.as_ref().is_some_and(is_unknown)
    }

    /// Whether the replicator holds a value back with the advice to rotate on the Active.
    fn advises_rotation(&self) -> bool {
        self.backlog.front().is_some_and(|(_, Value { key, .. })| {
            admit(key.prefix.as_bytes(), &self.active.keyring(), &self.other.keyring()).is_err_and(
                |problem| {
                    problem.reason == Reason::KeyCheckMismatch
                        && problem.message.contains("rotate on the Active")
                },
            )
        })
    }

    /// Runs rounds until both sites are idle and agree, and fails if they never do.
    /// Every fifty rounds, an administrator follows the advice of the status.
    pub(super) fn converge(&mut self) -> Result<(), String> {
        for round in 1..=400 {
            if round % 50 == 0 {
                self.active.exported.extend(self.other.exported.clone());
                self.other.exported.clone_from(&self.active.exported);
                [&mut self.active, &mut self.other].into_iter().for_each(Site::follow_advice);
                // Only a restore can leave the Active with a key that no bundle yields.
                if self.active.damaged && self.advises_rotation() {
                    self.active.request(Request::Rotate);
                }
            }
            if self.round()? {
                return Ok(());
            }
        }
        let Self { active, other, .. } = self;
        Err(format!(
            "no convergence: {:?} with {}, {:?} with {}",
            active.step(),
            active.key_order(),
            other.step(),
            other.key_order()
        ))
    }
}
