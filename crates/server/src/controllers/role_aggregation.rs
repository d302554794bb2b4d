//! Fills the rules of aggregated ClusterRoles from the roles that they select.

use std::collections::BTreeMap;

use coffer_auth::authz::bootstrap::{GROUP, aggregate};
use coffer_auth::ports::{Change, GroupResource, ServedResource};
use coffer_lang::label_selector::LabelSelector;
use coffer_types::codec::json;
use coffer_types::meta::Meta as _;
use coffer_types::{Map, Value};

use super::{Action, Controller, Edit, Event, OptionalController, Target};

/// The controller that fills the rules of aggregated ClusterRoles from the roles that they select.
#[derive(Default)]
pub(super) struct RoleAggregation {
    /// Every ClusterRole, by name.
    roles: BTreeMap<String, Role>,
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

impl RoleAggregation {
    /// Decodes the aggregated roles and the roles that they select. Returns `None` if any fails, because a partial
    /// set would drop rules.
    fn participants(&self) -> Option<Vec<Value>> {
        let selectors: Vec<_> =
            self.roles.values().flat_map(|role| role.selectors.iter().flatten()).collect();
        let takes_part = |role: &&Role| {
            role.selectors.is_some() || selectors.iter().any(|selector| selector.matches(&role.labels))
        };
        let decode = |role: &Role| Some(json::decode_untyped(&role.json).ok()?.object);
        self.roles.values().filter(takes_part).map(decode).collect()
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
            Event::Changed(_, Change::Reset(roles)) => self.roles = roles.iter().map(entry).collect(),
            Event::Changed(_, Change::Applied(role)) => self.roles.extend([entry(&role)]),
            Event::Changed(_, Change::Deleted(role)) => drop(self.roles.remove(role.name())),
            _ => {}
        }

        let roles = self.participants().unwrap_or_default();
        let complete = |role: &Value| {
            let rules = aggregate(role, roles.iter())?;
            Some(Action::Edit(Target::of(&cluster_roles(), role), Edit::Set("rules", Value::from(rules))))
        };
        roles.iter().filter_map(complete).collect()
    }
}

#[cfg(test)]
mod tests {
    use coffer_types::codec::yaml;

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
            let actions = controller.step(Event::Changed(cluster_roles(), change));
            let [Action::Edit(target, Edit::Set("rules", rules))] = &actions[..] else {
                panic!("{expected}")
            };
            assert_eq!(target.name, "all");
            assert!(Some(rules) == object(&format!("{{rules: {expected}}}")).get("rules"), "{expected}");
        }
    }
}
