//! The rules as they are recorded in the target, so that a later process can compare its own with them.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::inherit::InheritedSettings;
use super::{Defaults, Preset, Rule, RuleKind, Rules};

/// The [`Rule::origin`] of a replication rule that was read back from a site's etcd, where its file is not stored.
const RECORDED: &str = "a recorded rule";

/// What a set of rules replicates, regardless of their order and of the files or ConfigMaps that they are in.
///
/// Its patterns take at most 1 MiB, and as much again for each scope that was inherited.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredScope", into = "StoredScope")]
pub(in crate::sync) struct Scope(Rules);

/// The JSON form of a [`Scope`].
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct StoredScope {
    root: String,
    preset: Option<Preset>,
    defaults: Defaults,
    local_namespaces: BTreeSet<String>,
    protected: BTreeSet<String>,
    rules: BTreeSet<(RuleKind, String)>,
    /// The entries of `rules` that came only from ConfigMaps, and not from flags.
    #[serde(default)]
    mapped: BTreeSet<(RuleKind, String)>,
    #[serde(default)]
    inherited: InheritedSettings,
}

impl Scope {
    /// Returns the built-in replication rules of Coffer's first release, which did not record its rules in etcd.
    pub(in crate::sync) fn of_first_release(root: &str) -> Self {
        Rules { defaults: Defaults::FirstRelease, ..Rules::builtin(root) }.scope()
    }

    /// Returns rules that replicate exactly the keys of this scope.
    pub(in crate::sync) fn rules(&self) -> &Rules {
        &self.0
    }

    /// Returns only the rules that the replicator's flags gave it, without inherited ones and those of ConfigMaps.
    pub(in crate::sync) fn flags(&self) -> Rules {
        let mut rules = self.0.clone().with_inherited(InheritedSettings::new());
        rules.rules.retain(|rule| !rule.mapped);
        rules
    }

    /// Whether the key is replicated.
    pub(in crate::sync) fn copies(&self, key: &[u8]) -> bool {
        self.0.copies(key)
    }
}

impl Rules {
    pub(in crate::sync) fn scope(&self) -> Scope {
        StoredScope::from(Scope(self.clone())).into()
    }
}

impl From<Scope> for StoredScope {
    fn from(Scope(rules): Scope) -> Self {
        let [given, mapped]: [BTreeSet<_>; 2] = [false, true].map(|mapped| {
            let own = rules.own_rules().filter(|rule| rule.mapped == mapped);
            own.map(|rule| (rule.kind, rule.pattern.clone())).collect()
        });
        Self {
            rules: &given | &mapped,
            mapped: &mapped - &given,
            root: rules.root,
            preset: Some(rules.preset),
            defaults: rules.defaults,
            local_namespaces: rules.own_namespaces.into_iter().collect(),
            protected: rules.protected.into_iter().collect(),
            inherited: rules.inherited_settings,
        }
    }
}

impl From<StoredScope> for Scope {
    fn from(stored: StoredScope) -> Self {
        let StoredScope { root, preset, defaults, local_namespaces, protected, rules, mapped, inherited } =
            stored;
        let rules = rules.into_iter().filter(|(_, pattern)| pattern.starts_with(&root));
        let rule = |entry: (RuleKind, String)| Rule {
            mapped: mapped.contains(&entry),
            ..Rule::new(entry.0, entry.1, RECORDED)
        };
        let own = Rules {
            rules: rules.map(rule).collect(),
            local_namespaces: Vec::new(),
            own_namespaces: local_namespaces.into_iter().collect(),
            inherited_settings: InheritedSettings::new(),
            protected: protected.into_iter().collect(),
            preset: preset.unwrap_or(Preset::Legacy),
            defaults,
            root,
        };
        Self(own.with_inherited(inherited))
    }
}

#[cfg(test)]
mod tests {
    use super::super::INHERITED;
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
    fn a_rule_that_was_deleted_from_a_config_map_is_no_omitted_flag() {
        let key = "/registry/secrets/default/a";
        let plain = Rules::builtin(ROOT);
        let given = plain.clone().with("directory", "sync-equal.txt", key).unwrap();
        for (rules, dropped) in [(&plain, vec![]), (&given, vec![key])] {
            let scope = rules.clone().with_mapped("map", "sync-equal.txt", key).unwrap().scope();
            assert_eq!(plain.dropped_since(&scope), dropped);
            assert_eq!(scope.flags().scope(), rules.scope());
        }
    }

    #[test]
    fn the_first_release_copied_volumes_and_jobs() {
        let copies = |key: &str| Scope::of_first_release(ROOT).copies(format!("{ROOT}{key}").as_bytes());
        let keys = ["persistentvolumes/pv", "jobs/shop/a", "pods/shop/a", "secrets/default/a"];
        assert_eq!(keys.map(copies), [true, true, false, false]);
    }

    #[test]
    fn inherited_rules_apply_until_a_sync_rule_cancels_them() {
        let old = Rules::new(ROOT, ["site"].into_iter());
        let old = old.with("test", "ignore-equal.txt", "/registry/secrets/shop/site").unwrap().scope();
        let rules = Rules::builtin(ROOT).inheriting(&old, "b", "a");
        let keys: [&[u8]; 2] = [b"/registry/secrets/shop/site", b"/registry/secrets/site/a"];
        assert_eq!(
            keys.map(|key| rules.explain(key)).map(|decision| (decision.replicated, decision.origin)),
            [(false, INHERITED); 2]
        );
        assert_eq!(rules.clone().inheriting(&old, "b", "a"), rules);

        let rules =
            rules.with("test", "sync-equal.txt", "/registry/secrets/shop/site\n/registry/namespaces/site");
        let rules = rules.unwrap().inheriting(&old, "b", "a");
        assert_eq!(keys.map(|key| rules.copies(key)), [true; 2]);
    }
}
