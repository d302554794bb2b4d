//! Chooses the rules of a recovered file: each resource's keys, their order, and the write key.

use std::collections::{BTreeMap, BTreeSet};

use coffer_crypto::derive::to_base64;
use coffer_types::random::{Random, uuid};

use super::Inventory;
use super::key_search::Usage;
use crate::rotation::file::KeyFile;
use crate::rotation::kinds::PLAINTEXT_RESOURCES;
use crate::rotation::layout::{KeyId, Rule, covers, distinct, revision_of};
use crate::rotation::{Error, generate};

/// Chooses the rules for the backup's resources.
/// Also returns the write key that was generated and added to `keys`, if some rule has no known key that is safe.
pub(super) fn choose(
    keys: &mut KeyFile,
    inventory: &Inventory,
    usage: &BTreeMap<String, Usage>,
    random: &dyn Random,
) -> Result<(Vec<Rule>, Option<KeyId>), Error> {
    let name = format!("recovered-{}", uuid(random).map_err(Error::rejected)?);
    let mut file_with_new_key = KeyFile::default();
    let new_key = file_with_new_key.add_aes_gcm(name, to_base64(&generate(random)?));

    let evidence = Evidence { keys, inventory, usage };
    let mut rules: Vec<Rule> = Vec::new();
    for resource in evidence.resources() {
        let keys = evidence.keys_of(&resource, &new_key);
        match rules.iter_mut().find(|rule| rule.keys == keys && !resource.starts_with('*')) {
            Some(rule) => rule.resources.push(resource),
            None => rules.push(Rule { resources: vec![resource], keys }),
        }
    }

    keys.merge(file_with_new_key);
    let generated = rules.iter().any(|rule| rule.keys.contains(&new_key));
    Ok((join_by_plugin(rules), generated.then_some(new_key)))
}

/// What the given key files and the backup show about the keys of each resource, for rebuilding its configuration.
struct Evidence<'a> {
    keys: &'a KeyFile,
    inventory: &'a Inventory,
    usage: &'a BTreeMap<String, Usage>,
}

