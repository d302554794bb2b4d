//! Combines a Standby's own settings with those that the source had as a Standby.
//!
//! | The new Standby has | Result |
//! |---|---|
//! | the default `--local-namespaces` | The inherited list replaces it. |
//! | another list | The namespaces of both lists stay local. A default list is not inherited. |
//! | an ignore rule or local namespace that the old one lacked | It wins over an inherited sync rule. |
//! | an allow list | It replaces an inherited allow list. |
//! | a sync rule with the key or prefix of an inherited ignore rule | It cancels that rule. |

use std::collections::{BTreeMap, BTreeSet};

use coffer_types::terminal::quote;
use serde::{Deserialize, Serialize};

use super::{Rule, RuleKind, Rules, Scope, only_adds};

/// The [`Rule::origin`] of a replication rule that was taken over from another site after a failover.
pub(super) const INHERITED: &str = "inherited";

/// The replication rules and unreplicated namespaces that were configured on one site.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Settings {
    /// The namespaces that are not replicated; `None` for the default list, which another site does not inherit.
    local_namespaces: Option<BTreeSet<String>>,
    rules: BTreeSet<(RuleKind, String)>,
}

/// The replication settings that were taken over from other sites, by the UID of their `kube-system` namespace.
pub(super) type InheritedSettings = BTreeMap<String, Settings>;

impl Rules {
    /// Returns the rules that were configured on this site.
    pub(super) fn own_rules(&self) -> impl Iterator<Item = &Rule> {
        self.rules.iter().filter(|rule| rule.origin != INHERITED)
    }

    fn own_settings(&self) -> Settings {
        let names = BTreeSet::from_iter(self.own_namespaces.iter().cloned());
        let is_default = names == BTreeSet::from_iter(self.preset.rules(&self.root, None).own_namespaces);
        Settings {
            local_namespaces: (!is_default).then_some(names),
            rules: self.own_rules().map(|rule| (rule.kind, rule.pattern.clone())).collect(),
        }
    }

    fn patterns(&self) -> BTreeSet<(RuleKind, &str)> {
        self.rules.iter().map(|rule| (rule.kind, rule.pattern.as_str())).collect()
    }

    /// Adds the settings that cluster `source` recorded in `scope` as a Standby, so that the same keys are replicated
    /// after a failover. Those that came from `target` are skipped.
    ///
    /// A sync rule of this site with the same pattern, or for the same Namespace object, cancels an inherited
    /// exclusion. In any other conflict, the key stays local.
    pub(in crate::sync) fn inheriting(self, scope: &Scope, source: &str, target: &str) -> Self {
        let before = scope.rules();
        let rules = self.with_inherited(InheritedSettings::new());
        let mut inherited_settings = before.inherited_settings.clone();
        inherited_settings.remove(target);
        inherited_settings.insert(source.to_owned(), before.own_settings());

        let own = rules.own_settings();
        let known = before.patterns();
        let root = &rules.root;
        let is_synced = |pattern: &str| {
            [RuleKind::SyncEqual, RuleKind::SyncPrefix]
                .iter()
                .any(|kind| own.rules.contains(&(*kind, pattern.into())))
        };
        // An inherited sync rule yields only to new exclusions. It stays an exception to one that both sites have.
        let is_new =
            |rule: &&Rule| !rule.kind.copies() && !known.contains(&(rule.kind, rule.pattern.as_str()));
        let ignored: Vec<&Rule> = rules.rules.iter().filter(is_new).collect();
        let is_kept_local = |key: &[u8]| {
            let namespace = rules.local_namespace(key).filter(|_| own.local_namespaces.is_some());
            ignored.iter().any(|rule| rule.matches(key))
                || (namespace.is_some() && before.local_namespace(key).is_none())
        };
        let has_allow_list = rules.has_allow_list();
        let applies = |(kind, pattern): &(RuleKind, String)| match kind {
            RuleKind::IgnoreEqual | RuleKind::IgnorePrefix => !is_synced(pattern),
            RuleKind::SyncEqual => !is_kept_local(pattern.as_bytes()),
            RuleKind::SyncPrefix => !has_allow_list || pattern.strip_prefix(root).is_some_and(only_adds),
        };

        for settings in inherited_settings.values_mut() {
            settings.rules.retain(|rule| !own.rules.contains(rule) && applies(rule));
            if let Some(names) = &mut settings.local_namespaces {
                names.retain(|name| !is_synced(&format!("{root}namespaces/{name}")));
            }
        }
        inherited_settings
            .retain(|_, settings| settings.local_namespaces.is_some() || !settings.rules.is_empty());
        rules.with_inherited(inherited_settings)
    }

    /// Replaces the inherited settings, and recomputes the rules and local namespaces that are in effect.
    pub(super) fn with_inherited(mut self, inherited_settings: InheritedSettings) -> Self {
        self.rules.retain(|rule| rule.origin != INHERITED);
        let rules: BTreeSet<_> = inherited_settings.values().flat_map(|settings| &settings.rules).collect();
        for (kind, pattern) in rules.into_iter().filter(|(_, pattern)| pattern.starts_with(&self.root)) {
            self.rules.push(Rule::new(*kind, pattern.clone(), INHERITED));
        }

        let lists: Vec<_> =
            inherited_settings.values().filter_map(|settings| settings.local_namespaces.as_ref()).collect();
        self.local_namespaces = if lists.is_empty() || self.own_settings().local_namespaces.is_some() {
            self.own_namespaces.clone()
        } else {
            self.preset.rules(&self.root, Some("")).own_namespaces
        };
        for name in lists.into_iter().flatten() {
            if !self.local_namespaces.contains(name) {
                self.local_namespaces.push(name.clone());
            }
        }
        Self { inherited_settings, ..self }
    }

