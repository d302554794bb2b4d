//! A record of the rules that outlives the process, and the rules that a later replicator inherits from it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Defaults, Rule, RuleKind, Rules};

/// The origin of a rule that the replicator of the opposite direction had.
pub(super) const INHERITED: &str = "inherited";

/// What a set of rules replicates, regardless of their order and of where they were written.
///
/// Its patterns take at most 1 MiB, and as much again for each scope that was inherited.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Record", into = "Record")]
pub(in crate::sync) struct Scope(Rules);

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Record {
    root: String,
    defaults: Defaults,
    local_namespaces: BTreeSet<String>,
    protected: BTreeSet<String>,
    rules: BTreeSet<(RuleKind, String)>,
}

impl Scope {
    /// The built-in scope of the first release, whose checkpoints record none.
    pub(in crate::sync) fn released(root: &str) -> Self {
        Rules { defaults: Defaults::FirstRelease, ..Rules::builtin(root) }.scope()
    }

    /// Rules that replicate the same keys.
    pub(in crate::sync) fn into_rules(mut self) -> Rules {
        self.0.rules.iter_mut().for_each(|rule| "the replicator's rules".clone_into(&mut rule.origin));
        self.0
    }

    /// Whether the key is replicated.
    pub(in crate::sync) fn copies(&self, key: &[u8]) -> bool {
        self.0.copies(key)
    }
}

impl Rules {
    pub(in crate::sync) fn scope(&self) -> Scope {
        Record::from(Scope(self.clone())).into()
    }

    /// Adds the ignore rules and local namespaces of `scope`.
    ///
    /// A sync rule with the same pattern, or for the same Namespace object, cancels an inherited one.
    pub(in crate::sync) fn inheriting(mut self, scope: &Scope) -> Self {
        let known: BTreeSet<_> = self.rules.iter().map(|rule| (rule.kind, rule.pattern.clone())).collect();
        let is_new =
            |rule: &&Rule| !rule.kind.copies() && !known.contains(&(rule.kind, rule.pattern.clone()));
        let ignored = scope.0.rules.iter().filter(is_new);
        self.rules.extend(ignored.map(|rule| Rule { origin: INHERITED.to_owned(), ..rule.clone() }));
        for name in &scope.0.local_namespaces {
            if !self.local_namespaces.contains(name) {
                self.local_namespaces.push(name.clone());
                self.inherited_namespaces.push(name.clone());
            }
        }
        self.cancel_inherited();
        self
    }

    pub(super) fn cancel_inherited(&mut self) {
        let synced = self.rules.iter().filter(|rule| rule.kind.copies());
        let synced: BTreeSet<String> = synced.map(|rule| rule.pattern.clone()).collect();
        self.rules.retain(|rule| rule.origin != INHERITED || !synced.contains(&rule.pattern));
        let is_synced = |name: &mut String| synced.contains(&format!("{}namespaces/{name}", self.root));
        for name in self.inherited_namespaces.extract_if(.., is_synced) {
            self.local_namespaces.retain(|local| *local != name);
        }
    }
}

impl From<Scope> for Record {
    fn from(Scope(rules): Scope) -> Self {
        Self {
            root: rules.root,
            defaults: rules.defaults,
            local_namespaces: rules.local_namespaces.into_iter().collect(),
            protected: rules.protected.into_iter().collect(),
            rules: rules.rules.into_iter().map(|rule| (rule.kind, rule.pattern)).collect(),
        }
    }
}

impl From<Record> for Scope {
    fn from(Record { root, defaults, local_namespaces, protected, rules }: Record) -> Self {
        let rules = rules.into_iter().filter(|(_, pattern)| pattern.starts_with(&root));
        Self(Rules {
            rules: rules.map(|(kind, pattern)| Rule { kind, pattern, origin: String::new() }).collect(),
            local_namespaces: local_namespaces.into_iter().collect(),
            inherited_namespaces: Vec::new(),
            protected: protected.into_iter().collect(),
            defaults,
            root,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOT: &str = "/registry/";

    #[test]
    fn a_scope_survives_storage_and_ignores_order_and_origin() {
        let rules = |provider, text| Rules::builtin(ROOT).with(provider, "ignore-equal.txt", text).unwrap();
        let scope = rules("one", "/registry/roles/a/x\n/registry/roles/a/y").scope();
        assert_eq!(scope, rules("other", "/registry/roles/a/y\n/registry/roles/a/x").scope());
        assert_ne!(scope, rules("one", "/registry/roles/a/x").scope());
        let stored: Scope = serde_json::from_slice(&serde_json::to_vec(&scope).unwrap()).unwrap();
        assert_eq!(stored, scope);
        assert!(!stored.copies(b"/registry/roles/a/x") && stored.copies(b"/registry/roles/a/z"));
    }

    #[test]
    fn the_first_release_copied_volumes_and_jobs() {
        let copies = |key: &str| Scope::released(ROOT).copies(format!("{ROOT}{key}").as_bytes());
        let keys = ["persistentvolumes/pv", "jobs/shop/a", "pods/shop/a", "secrets/default/a"];
        assert_eq!(keys.map(copies), [true, true, false, false]);
    }

    #[test]
    fn inherited_rules_apply_until_a_sync_rule_cancels_them() {
        let old = Rules::new(ROOT, ["site"].into_iter());
        let old = old.with("test", "ignore-equal.txt", "/registry/secrets/shop/site").unwrap().scope();
        let rules = Rules::builtin(ROOT).inheriting(&old);
        let keys: [&[u8]; 2] = [b"/registry/secrets/shop/site", b"/registry/secrets/site/a"];
        assert_eq!(
            keys.map(|key| rules.explain(key)).map(|it| (it.replicated, it.origin)),
            [(false, INHERITED); 2]
        );
        assert_eq!(rules.clone().inheriting(&old), rules);
        let rules =
            rules.with("test", "sync-equal.txt", "/registry/secrets/shop/site\n/registry/namespaces/site");
        assert_eq!(keys.map(|key| rules.as_ref().unwrap().copies(key)), [true; 2]);
    }
}