impl Evidence<'_> {
    /// The resources that need a rule: those with encrypted values, and those that the manager or a file names.
    /// Wildcards go last, because they mask later rules.
    fn resources(&self) -> Vec<String> {
        let in_files = self.keys.layouts().flatten().flat_map(|rule| &rule.resources);
        let names = self.inventory.state.loaded_resources.iter().chain(self.usage.keys()).chain(in_files);
        let mut names: Vec<String> = names
            .map(|name| if name.starts_with('*') { name } else { name.trim_end_matches('.') }.to_owned())
            .collect();

        // The state records a wildcard without its exemptions. The bundles must be exempt, because an encrypted
        // bundle cannot be used to derive its key.
        let is_covered = |kind: &&str| names.iter().any(|name| covers(name, kind));
        if !self.inventory.bundles.is_empty() && PLAINTEXT_RESOURCES.iter().any(is_covered) {
            names.extend(PLAINTEXT_RESOURCES.map(str::to_owned));
        }

        let mut names = distinct(names.iter());
        names.sort_by_key(|name| (name.matches('*').count(), name != "secrets"));
        names
    }

    /// The keys of the rule for `resource`, the write key first. `new_key` writes if no known key is safe.
    fn keys_of(&self, resource: &str, new_key: &KeyId) -> Vec<KeyId> {
        let state = &self.inventory.state;
        let unused = Usage::default();
        let usage = self.usage.get(resource).unwrap_or(&unused);
        let rules: Vec<&Rule> = self.keys.layouts().filter_map(|rules| rule_for(rules, resource)).collect();
        let is_exempt = !self.usage.contains_key(resource)
            && !state.loaded_resources.iter().any(|name| name == resource)
            && rules.iter().all(|rule| rule.keys.iter().all(KeyId::is_identity));
        if is_exempt {
            return vec![KeyId::default()];
        }

        let mut readers = usage.keys.clone();
        readers.extend(self.sibling_keys(&rules).cloned());
        let recorded = self.recorded_write_key(&rules);
        let write = match self.unmanaged_rules(resource, usage) {
            Some(rules) => self.agreed_write_key(&rules),
            None if recorded.is_some() => recorded,
            None if 0 < self.highest_revision() => {
                readers.extend(self.managed_keys().cloned());
                self.managed_write_key(&rules)
            }
            None => self.adopted_write_key(&rules),
        };
        let write = write.filter(|key| hidden_values(usage, key, &readers) == 0).unwrap_or(new_key);
        readers.remove(write);

        let mut keys = vec![write.clone()];
        keys.extend(order_readers(usage, readers));
        // The backup may date from before the end of the first migration. The manager prunes identity if it is unused.
        keys.push(KeyId::default());
        keys
    }

    /// The available keys that Coffer's rotation created, and that some value uses or the backup's rotation state
    /// lists.
    fn managed_keys(&self) -> impl Iterator<Item = &KeyId> {
        let used = self.usage.values().flat_map(|usage| &usage.keys);
        let planned = &self.inventory.state.plan.keys;
        used.chain(planned).filter(|key| key.revision().is_some() && self.keys.has(key))
    }

    /// Returns the newest key that Coffer's rotation created, unless one of `rules` lists it after a write key of
    /// another origin. That key may be older or newer, so neither is safe to write with.
    fn managed_write_key(&self, rules: &[&Rule]) -> Option<&KeyId> {
        let writes_without_revision =
            |rule: &Rule| rule.keys.first().is_some_and(|key| !key.is_identity() && key.revision().is_none());
        self.newest().filter(|newest| {
            !rules.iter().any(|rule| writes_without_revision(rule) && rule.keys.contains(newest))
        })
    }

    /// The keys of the other resources of `rules`, or of all resources if no rule is known. A rule is managed
    /// as a whole, so its resources get equal keys and stay together, unless two keys share a name.
    fn sibling_keys<'a>(&'a self, rules: &'a [&Rule]) -> impl Iterator<Item = &'a KeyId> {
        let is_sibling = |name| rules.is_empty() || rules.iter().any(|rule| rule.resources.contains(name));
        let is_unique =
            |key: &&KeyId| self.keys.keys().filter(|other| other.prefix == key.prefix).count() == 1;
        let siblings = self.usage.iter().filter(move |(name, _)| is_sibling(name));
        siblings.flat_map(|(_, usage)| &usage.keys).filter(is_unique)
    }

    /// Returns the resource's rules from files that Coffer's rotation wrote, if they show that it did not rotate this
    /// resource.
    fn unmanaged_rules(&self, resource: &str, usage: &Usage) -> Option<Vec<&Rule>> {
        let is_managed = |rule: &Rule| rule.keys.iter().any(|key| key.revision().is_some());
        let written = self.keys.layouts().filter(|rules| rules.iter().any(is_managed));
        let rules: Vec<&Rule> = written.filter_map(|rules| rule_for(rules, resource)).collect();
        let managed =
            rules.iter().copied().any(is_managed) || usage.keys.iter().any(|key| key.revision().is_some());
        (!managed && !rules.is_empty()).then_some(rules)
    }

    /// The highest number in a key name like `key_3`, among the available keys and those that the backup has written
    /// with.
    fn highest_revision(&self) -> u64 {
        let stored = self.inventory.prefixes.iter().filter_map(|prefix| revision_of(prefix));
        let available = self.keys.keys().filter_map(KeyId::revision);
        stored.chain(available).fold(self.inventory.state.revision, u64::max)
    }

    /// The key of the highest revision, if it is available. An earlier one may have been replaced because it leaked.
    fn newest(&self) -> Option<&KeyId> {
        let highest = Some(self.highest_revision());
        let is_used = |key: &KeyId| self.usage.values().any(|usage| usage.keys.contains(key));
        let newest = self.keys.keys().filter(|key| key.revision() == highest);
        newest.max_by_key(|key| (self.inventory.state.plan.keys.contains(key), is_used(key)))
    }

    /// The write key of rules that rotation has not changed, if no other key can have replaced it.
    fn recorded_write_key<'a>(&self, rules: &[&'a Rule]) -> Option<&'a KeyId> {
        if 0 < self.inventory.state.revision || self.keys.has_unplaced_key() {
            return None;
        }
        let key = self.agreed_write_key(rules)?;

        let is_rotated = rules.iter().flat_map(|rule| &rule.keys).any(|key| key.revision().is_some());
        let is_available = |prefix: &String| self.keys.keys().any(|key| key.prefix == *prefix);
        let has_all_keys = self.inventory.prefixes.iter().all(is_available);
        // A local key must not take a plugin's place merely because another key is missing.
        (key.is_kms() || (!is_rotated && has_all_keys)).then_some(key)
    }

    /// Chooses the write key for a cluster that Coffer has never rotated. Its keys have no known order, so one is
    /// chosen only if no other key can be its successor.
    fn adopted_write_key<'a>(&'a self, rules: &[&'a Rule]) -> Option<&'a KeyId> {
        let known: Vec<&KeyId> = self.keys.keys().filter(|key| !key.is_identity()).collect();
        let is_listed = |key: &&KeyId| self.keys.layouts().flatten().any(|rule| rule.keys.contains(key));
        let is_available = |prefix: &String| known.iter().any(|key| key.prefix == *prefix);
        match known[..] {
            _ if !self.inventory.prefixes.iter().all(is_available) => None,
            [only] => Some(only),
            _ if known.iter().all(is_listed) => self.agreed_write_key(rules),
            _ => None,
        }
    }

    /// The first key other than identity, if it is the same in all of `rules` and is available.
    fn agreed_write_key<'a>(&self, rules: &[&'a Rule]) -> Option<&'a KeyId> {
        let mut firsts = rules.iter().filter_map(|rule| rule.keys.iter().find(|key| !key.is_identity()));
        firsts.next().filter(|first| self.keys.has(first) && firsts.all(|other| other == *first))
    }
}

