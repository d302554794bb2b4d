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

use std::collections::{BTreeMap, BTreeSet};

use super::{Event, Machine, Members, Problem, Step, Strategy, Target, View, active, adopt};
use crate::rotation::layout::{KeyId, distinct, keys_for, managed};
use crate::rotation::role::Role;

/// The [`KeyId::prefix`]es of the stored values of each managed resource.
pub type Usage = BTreeMap<String, BTreeSet<String>>;

/// The cause of a rotation that follows a restore, as the history shows it.
pub(crate) const RESTORED: &str = "etcd was restored";

/// One observation with the last audit.
pub(super) struct Survey<'a> {
    pub(super) view: &'a View<'a>,
    pub(super) members: &'a Members,
    pub(super) usage: &'a Usage,
}

impl Survey<'_> {
    /// Each resource with each prefix that its values have.
    fn used(&self) -> impl Iterator<Item = (&str, &str)> {
        self.usage.iter().flat_map(|(name, prefixes)| prefixes.iter().map(move |prefix| (&**name, &**prefix)))
    }

    /// The keys under which a value may be stored. An audit cannot tell two keys of one name apart.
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
    fn stray_keys(&self) -> Vec<KeyId> {
        let lacks = |resource: &str, key: &KeyId| {
            let mut files = self.members.reports.iter().map(|(_, report)| &report.rules);
            files.any(|rules| !keys_for(rules, resource).contains(key))
        };
        let stray = self.used().flat_map(|(resource, prefix)| {
            self.candidates(resource, prefix).into_iter().filter(move |key| lacks(resource, key))
        });
        distinct(stray.collect::<Vec<_>>().iter())
    }

    fn is_stored(&self, key: &KeyId) -> bool {
        key.is_identity() || self.view.secrets.iter().chain(self.view.derivable()).any(|other| other == key)
    }

    /// The nodes that have no way to get a key.
    fn deprived(&self, key: &KeyId) -> Vec<&str> {
        self.members.named(|report| !self.is_stored(key) && !report.knows(key))
    }

    /// A restored or recreated plan can have fewer resources than the one that wrote the files.
    ///
    /// The manager puts each of its keys in every managed rule, so a name like `key_1` alone proves nothing.
    pub(super) fn reclaim_rules(&self) -> Option<Step> {
        let (view, held) = (self.view, self.view.held());
        let lost = view.nodes.iter().flat_map(|node| {
            node.rules.iter().filter(|rule| {
                rule.keys.iter().any(|key| key.revision().is_some() && held.contains(key))
                    && (view.policy.replace_kms || !rule.keys.first().is_some_and(KeyId::is_kms))
                    && managed(&node.rules, view.scope()).all(|other| other != *rule)
            })
        });
        let resources = distinct(lost.flat_map(|rule| &rule.resources));
        (!resources.is_empty())
            .then(|| view.save(Event::Observed, |state| state.add_for_reading(&[], &resources)))
    }

    /// The files are adopted under the same conditions as for a first rotation.
    pub(super) fn start_plan(&self) -> Option<Step> {
        let view = self.view;
        (!view.policy.paused && adopt(view).is_none())
            .then(|| view.save(Event::Observed, |state| state.add_for_reading(&[], &view.policy.resources)))
    }

    pub(super) fn spread_keys(&self) -> Option<Step> {
        self.spread(self.stray_keys())
    }

    fn spread(&self, mut keys: Vec<KeyId>) -> Option<Step> {
        keys.retain(|key| !self.view.state.plan.keys.contains(key) && self.deprived(key).is_empty());
        (!keys.is_empty())
            .then(|| self.view.save(Event::Added(keys.clone()), |state| state.add_for_reading(&keys, &[])))
    }

    /// A file's key can hide the loss of another key of its name, which then shows only as a failing list.
    ///
    /// Adopted keys are left out: with AES-CBC, the wrong key of a name can appear to decrypt a value.
    pub(super) fn spread_namesakes(&self) -> Option<Step> {
        let mut keys = distinct(self.members.reports.iter().flat_map(|(_, report)| report.known()));
        keys.retain(|key| {
            key.revision().is_some()
                && self.used().any(|(_, prefix)| prefix == key.prefix)
                && !self.view.managed_rules().all(|rule| rule.keys.contains(key))
        });
        self.spread(keys)
    }

    /// Whether the Active's state is older than the nodes' keys.
    pub(super) fn is_restored(&self) -> bool {
        let View { state, policy, role, .. } = self.view;
        let kept_later_key = state.target.is_none()
            && state.plan.write.is_some()
            && self.members.reports.iter().any(|(_, report)| {
                report.loaded_generation == Some(state.plan.generation) && state.revision < report.revision
            });
        (*role == Role::Active && policy.strategy != Strategy::Plaintext && state.plan.generation != 0)
            && (kept_later_key || state.highest < self.members.highest_revision())
    }

    pub(super) fn rotate_after_restore(&self, machine: &Machine) -> Option<Step> {
        let view = self.view;
        (self.is_restored() && !view.policy.paused && !view.replicating && adopt(view).is_none())
            .then(|| active::start(view, machine.new_target(view), RESTORED, None))
    }

    pub(super) fn drop_lost_key(&self, machine: &Machine) -> Option<Step> {
        let (view, state) = (self.view, self.view.state);
        let target = |key: &KeyId| state.target.as_ref().filter(|target| target.key.as_ref() == Some(key));
        let key = state.plan.keys.iter().find(|key| {
            let retired = || key.revision().is_some() && target(key).is_none() && !state.unmigrated;
            !self.is_stored(key)
                && state.plan.write.as_ref() != Some(key)
                && !machine.in_use(key)
                && (retired() || !self.deprived(key).is_empty())
        })?;
        // A rollback has no other key to go to.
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

    /// A key that stored values or the plan need, and that the manager cannot give to every node.
    pub(super) fn missing_key(&self) -> Option<Problem> {
        if let Some((_, prefix)) = self.used().find(|(name, prefix)| self.candidates(name, prefix).is_empty())
        {
            let key = KeyId { prefix: prefix.to_owned(), ..KeyId::default() };
            return Some(match self.view.role == Role::Standby && key.revision().is_some() {
                true => Problem::new("BundleMissing", format!("stored values use {key}, which no node has")),
                false => Problem::new(
                    "KeyMissing",
                    format!(
                        "stored values use {key}, which no node has; add it to each node's file, after the first key"
                    ),
                ),
            });
        }
        self.stray_keys().iter().chain(&self.view.state.plan.write).find_map(|key| {
            let holder = *self.members.named(|report| report.knows(key)).first()?;
            let deprived = self.deprived(key).join(", ");
            let repair = match key.is_kms() {
                true => format!("add the plugin to the file on {deprived}, as the last provider"),
                false => format!("append the history file of {holder} to the history file on {deprived}"),
            };
            let message = format!("{key} is in use, and is on {holder} but not on {deprived}; {repair}");
            (!deprived.is_empty()).then(|| Problem::new("KeyNotShared", message))
        })
    }

    /// A server that cannot read a stored value, or a value that another server would write now.
    pub(super) fn unreadable(&self, audited: bool) -> Option<Problem> {
        let servers = || self.members.reports.iter().filter_map(|(name, of)| Some((name, of.served()?)));
        let stored = self.used().filter(|_| audited).flat_map(|(resource, prefix)| {
            self.candidates(resource, prefix).into_iter().map(move |key| (resource, key))
        });
        let resources = self.view.scope().iter().chain(&self.view.state.loaded_resources);
        let written = resources.flat_map(|resource| {
            servers()
                .filter_map(move |(_, rules)| Some((&**resource, keys_for(rules, resource).first()?.clone())))
        });
        written.chain(stored).find_map(|(resource, key)| {
            let (name, _) = servers().find(|(_, rules)| !keys_for(rules, resource).contains(&key))?;
            Some(Problem::new(
                "ServerLacksKey",
                format!("the API server on {name} cannot read {resource} under {key}"),
            ))
        })
    }
}
