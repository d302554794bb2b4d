//! The machine's inputs.

use std::collections::BTreeMap;
use std::time::Duration;

use coffer_types::time::Timestamp;

use super::{Approval, Event, Problem, State, Step};
use crate::pair::Keyring;
use crate::rotation::layout::{KeyId, Rule, covers, distinct, managed};
use crate::rotation::role::Role;

/// The number of stored values of the managed resources, by [`KeyId::prefix`].
pub type Counts = BTreeMap<String, u64>;

/// The origin of new write keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Strategy {
    /// Each key is generated from random bytes.
    Random,
    /// Each key is derived from the root secret and a public seed bundle, and writes only after this approval.
    Deterministic(Approval),
    /// There are no new keys, and objects are stored in plaintext.
    Plaintext,
}

/// The validated settings of key rotation, from the EtcdEncryptionConfig.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Policy {
    /// The origin of keys.
    pub strategy: Strategy,
    /// Identifies how keys are created: the strategy and, for derived keys, their group and dimension. A change starts
    /// a rotation.
    pub lineage: String,
    /// The resources to encrypt.
    pub resources: Vec<String>,
    /// The time from the end of one rotation to the start of the next; `None` without a schedule.
    pub interval: Option<Duration>,
    /// The number of newest keys that stay even when unused.
    pub keep: usize,
    /// The longest time that a write can be in flight.
    pub prune_delay: Duration,
    /// Whether a local key may replace a KMS plugin as the writer.
    pub replace_kms: bool,
    /// Whether rotation is paused.
    pub paused: bool,
}

impl Policy {
    /// Whether changing the settings from `old` to these starts a rotation.
    pub(crate) fn starts_rotation_after(&self, old: Option<&Self>) -> bool {
        old.is_none_or(|old| {
            old.lineage != self.lineage || self.resources.iter().any(|name| !old.resources.contains(name))
        })
    }
}

/// One API server, as its agent last reported it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Node {
    /// The node's name.
    pub name: String,
    /// The version of the manager's plan that the node's file has, if the server has provably loaded that file.
    pub loaded: Option<u64>,
    /// The rules of the node's file.
    pub rules: Vec<Rule>,
}

/// An EtcdKeySeedBundle that applies to this site: the public seed from which one key is derived with the root secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bundle {
    /// The revision of the key that the bundle describes.
    pub revision: u64,
    /// The key that the bundle yields with this site's root secret, or the reason for which it yields none.
    pub key: Result<KeyId, Problem>,
    /// Whether a user has approved the key.
    pub approved: bool,
}

/// A user's request to the key manager.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Request {
    /// Rotate, or join the rotation that is being prepared.
    Rotate,
    /// Rotate to a new key without waiting for approval or for an unfinished migration.
    Emergency,
    /// Make the earlier key with this number the write key again.
    Rollback(u64),
}

impl Request {
    /// Reads the ID of a request: `rotate/…`, `emergency/…` or `rollback/REVISION/…`.
    pub(crate) fn parse(id: &str) -> Option<Self> {
        let mut parts = id.split('/');
        match parts.next()? {
            "rotate" => Some(Self::Rotate),
            "emergency" => Some(Self::Emergency),
            "rollback" => parts.next()?.parse().ok().map(Self::Rollback),
            _ => None,
        }
    }
}

/// One observation of the cluster, from which the state machine chooses the next step of key rotation.
#[derive(Debug, Clone, Copy)]
pub struct View<'a> {
    /// Whether the site is the Active or the Standby. The state machine does not run while that is unknown.
    pub role: Role,
    /// The settings.
    pub policy: &'a Policy,
    /// The stored state.
    pub state: &'a State,
    /// Every API server, including those without a report.
    pub nodes: &'a [Node],
    /// The keys that have a Secret.
    pub secrets: &'a [KeyId],
    /// The derived keys that have a Secret, but whose seed bundle has been deleted.
    pub orphans: &'a [KeyId],
    /// The seed bundles from which this site derives keys, oldest first.
    pub bundles: &'a [Bundle],
    /// The highest key number in the nodes' key histories and in the seed bundles of any replication group.
    pub highest_seen: u64,
    /// The other site's keys, if they are known.
    pub peer: Option<&'a Keyring>,
    /// Whether a replicator is writing to this site.
    pub replicating: bool,
    /// The latest request, with its ID.
    pub request: Option<(&'a str, Request)>,
    /// The wall time.
    pub now: Timestamp,
    /// The monotonic time.
    pub monotonic: Duration,
}

impl View<'_> {
    /// Whether every API server has loaded the encryption file that the manager currently wants.
    pub(crate) fn converged(&self) -> bool {
        !self.nodes.is_empty()
            && self.nodes.iter().all(|node| node.loaded == Some(self.state.plan.generation))
    }

    /// The resources whose keys are rotated: those of the plan for the nodes or, before the first plan, of the
    /// settings.
    pub fn scope(&self) -> &[String] {
        if self.state.plan.generation == 0 { &self.policy.resources } else { &self.state.plan.resources }
    }

    pub(crate) fn managed_rules(&self) -> impl Iterator<Item = &Rule> {
        self.nodes.iter().flat_map(|node| managed(&node.rules, self.scope()))
    }

    /// The keys that any node's encryption file has for the resources whose keys are rotated.
    pub fn held(&self) -> Vec<KeyId> {
        distinct(self.managed_rules().flat_map(|rule| &rule.keys))
    }

    /// Whether every node's file has the key in some rule.
    pub(super) fn is_in_every_file(&self, key: &KeyId) -> bool {
        self.nodes.iter().all(|node| node.rules.iter().any(|rule| rule.keys.contains(key)))
    }

    /// Reports an Active that a replicator still treats as the Standby. Such a site must not write.
    pub(crate) fn ambiguous_role(&self) -> Option<Problem> {
        let message = "the marker kube-public/etcd-sync is absent, but a replicator holds its Lease; \
                       stop the replicator to fail over, or restore the marker";
        (self.role == Role::Active && self.replicating).then(|| Problem::new("RoleAmbiguous", message))
    }

    /// The keys that this site can derive from its seed bundles, newest first.
    pub(super) fn derivable(&self) -> impl Iterator<Item = &KeyId> {
        self.bundles.iter().rev().filter_map(|bundle| bundle.key.as_ref().ok())
    }

    /// Whether the other site publishes this key, with the same name and digest.
    pub(super) fn peer_lists(&self, key: &KeyId) -> bool {
        let mut listed = self.peer.iter().flat_map(|peer| &peer.keys);
        listed.any(|other| other.prefix == key.prefix && other.check_value == key.check_value)
    }

    /// Whether the other site manages every resource that this one does.
    pub(super) fn is_covered_by(&self, peer: &Keyring) -> bool {
        let mut own = self.scope().iter().chain(&self.state.loaded_resources);
        own.all(|name| peer.resources.iter().any(|pattern| covers(pattern, name)))
    }

    /// Whether some resource of `wanted` is not in the plan yet.
    pub(super) fn lacks_resources(&self, wanted: &[String]) -> bool {
        wanted.iter().any(|name| !self.state.plan.resources.contains(name))
    }

    /// The wall time since `then`; zero if the clock has jumped back past it.
    pub(super) fn since(&self, then: Timestamp) -> Duration {
        self.now.duration_since(then).try_into().unwrap_or_default()
    }

    /// Returns the step that stores the state with `change` applied, as its next version.
    pub(super) fn save(&self, event: Event, change: impl FnOnce(&mut State)) -> Step {
        let mut next = Box::new(self.state.clone());
        next.serial += 1;
        change(&mut next);
        Step::Save(next, event)
    }
}
