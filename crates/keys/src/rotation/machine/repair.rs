//! Finds and repairs differences between the plan, the nodes' keys and the stored values.
//!
//! | Condition | Action |
//! |---|---|
//! | Secrets stay unreadable, and there is no plan yet | start one without keys, so that these rules apply |
//! | a rule that the plan does not cover holds a key of the manager | add its resources to the plan |
//! | a stored value needs a key that some file lacks, and every node can get it | add the key for reading |
//! | Secrets stay unreadable, and every history has another key of a name in use | add that key for reading |
//! | a node has had a later key than the state records | rotate, because etcd was restored |
//! | an unused key of the plan has no Secret and no bundle | drop it from the plan; files keep it |
//!
//! If a server without its flag has stored plaintext, the manager adds `identity` for reading, and rewrites the value.

use std::collections::{BTreeMap, BTreeSet};

use super::{Event, Machine, Members, Problem, Step, Strategy, Target, View, active, check_adoption};
use crate::rotation::layout::{KeyId, Rule, distinct, keys_for, managed};
use crate::rotation::role::Role;

/// For each resource whose keys are rotated, the keys that its stored values use, as [`KeyId::prefix`]es.
pub type Usage = BTreeMap<String, BTreeSet<String>>;

/// The cause of a rotation that follows a restore, as the history shows it.
pub(crate) const RESTORED: &str = "etcd was restored";

/// Compares one observation of the cluster with the last audit, to find keys that are missing somewhere.
pub(super) struct KeyComparison<'a> {
    pub(super) view: &'a View<'a>,
    pub(super) members: &'a Members,
    pub(super) usage: &'a Usage,
}

