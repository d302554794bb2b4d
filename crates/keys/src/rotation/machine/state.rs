//! The machine's durable state and its outputs.

use coffer_types::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::active::FAILOVER_HOLD;
use super::{Approval, Node, Policy, Request, Strategy};
use crate::pair::PublishedKey;
use crate::rotation::layout::{KeyId, Plan, distinct, managed};
use crate::rotation::role::Role;

/// The state of key rotation that survives a restart of the manager. It is stored in the EtcdEncryptionConfig's status.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct State {
    /// The version of this state, which increases with each change.
    pub serial: u64,
    /// Whether the site was the Active or the Standby when it wrote this state.
    pub role: Option<Role>,
    /// The time at which this site stopped being a Standby.
    pub failed_over_at: Option<Timestamp>,
    /// The changes that each node's agent must make to its EncryptionConfiguration.
    pub plan: Plan,
    /// The number in the name of the last key that became the write key, such as 3 for `key_3`.
    pub revision: u64,
    /// The highest key number that a rotation has started to use, or that has arrived from the other site.
    pub highest: u64,
    /// How the last rotation created its key, as [`super::Policy::lineage`]. A rotation starts if the settings differ.
    pub lineage: String,
    /// The key that is to become the write key.
    pub target: Option<Target>,
    /// Whether stored objects still have to be rewritten with the write key.
    pub unmigrated: bool,
    /// The end of the last rotation.
    pub rotated_at: Option<Timestamp>,
    /// The keys that every server has loaded, except the withdrawn ones.
    pub loaded: Vec<KeyId>,
    /// The resources for which every server has loaded the keys in `loaded`.
    pub loaded_resources: Vec<String>,
    /// The expired keys that are no longer published as loaded, and are removed if one more audit finds them unused.
    pub withdrawn: Vec<KeyId>,
    /// The newest derived key and the time of its publication, until the Standby confirms it.
    pub unconfirmed: Option<(KeyId, Timestamp)>,
    /// The time from publishing a key to the Standby's confirmation, as last measured.
    pub preparation_millis: Option<u64>,
    /// The ID of the last request that was accepted or rejected.
    pub request: String,
    /// Why the manager has rejected the last request, if it has.
    pub rejection: Option<String>,
}

impl State {
    /// Every key that a node holds or is about to hold, the write key first.
    pub fn published_keys(&self, nodes: &[Node]) -> Vec<PublishedKey> {
        let held = nodes.iter().flat_map(|node| &node.rules).flat_map(|rule| &rule.keys);
        let keys = distinct(self.plan.write.iter().chain(&self.plan.keys).chain(held));
        let publish = |key: KeyId| PublishedKey {
            loaded: self.loaded.contains(&key),
            prefix: key.prefix,
            check_value: key.check_value,
        };
        keys.into_iter().map(publish).collect()
    }

    /// The prefix of the write key that the other site is told about.
    /// After a restore, that is the later key that the nodes have kept, and not the plan's.
    pub fn published_writer(&self, nodes: &[Node]) -> String {
        let Some(planned) = &self.plan.write else { return String::new() };
        let rules = nodes.iter().flat_map(|node| managed(&node.rules, &self.plan.resources));
        let later = rules
            .filter_map(|rule| rule.keys.first())
            .filter(|key| planned.revision().is_some_and(|revision| Some(revision) < key.revision()));
        later.max_by_key(|key| key.revision()).unwrap_or(planned).prefix.clone()
    }

    /// The revision of a rollback that has been accepted, and has not finished its migration.
    pub(crate) fn rollback(&self) -> Option<u64> {
        let requested = |revision| Request::parse(&self.request) == Some(Request::Rollback(revision));
        match &self.target {
            Some(Target { revision, approved, .. }) => {
                (*approved && (requested(*revision) || *revision <= self.revision)).then_some(*revision)
            }
            None => (self.unmigrated && requested(self.revision)).then_some(self.revision),
        }
    }

    /// The time by which the schedule replaces the write key, if nothing holds the rotation up.
    pub(crate) fn due_at(&self, policy: &Policy) -> Option<Timestamp> {
        if self.role != Some(Role::Active) || policy.strategy == Strategy::Plaintext {
            return None;
        }

        let scheduled = self.rotated_at?.checked_add(policy.interval?).ok()?;
        let held_until = self.failed_over_at.and_then(|at| at.checked_add(FAILOVER_HOLD).ok());
        let start = held_until.map_or(scheduled, |until| until.max(scheduled));
        match policy.strategy {
            Strategy::Deterministic(Approval::Timed(delay)) => start.checked_add(delay).ok(),
            _ => Some(start),
        }
    }