/// The rule that an API server writes `resource` with.
fn rule_for<'a>(rules: &'a [Rule], resource: &str) -> Option<&'a Rule> {
    // A valid file lists a name before the wildcards that cover it.
    rules.iter().find(|rule| rule.resources.iter().any(|name| covers(name, resource)))
}

/// Orders the keys that only decrypt. A wrong aescbc key can yield garbage before the right one is tried, so each next
/// key is the one that does this to the fewest values, and then the newest.
fn order_readers(usage: &Usage, mut remaining: BTreeSet<KeyId>) -> Vec<KeyId> {
    let mut ordered = Vec::new();
    while let Some(key) = remaining
        .iter()
        .min_by_key(|key| (hidden_values(usage, key, &remaining), std::cmp::Reverse(key.revision())))
        .cloned()
    {
        remaining.remove(&key);
        ordered.push(key);
    }
    ordered
}

/// The number of values of the `later` keys that become unreadable if `key` is tried before them.
fn hidden_values(usage: &Usage, key: &KeyId, later: &BTreeSet<KeyId>) -> u64 {
    let pairs = usage.garbled.iter().filter(|((wrong, right), _)| wrong == key && later.contains(right));
    pairs.map(|(_, count)| count).sum()
}

/// Merges the rules that share a KMS plugin, because a file may name a plugin only once.
fn join_by_plugin(rules: Vec<Rule>) -> Vec<Rule> {
    let mut joined: Vec<Rule> = Vec::new();
    for mut rule in rules {
        while let Some(index) = joined
            .iter()
            .position(|other| other.keys.iter().any(|key| key.is_kms() && rule.keys.contains(key)))
        {
            let mut earlier = joined.remove(index);
            earlier.resources.retain(|name| !rule.resources.iter().any(|later| covers(later, name)));
            earlier.resources.append(&mut rule.resources);
            let mut keys = distinct(earlier.keys.iter().chain(&rule.keys));
            keys.sort_by_key(KeyId::is_identity);
            rule = Rule { resources: earlier.resources, keys };
        }
        joined.push(rule);
    }
    joined
}
