//! The rules with which webhooks and policies select requests by operation, resource and scope.

use coffer_auth::ports::Operation;
use coffer_types::Value;
use coffer_types::meta::GroupVersionKind;

/// One rule of a webhook or a policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Rule {
    groups: Vec<String>,
    versions: Vec<String>,
    /// Pairs of a resource and a subresource. The subresource is empty if the rule names none.
    resources: Vec<(String, String)>,
    operations: Vec<String>,
    scope: String,
    /// The object names that the rule is limited to. An empty list matches every name.
    names: Vec<String>,
}

/// The properties of a request that a [`Rule`] is matched against.
#[derive(Debug, Clone, Copy)]
pub(super) struct RuleInput<'a> {
    pub(super) operation: &'a str,
    pub(super) group: &'a str,
    pub(super) version: &'a str,
    pub(super) resource: &'a str,
    pub(super) subresource: &'a str,
    /// The object's namespace. For a Namespace, this is its own name.
    pub(super) namespace: &'a str,
    pub(super) name: &'a str,
}

/// The resource and kind under which a request is presented to a webhook or policy.
///
/// They differ from those that the client used when a rule has matched an equivalent resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Invocation {
    /// The group, version and plural name of the resource that matched.
    pub(super) resource: [String; 3],
    /// The kind to which objects are converted before the webhook or policy sees them.
    pub(super) kind: GroupVersionKind,
}

impl Rule {
    pub(super) fn of(rule: &Value) -> Self {
        let strings = |field: &str| -> Vec<String> {
            rule.items_at(&[field]).iter().filter_map(Value::as_str).map(str::to_owned).collect()
        };
        let split = |resource: String| match resource.split_once('/') {
            Some((resource, subresource)) => (resource.to_owned(), subresource.to_owned()),
            None => (resource, String::new()),
        };

        Self {
            groups: strings("apiGroups"),
            versions: strings("apiVersions"),
            resources: strings("resources").into_iter().map(split).collect(),
            operations: strings("operations"),
            scope: rule.str_at(&["scope"]).to_owned(),
            names: strings("resourceNames"),
        }
    }

    pub(super) fn matches(&self, input: &RuleInput<'_>) -> bool {
        let covers = |pattern: &str, value: &str| pattern == "*" || pattern == value;
        let any_covers = |patterns: &[String], value: &str| patterns.iter().any(|it| covers(it, value));

        let matches_name = self.names.is_empty() || self.names.iter().any(|name| name == input.name);
        let matches_resource = self.resources.iter().any(|(resource, subresource)| {
            covers(resource, input.resource) && covers(subresource, input.subresource)
        });
        self.matches_scope(input)
            && matches_name
            && matches_resource
            && any_covers(&self.operations, input.operation)
            && any_covers(&self.groups, input.group)
            && any_covers(&self.versions, input.version)
    }

    fn matches_scope(&self, input: &RuleInput<'_>) -> bool {
        let is_namespace = (input.group, input.version, input.resource) == ("", "v1", "namespaces");
        let is_cluster_scoped = is_namespace || input.namespace.is_empty();
        match self.scope.as_str() {
            "" | "*" => true,
            "Namespaced" => !is_cluster_scoped,
            "Cluster" => is_cluster_scoped,
            _ => false,
        }
    }
}

/// Returns the name of an operation as it appears in rules, AdmissionReviews and metrics.
pub(super) fn operation_name(operation: Operation) -> &'static str {
    match operation {
        Operation::Create => "CREATE",
        Operation::Update => "UPDATE",
        Operation::Delete => "DELETE",
        Operation::Connect => "CONNECT",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(text: &str) -> Rule {
        Rule::of(&coffer_types::codec::yaml::decode_untyped(text.as_bytes()).expect("YAML").object)
    }

    /// Cases of upstream's TestGroup, TestVersion, TestOperation, TestResource and TestScope.
    #[test]
    fn rules_match_as_upstream() {
        let all = RuleInput {
            operation: "CREATE",
            group: "g",
            version: "v",
            resource: "r",
            subresource: "",
            namespace: "ns",
            name: "b",
        };
        let sub = RuleInput { subresource: "exec", ..all };
        let wild = |resources: &str| {
            rule(&format!(
                "{{apiGroups: ['*'], apiVersions: ['*'], operations: ['*'], resources: {resources}}}"
            ))
        };

        for (rule, input, expected) in [
            (rule("{apiGroups: ['*'], apiVersions: [v], operations: [CREATE], resources: [r]}"), all, true),
            (rule("{apiGroups: [g1, g], apiVersions: [v], operations: [CREATE], resources: [r]}"), all, true),
            (rule("{apiGroups: [g1], apiVersions: [v], operations: [CREATE], resources: [r]}"), all, false),
            (
                rule("{apiGroups: [g], apiVersions: [v1, v2], operations: [CREATE], resources: [r]}"),
                all,
                false,
            ),
            (rule("{apiGroups: [g], apiVersions: [v], operations: [UPDATE], resources: [r]}"), all, false),
            (
                rule("{apiGroups: [g], apiVersions: [v], operations: [UPDATE, '*'], resources: [r]}"),
                all,
                true,
            ),
            (wild("['*']"), all, true),
            (wild("['*']"), sub, false),
            (wild("['*/*']"), all, true),
            (wild("['*/*']"), sub, true),
            (wild("['r/*']"), sub, true),
            (wild("['r/*']"), all, true),
            (wild("['r']"), sub, false),
            (wild("['*/exec']"), sub, true),
            (wild("['*/exec']"), all, false),
            (wild("['x/exec', 'r/exec']"), sub, true),
            (wild("[]"), all, false),
            (wild("[r], resourceNames: [a, b]"), all, true),
            (wild("[r], resourceNames: [a]"), all, false),
        ] {
            assert_eq!(rule.matches(&input), expected, "{rule:?} {input:?}");
        }
    }

    #[test]
    fn a_namespace_is_of_the_cluster() {
        let scoped = |scope: &str| {
            rule(&format!(
                "{{apiGroups: [''], apiVersions: ['*'], operations: ['*'], resources: ['*'], scope: '{scope}'}}"
            ))
        };
        let input = |resource: &'static str, namespace: &'static str| RuleInput {
            operation: "CREATE",
            group: "",
            version: "v1",
            resource,
            subresource: "",
            namespace,
            name: "b",
        };
        for (scope, resource, namespace, expected) in [
            ("*", "secrets", "ns", true),
            ("*", "nodes", "", true),
            ("Namespaced", "secrets", "ns", true),
            ("Namespaced", "nodes", "", false),
            ("Namespaced", "namespaces", "ns", false),
            ("Cluster", "secrets", "ns", false),
            ("Cluster", "nodes", "", true),
            ("Cluster", "namespaces", "ns", true),
            ("Other", "nodes", "", false),
        ] {
            let found = scoped(scope).matches(&input(resource, namespace));
            assert_eq!(found, expected, "{scope} {resource} {namespace}");
        }
    }
}