    /// The recorded wall times on which the machine's schedule and measurements depend.
    pub(super) fn times_mut(&mut self) -> impl Iterator<Item = &mut Timestamp> {
        let added = self.target.as_mut().and_then(|target| target.added_at.as_mut());
        let published = self.unconfirmed.as_mut().map(|(_, at)| at);
        [self.rotated_at.as_mut(), self.failed_over_at.as_mut(), added, published].into_iter().flatten()
    }

    /// Starts the next version of the plan for the nodes' files, which cancels any pending removal of keys, and returns
    /// it for editing.
    pub(super) fn revise(&mut self) -> &mut Plan {
        self.plan.generation += 1;
        self.plan.remove.clear();
        self.withdrawn.clear();
        &mut self.plan
    }

    /// Revises the plan so that every node can decrypt `resources` with `keys`.
    pub(super) fn add_for_reading(&mut self, keys: &[KeyId], resources: &[String]) {
        let plan = self.revise();
        plan.keys = distinct(plan.keys.iter().chain(keys));
        plan.keys.sort_by_key(|key| std::cmp::Reverse(key.revision()));
        if resources.iter().any(|name| !plan.resources.contains(name)) {
            plan.resources = distinct(plan.resources.iter().chain(resources));
            // No server may encrypt a new resource before all can decrypt it.
            plan.write = None;
        }
    }

    /// Revises the plan so that `key` writes, and marks the stored objects for migration.
    pub(super) fn promote(&mut self, key: &KeyId) {
        self.revise().write = Some(key.clone());
        self.revision = key.revision().unwrap_or(0);
        self.target = None;
        self.unmigrated = true;
        self.rotated_at = None;
    }
}

/// A rotation or rollback whose key has not become the write key yet.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Target {
    /// The number in the key's name. It is saved before the key is generated, so that a crash cannot produce a second
    /// key.
    pub revision: u64,
    /// The key, once it is known.
    pub key: Option<KeyId>,
    /// The time at which the nodes were told to add the key for reading.
    pub added_at: Option<Timestamp>,
    /// Whether every server has loaded the key.
    pub prepared: bool,
    /// Whether the key needs no further approval.
    pub approved: bool,
}

/// The next action of the key manager, as the rotation's state machine chooses it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Store this state, unless the stored state or a node's report has changed.
    Save(Box<State>, Event),
    /// Create the key with this number: its seed bundle if keys are derived, and otherwise its Secret.
    Generate(u64),
    /// Derive the key from its seed bundle, and store it in a Secret.
    Derive(KeyId),
    /// Recreate the key's deleted seed bundle from the copy in the key's Secret.
    Republish(KeyId),
    /// Delete the key Secret.
    Delete(KeyId),
    /// Rewrite objects, and call [`super::Machine::migrated`] after the last one.
    Migrate,
    /// Count stored values and call [`super::Machine::audited`].
    Audit,
    /// Nothing can be done now.
    Wait(Wait),
}

/// What a change of the rotation's state means, for the history and the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The state only records something that was observed. This gets no entry in the history.
    Observed,
    /// The site has a new role.
    RoleChanged(Role),
    /// The rotation to this revision began, with this cause.
    Started(u64, &'static str),
    /// The nodes were told to add these keys for reading.
    Added(Vec<KeyId>),
    /// Every server has loaded the key.
    Prepared(KeyId),
    /// The key was approved. The string says how, such as `by a user`.
    Approved(KeyId, &'static str),
    /// The key became the write key.
    Promoted(KeyId),
    /// The objects were rewritten.
    Migrated,
    /// The nodes were told to remove these keys.
    Pruned(Vec<KeyId>),
}

/// Why the key manager has nothing to do now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Wait {
    /// No work is due.
    Idle,
    /// Rotation is paused.
    Paused,
    /// Some API server has not been shown to run with the planned keys.
    Nodes,
    /// The new key needs approval before it becomes the write key.
    Approval,
    /// An expired key cannot be removed yet, because writes under it may still be in flight.
    PruneDelay,
    /// A problem prevents the next step.
    Blocked(Problem),
}

/// A problem, as a condition reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// A CamelCase identifier of the cause.
    pub reason: &'static str,
    /// The details, and what to do.
    pub message: String,
}

impl Problem {
    /// Creates a problem from the reason and the message of its condition.
    pub fn new(reason: &'static str, message: impl Into<String>) -> Self {
        Self { reason, message: message.into() }
    }
}

impl From<Problem> for Step {
    fn from(problem: Problem) -> Self {
        Self::Wait(Wait::Blocked(problem))
    }
}