    /// Keeps this site's own settings, and replaces the ones taken over from other sites with those of `other`.
    pub(in crate::sync) fn with_inherited_of(self, other: &Self) -> Self {
        self.with_inherited(other.inherited_settings.clone())
    }

    /// Describes each effective setting that was taken over from the source's time as a Standby.
    pub(in crate::sync) fn inherited(&self) -> Vec<String> {
        let rules = self.rules.iter().filter(|rule| rule.origin == INHERITED).map(Rule::describe);
        let own = &self.own_namespaces;
        let all = &self.local_namespaces;
        let local = all.iter().filter(|name| !own.contains(name)).map(|name| format!("namespace {name}"));
        let shared = own.iter().filter(|name| !all.contains(name));
        let shared = shared.map(|name| format!("namespace {name} (replicated)"));
        rules.chain(local).chain(shared).collect()
    }

    /// Returns the namespaces and patterns that the previous replicator's flags selected, as `scope` records, and
    /// nothing selects now.
    ///
    /// A flag may have been omitted by mistake. An ignore rule or a list of namespaces is deliberate, so it is skipped.
    pub(in crate::sync) fn dropped_since(&self, scope: &Scope) -> Vec<String> {
        let before = scope.rules();
        let kept = self.patterns();
        let had_list = before.own_settings().local_namespaces.is_some();
        let names =
            self.local_by_default().filter(|name| had_list && !before.local_namespaces.contains(name));

        let is_dropped = |rule: &&Rule| {
            let key = rule.pattern.as_bytes();
            let was_sync_flag = rule.kind.copies() && !rule.mapped;
            let is_ignored =
                || self.rules.iter().any(|own| !own.kind.copies() && own.pattern == rule.pattern);
            was_sync_flag
                && !kept.contains(&(rule.kind, rule.pattern.as_str()))
                && before.copies(key)
                && !self.copies(key)
                && !is_ignored()
        };
        let patterns = before.own_rules().filter(is_dropped).map(|rule| rule.pattern.clone());
        names.map(|name| format!("{}namespaces/{name}", self.root)).chain(patterns).collect()
    }

    /// Returns the namespaces that are left out of replication only because `--local-namespaces` was not given.
    pub(in crate::sync) fn local_by_default(&self) -> impl Iterator<Item = &String> {
        let omitted = self.own_settings().local_namespaces.is_none();
        self.local_namespaces.iter().filter(move |name| omitted && !self.preset.reserves(name))
    }

    /// Names the flags that a replicator needs for these rules.
    pub(in crate::sync) fn describe_flags(&self) -> String {
        let names = self.own_settings().local_namespaces.map(|mut names| {
            names.retain(|name| !self.preset.reserves(name));
            format!("--local-namespaces {}", quote(&Vec::from_iter(names).join(",")))
        });
        let mut given = self.own_rules().filter(|rule| !rule.mapped).map(Rule::describe);
        let directory =
            given.next().map(|first| format!("--rules-dir with {first} and {} more", given.count()));

        let flags = Vec::from_iter(names.into_iter().chain(directory));
        if flags.is_empty() {
            "neither --local-namespaces nor --rules-dir".to_owned()
        } else {
            flags.join(", and ")
        }
    }

    /// Returns one sentence for each setting that leaves out something which was replicated while the sites had the
    /// opposite roles. `scope` has the rules of that time.
    pub(in crate::sync) fn lost_since(&self, scope: &Scope, target: &str) -> Vec<String> {
        let before = scope.rules();
        let old = before.patterns();
        let new = self.patterns();

        let names = self.local_namespaces.iter().filter(|name| !before.local_namespaces.contains(name));
        let mut lost: Vec<String> =
            names.map(|name| format!("namespace {name}, which is local here")).collect();

        let synced: Vec<&Rule> = before.rules.iter().filter(|rule| rule.kind.copies()).collect();
        for rule in self.rules.iter().filter(|rule| !rule.kind.copies()) {
            let is_new = !old.contains(&(rule.kind, rule.pattern.as_str()));
            let covers_sync_rule = || synced.iter().any(|sync| rule.matches(sync.pattern.as_bytes()));
            if is_new && (before.copies(rule.pattern.as_bytes()) || covers_sync_rule()) {
                lost.push(format!("{}, which {} ignores", rule.pattern, rule.origin));
            }
        }

        let was_own = |rule: &Rule| {
            let own_before = before.inherited_settings.get(target);
            own_before.is_some_and(|settings| settings.rules.contains(&(rule.kind, rule.pattern.clone())))
        };
        for rule in synced.into_iter().filter(|rule| !new.contains(&(rule.kind, rule.pattern.as_str()))) {
            if !was_own(rule) && !self.copies(rule.pattern.as_bytes()) {
                lost.push(format!("keys that only {} selected", rule.describe()));
            }
        }

        if let Some(first) = self.allow_list().filter(|_| before.allow_list().is_none()) {
            lost.push(format!("keys outside the allow list at {}", first.origin));
        }

        lost.iter()
            .map(|what| format!("No longer replicated, unlike in the opposite direction: {what}."))
            .collect()
    }
}

impl Rule {
    fn describe(&self) -> String {
        format!("{} ({})", self.pattern, self.kind.file())
    }
}
