//! Fills the rules of aggregated ClusterRoles from the roles that they select.

use std::collections::{BTreeMap, BTreeSet};

use coffer_auth::authz::bootstrap::{GROUP, aggregate};
use coffer_auth::ports::{Change, GroupResource, ServedResource};
use coffer_lang::label_selector::LabelSelector;
use coffer_types::codec::json;
use coffer_types::meta::Meta as _;
use coffer_types::{Map, Value};

use super::{Action, Controller, Edit, Event, Key, OptionalController, Target, queue};

/// The controller that fills the rules of aggregated ClusterRoles from the roles that they select.
#[derive(Default)]
pub(super) struct RoleAggregation {
    /// Every ClusterRole, by name.
    roles: BTreeMap<String, Role>,
    /// The names of the roles that have an aggregation rule.
    aggregated: BTreeSet<String>,
}

/// A cached ClusterRole. It is kept as JSON, because few roles take part in an aggregation and decoded rules are much
/// larger.
struct Role {
    labels: Map,
    /// The selectors of the role's aggregation rule, if it has one.
    selectors: Option<Vec<LabelSelector>>,
    json: Box<[u8]>,
}

fn entry(role: &Value) -> (String, Role) {
    let selectors = role.at(&["aggregationRule", "clusterRoleSelectors"]).and_then(Value::as_array);
    let parse = |selector| LabelSelector::from_object(Some(selector)).ok();
    let selectors = selectors.map(|selectors| selectors.iter().filter_map(parse).collect());
    let mut json = Vec::new();
    json::encode_untyped(role, &mut json);
    (role.name().to_owned(), Role { labels: role.labels().clone(), selectors, json: json.into() })
}

impl Role {
    fn selects(&self, other: &Self) -> bool {
        self.selectors.iter().flatten().any(|selector| selector.matches(&other.labels))
    }

    fn decode(&self) -> Option<Value> {
        Some(json::decode_untyped(&self.json).ok()?.object)
    }
}

impl RoleAggregation {
    /// Replaces or removes a role. Returns the aggregated roles that this concerns: itself, and those that select its
    /// old or its new state.
    fn replace(&mut self, name: String, new: Option<Role>) -> Vec<Action> {
        let old = self.roles.remove(&name);
        self.aggregated.remove(&name);
        let selects_it =
            |aggregated: &&String| old.iter().chain(&new).any(|role| self.roles[*aggregated].selects(role));
        let mut keys = Vec::from_iter(self.aggregated.iter().filter(selects_it).map(|name| Key::named(name)));

        if let Some(role) = new {
            if role.selectors.is_some() {
                keys.push(Key::named(&name));
                self.aggregated.insert(name.clone());
            }
            self.roles.insert(name, role);
        }
        queue(keys)
    }

    /// Returns the edit that completes the rules of a role. There is none if a role that it selects cannot be decoded,
    /// because a partial set would drop rules.
    fn complete(&self, name: &str) -> Option<Action> {
        let role = self.roles.get(name)?;
        let parts = self.roles.values().filter(|other| role.selects(other));
        let parts: Vec<Value> = parts.map(Role::decode).collect::<Option<_>>()?;
        let role = role.decode()?;
        let rules = aggregate(&role, parts.iter())?;
        Some(Action::Edit(Target::of(&cluster_roles(), &role), Edit::Set("rules", Value::from(rules))))
    }
}

fn cluster_roles() -> GroupResource {
    GroupResource::new(GROUP, "clusterroles")
}

impl Controller for RoleAggregation {
    fn name(&self) -> &'static str {
        "cluster-role-aggregation"
    }

    fn watches(&self, _served: &[ServedResource]) -> Vec<GroupResource> {
        vec![cluster_roles()]
    }

    fn optional(&self) -> Option<OptionalController> {
        Some(OptionalController::RoleAggregation)
    }

    fn step(&mut self, event: Event) -> Vec<Action> {
        match event {
            Event::Changed(_, Change::Applied(role)) => {
                let (name, role) = entry(&role);
                return self.replace(name, Some(role));
            }
            Event::Changed(_, Change::Deleted(role)) => return self.replace(role.name().to_owned(), None),
            Event::Changed(_, Change::Reset(roles)) => {
                self.roles = roles.iter().map(entry).collect();
                let aggregated = self.roles.iter().filter(|(_, role)| role.selectors.is_some());
                self.aggregated = aggregated.map(|(name, _)| name.clone()).collect();
            }
            _ => {}
        }
        queue(self.aggregated.iter().map(|name| Key::named(name)))
    }

    fn reconcile(&self, key: &Key) -> Vec<Action> {
        self.complete(&key.name).into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use coffer_types::codec::yaml;

    use super::super::tests::act;
    use super::*;

    fn object(text: &str) -> Value {
        yaml::decode_untyped(format!("---\n{text}").as_bytes()).unwrap().object
    }

    #[test]
    fn rules_follow_the_labels_and_deletion_of_selected_roles() {
        let part = |name: &str, label: &str| {
            object(&format!(
                "{{metadata: {{name: {name}, labels: {{to: {label}}}}}, rules: [{{verbs: [{name}]}}]}}"
            ))
        };
        let all = object(
            "{metadata: {name: all}, rules: [{verbs: [old]}], \
             aggregationRule: {clusterRoleSelectors: [{matchLabels: {to: all}}]}}",
        );
        let mut controller = RoleAggregation::default();
        for (change, expected) in [
            (Change::Reset(vec![all, part("b", "all"), part("a", "other")]), "[{verbs: [b]}]"),
            (Change::Applied(Box::new(part("a", "all"))), "[{verbs: [a]}, {verbs: [b]}]"),
            (Change::Applied(Box::new(part("b", "other"))), "[{verbs: [a]}]"),
            (Change::Deleted(Box::new(part("a", "all"))), "[]"),
        ] {
            let actions = act(&mut controller, Event::Changed(cluster_roles(), change));
            let [Action::Edit(target, Edit::Set("rules", rules))] = &actions[..] else {
                panic!("{expected}")
            };
            assert_eq!(target.name, "all");
            assert!(Some(rules) == object(&format!("{{rules: {expected}}}")).get("rules"), "{expected}");
        }
    }
}
