//! An EncryptionConfiguration without its secrets, and the plan that changes it.

use serde::{Deserialize, Serialize};

pub use crate::key_file::layout::{KeyId, Rule};
use crate::key_file::layout::{breadth, selector};
pub(super) use crate::key_file::layout::{covers, distinct, keys_for, names, prefix_of, revision_of};

/// The changes that the key manager wants in every node's EncryptionConfiguration. A key that it does not mention
/// stays.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Plan {
    /// Increases with each change of the plan. While it is 0, the agents only report their files.
    pub generation: u64,
    /// The resources whose rules are changed.
    pub resources: Vec<String>,
    /// The keys that each rule for `resources` must have, newest first.
    pub keys: Vec<KeyId>,
    /// The write key. Without one, each rule keeps its own.
    pub write: Option<KeyId>,
    /// The keys to remove.
    pub remove: Vec<KeyId>,
}

impl Plan {
    /// Returns the rules after the change. Applying a plan twice changes nothing more.
    pub fn apply(&self, rules: &[Rule]) -> Vec<Rule> {
        let mut rules = rules.to_vec();
        add_plaintext_rules(&mut rules, &self.resources);
        let change = |rule: &Rule| {
            if !is_managed(rule, &rules, &self.resources) {
                return rule.clone();
            }

            let write = self.write.as_ref().or(rule.keys.first());
            let kept = rule.keys.iter().filter(|key| !self.remove.contains(key));
            Rule {
                resources: rule.resources.clone(),
                keys: distinct(write.into_iter().chain(&self.keys).chain(kept)),
            }
        };
        rules.iter().map(change).collect()
    }
}

/// Adds a plaintext rule for the resources that no rule covers. Wildcards go last, because they mask later rules.
fn add_plaintext_rules(rules: &mut Vec<Rule>, resources: &[String]) {
    let uncovered = resources.iter().filter(|name| selector(rules, name).is_none());
    let uncovered = distinct(uncovered);
    for level in 0..=2 {
        let resources: Vec<String> =
            uncovered.iter().filter(|name| breadth(name) == level).cloned().collect();
        if !resources.is_empty() {
            rules.push(Rule { resources, keys: vec![KeyId::default()] });
        }
    }
}

/// Returns the rules of an EncryptionConfiguration whose keys are rotated, because `resources` select them. A rule is
/// rotated as a whole, with all of its resources.
pub(super) fn managed<'a>(rules: &'a [Rule], resources: &'a [String]) -> impl Iterator<Item = &'a Rule> {
    rules.iter().filter(move |rule| is_managed(rule, rules, resources))
}

/// Whether key rotation covers `resource`: the rule that applies to it is among those that `resources` select.
pub(super) fn manages(rules: &[Rule], resources: &[String], resource: &str) -> bool {
    selector(rules, resource)
        .is_some_and(|name| managed(rules, resources).any(|rule| rule.resources.contains(name)))
}

fn is_managed(rule: &Rule, rules: &[Rule], resources: &[String]) -> bool {
    // A rule that has only identity exempts its resources from a wildcard.
    let encrypts = || !rule.keys.iter().all(KeyId::is_identity);
    resources.iter().any(|wanted| {
        let is_named = rule.resources.contains(wanted);
        let applies_to_wanted = || selector(rules, wanted).is_some_and(|name| rule.resources.contains(name));
        let is_covered_by_wanted = || rule.resources.iter().any(|name| covers(wanted, name));
        is_named || applies_to_wanted() || (is_covered_by_wanted() && encrypts())
    })
}