impl KeyComparison<'_> {
    /// Each resource with each prefix that its values have.
    fn used(&self) -> impl Iterator<Item = (&str, &str)> {
        self.usage.iter().flat_map(|(name, prefixes)| prefixes.iter().map(move |prefix| (&**name, &**prefix)))
    }

    /// The keys that may have encrypted a value of `resource` with this prefix.
    /// There can be several, because an audit cannot tell two keys of one name apart.
    fn candidates(&self, resource: &str, prefix: &str) -> Vec<KeyId> {
        if prefix.is_empty() {
            return vec![KeyId::default()];
        }

        let reports = || self.members.reports.iter().map(|(_, report)| report);
        let configurations =
            reports().flat_map(|report| [Some(&report.rules[..]), report.served()]).flatten();
        let held = configurations.flat_map(|rules| keys_for(rules, resource));
        let current = distinct(held.chain(&self.view.state.plan.keys).filter(|key| key.prefix == prefix));
        if !current.is_empty() {
            return current;
        }

        let former = reports().flat_map(|report| report.known()).chain(self.view.secrets);
        distinct(former.filter(|key| key.prefix == prefix))
    }

    /// The keys that stored values need and some file lacks.
    fn partly_missing_keys(&self) -> Vec<KeyId> {
        let lacks = |resource: &str, key: &KeyId| {
            let mut files = self.members.reports.iter().map(|(_, report)| &report.rules);
            files.any(|rules| !keys_for(rules, resource).contains(key))
        };
        let stray = self.used().flat_map(|(resource, prefix)| {
            self.candidates(resource, prefix).into_iter().filter(move |key| lacks(resource, key))
        });
        distinct(stray.collect::<Vec<_>>().iter())
    }

    /// Whether an agent can get the key from the cluster: from its Secret, or because the manager can derive it again.
    fn is_in_cluster(&self, key: &KeyId) -> bool {
        key.is_identity() || self.view.secrets.iter().chain(self.view.derivable()).any(|other| other == key)
    }

    /// The nodes that have the key neither in their file nor in their history, and cannot get it from the cluster.
    fn nodes_without(&self, key: &KeyId) -> Vec<&str> {
        self.members.named(|report| !self.is_in_cluster(key) && !report.knows(key))
    }

    /// Adds to the plan the resources of any unmanaged rule that has one of the manager's keys.
    /// A restored or recreated plan can have fewer resources than the one that wrote the files.
    ///
    /// The key must also be in a managed rule, because a user's own key can have a name like `key_1` too.
    pub(super) fn reclaim_rules(&self) -> Option<Step> {
        let view = self.view;
        let held = view.held();
        let lost = view.nodes.iter().flat_map(|node| {
            node.rules.iter().filter(|rule| {
                let has_managed_key =
                    rule.keys.iter().any(|key| key.revision().is_some() && held.contains(key));
                let may_replace_writer =
                    view.policy.replace_kms || !rule.keys.first().is_some_and(KeyId::is_kms);
                let is_unmanaged = || managed(&node.rules, view.scope()).all(|other| other != *rule);
                has_managed_key && may_replace_writer && is_unmanaged()
            })
        });

        let resources = distinct(lost.flat_map(|rule| &rule.resources));
        (!resources.is_empty())
            .then(|| view.save(Event::Observed, |state| state.add_for_reading(&[], &resources)))
    }

    /// Takes over the nodes' encryption files without adding a key, so that missing keys can be repaired before the
    /// first rotation. The files must meet the same conditions as for a rotation.
    pub(super) fn start_plan(&self) -> Option<Step> {
        let view = self.view;
        (!view.policy.paused && check_adoption(view).is_none())
            .then(|| view.save(Event::Observed, |state| state.add_for_reading(&[], &view.policy.resources)))
    }

    pub(super) fn distribute_needed_keys(&self) -> Option<Step> {
        self.distribute(self.partly_missing_keys())
    }

    /// Adds to the plan, for reading, each of `keys` that it lacks and that every node can get.
    fn distribute(&self, mut keys: Vec<KeyId>) -> Option<Step> {
        keys.retain(|key| !self.view.state.plan.keys.contains(key) && self.nodes_without(key).is_empty());
        (!keys.is_empty())
            .then(|| self.view.save(Event::Added(keys.clone()), |state| state.add_for_reading(&keys, &[])))
    }

    /// Has the nodes load former keys that have the name of a key in use. If a file has another key of that name, the
    /// loss of the right key shows only as a failing list.
    ///
    /// Keys from before rotation was set up are left out: with AES-CBC, the wrong key of a name can appear to decrypt a
    /// value.
    pub(super) fn distribute_keys_of_same_name(&self) -> Option<Step> {
        let mut keys = distinct(self.members.reports.iter().flat_map(|(_, report)| report.known()));
        keys.retain(|key| {
            key.revision().is_some()
                && self.used().any(|(_, prefix)| prefix == key.prefix)
                && !self.view.managed_rules().all(|rule| rule.keys.contains(key))
        });
        self.distribute(keys)
    }

    /// Whether the Active's state is older than the nodes' keys, as it is after a restore of etcd.
    pub(super) fn is_restored(&self) -> bool {
        let View { state, policy, role, .. } = self.view;
        let kept_later_key = state.target.is_none()
            && state.plan.write.is_some()
            && self.members.reports.iter().any(|(_, report)| {
                report.loaded_generation == Some(state.plan.generation) && state.revision < report.revision
            });
        let creates_keys =
            *role == Role::Active && policy.strategy != Strategy::Plaintext && state.plan.generation != 0;
        creates_keys && (kept_later_key || state.highest < self.members.highest_revision())
    }

    pub(super) fn rotate_after_restore(&self, machine: &Machine) -> Option<Step> {
        let view = self.view;
        (self.is_restored() && !view.policy.paused && !view.replicating && check_adoption(view).is_none())
            .then(|| active::start(view, machine.new_target(view), RESTORED, None))
    }

    /// Removes from the plan an unused key that has no Secret and cannot be derived again. If it was about to become
    /// the write key, the rotation starts again with a new key.
    pub(super) fn drop_lost_key(&self, machine: &Machine) -> Option<Step> {
        let view = self.view;
        let state = view.state;
        let target = |key: &KeyId| state.target.as_ref().filter(|target| target.key.as_ref() == Some(key));
        let key = state.plan.keys.iter().find(|key| {
            let is_retired = || key.revision().is_some() && target(key).is_none() && !state.unmigrated;
            !self.is_in_cluster(key)
                && state.plan.write.as_ref() != Some(key)
                && !machine.in_use(key)
                && (is_retired() || !self.nodes_without(key).is_empty())
        })?;

        // A rollback to the lost key ends here, because no new key can take its place.
        let successor = target(key)
            .filter(|target| state.revision < target.revision)
            .map(|target| Target { approved: target.approved, ..machine.new_target(view) });
        let event =
            successor.as_ref().map_or(Event::Observed, |next| Event::Started(next.revision, "key lost"));

        Some(view.save(event, |next| {
            next.revise().keys.retain(|other| other != key);
            if target(key).is_some() {
                next.highest = successor.iter().map(|target| target.revision).fold(next.highest, u64::max);
                next.target = successor;
            }
        }))
    }

    /// Reports a key that stored values or the plan need, and that the manager cannot give to every node.
    pub(super) fn missing_key(&self) -> Option<Problem> {
        if let Some((_, prefix)) = self.used().find(|(name, prefix)| self.candidates(name, prefix).is_empty())
        {
            let key = KeyId { prefix: prefix.to_owned(), ..KeyId::default() };
            if self.view.role == Role::Standby && key.revision().is_some() {
                return Some(Problem::new(
                    "BundleMissing",
                    format!("stored values use {key}, which no node has"),
                ));
            }
            let message = format!(
                "stored values use {key}, which no node has; add it to each node's file, after the first key"
            );
            return Some(Problem::new("KeyMissing", message));
        }

        self.partly_missing_keys().iter().chain(&self.view.state.plan.write).find_map(|key| {
            let holder = *self.members.named(|report| report.knows(key)).first()?;
            let lacking = self.nodes_without(key).join(", ");
            let repair = if key.is_kms() {
                format!("add the plugin to the file on {lacking}, as the last provider")
            } else {
                format!("append the history file of {holder} to the history file on {lacking}")
            };
            let message = format!("{key} is in use, and is on {holder} but not on {lacking}; {repair}");
            (!lacking.is_empty()).then(|| Problem::new("KeyNotShared", message))
        })
    }

    /// Reports a server that could not read a value that some server would write now.
    pub(super) fn unreadable_write(&self) -> Option<Problem> {
        let mut resources = self.view.scope().iter().chain(&self.view.state.loaded_resources);
        resources.find_map(|resource| {
            let mut write_keys =
                self.served_rules().filter_map(|(_, rules)| keys_for(rules, resource).first());
            write_keys.find_map(|key| self.server_lacking(resource, key))
        })
    }

    /// Reports a server that may be unable to read a value that the last audit found.
    pub(super) fn unreadable_stored_value(&self) -> Option<Problem> {
        self.used().find_map(|(resource, prefix)| {
            self.candidates(resource, prefix).iter().find_map(|key| self.server_lacking(resource, key))
        })
    }

    /// Reports the first server that has not loaded `key` for `resource`.
    fn server_lacking(&self, resource: &str, key: &KeyId) -> Option<Problem> {
        let (name, _) = self.served_rules().find(|(_, rules)| !keys_for(rules, resource).contains(key))?;
        let message = format!("the API server on {name} cannot read {resource} under {key}");
        Some(Problem::new("ServerLacksKey", message))
    }

    /// Each node's name with the rules that its server has loaded, where those are known.
    fn served_rules(&self) -> impl Iterator<Item = (&String, &[Rule])> {
        self.members.reports.iter().filter_map(|(name, report)| Some((name, report.served()?)))
    }
}
