//! Attribute-based access control: the JSON lines of `--authorization-policy-file`.

use serde_json::Value as Json;

use super::rule::Rule;
use crate::authn::ALL_AUTHENTICATED;
use crate::outbound::{boolean, string};
use crate::ports::{Attributes, Decision, UserInfo};

const V1BETA1: &str = "abac.authorization.kubernetes.io/v1beta1";
const V0: &str = "abac.authorization.kubernetes.io/v0";
const READ_VERBS: [&str; 3] = ["get", "list", "watch"];

/// The rules of an ABAC policy file (`--authorization-policy-file`).
#[derive(Debug)]
pub struct Abac(Vec<Policy>);

/// One rule of an ABAC policy file, which is one line of JSON.
#[derive(Debug)]
struct Policy {
    user: String,
    group: String,
    readonly: bool,
    api_group: String,
    resource: String,
    namespace: String,
    path: String,
}

impl Abac {
    /// Parses a policy file. An error names the line.
    pub fn parse(text: &str) -> Result<Self, String> {
        let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim).zip(1..);
        let rules = lines.filter(|(line, _)| !line.is_empty() && !line.starts_with('#'));
        let policies = rules
            .map(|(line, number)| Policy::parse(line).map_err(|error| format!("line {number}: {error}")));
        policies.collect::<Result<_, _>>().map(Self)
    }

    pub(super) fn decide(&self, attributes: &Attributes) -> Decision {
        if self.0.iter().any(|policy| policy.applies_to(&attributes.user) && policy.allows(attributes)) {
            Decision::Allow(String::new())
        } else {
            Decision::NoOpinion("No policy matched.".to_owned())
        }
    }

    pub(super) fn rules_for(&self, user: &UserInfo, namespace: &str) -> Vec<Rule> {
        let applicable =
            self.0.iter().filter(|policy| policy.applies_to(user) && covers(&policy.namespace, namespace));
        applicable.map(Policy::rule).collect()
    }
}

impl Policy {
    fn parse(line: &str) -> Result<Self, String> {
        let object = serde_json::from_str::<Json>(line).ok().filter(Json::is_object);
        let object = object.ok_or("each line must be one JSON object")?;
        let mut policy = match (string(&object["apiVersion"]), string(&object["kind"])) {
            (Some(V1BETA1), Some("Policy")) => Self::read(&object["spec"])?,
            // Read as an unversioned rule, a line with a `spec` would allow everything to every user.
            (Some("" | V0), Some("" | "Policy")) if object.get("spec").is_none() => {
                Self::read(&object)?.with_unversioned_defaults()
            }
            _ => return Err(format!("the rule must have apiVersion {V1BETA1} and kind Policy")),
        };

        if policy.user == "*" || policy.group == "*" {
            (policy.user, policy.group) = (String::new(), ALL_AUTHENTICATED.to_owned());
        }
        Ok(policy)
    }

    /// Reads the fields of a rule from its `spec`, or from the whole line if the rule is unversioned.
    fn read(fields: &Json) -> Result<Self, String> {
        let text = |key: &str| {
            string(&fields[key]).map(str::to_owned).ok_or_else(|| format!("{key} must be a string"))
        };
        Ok(Self {
            user: text("user")?,
            group: text("group")?,
            readonly: boolean(&fields["readonly"]).ok_or("readonly must be true or false")?,
            api_group: text("apiGroup")?,
            resource: text("resource")?,
            namespace: text("namespace")?,
            path: text("nonResourcePath")?,
        })
    }

    /// Fills in the wildcards of an ABAC rule in the old, unversioned format, where an absent field matches everything.
    fn with_unversioned_defaults(self) -> Self {
        let or_any = |value: String| if value.is_empty() { "*".to_owned() } else { value };
        Self {
            path: if self.namespace.is_empty() && self.resource.is_empty() { "*" } else { "" }.to_owned(),
            group: if self.user.is_empty() { or_any(self.group) } else { self.group },
            api_group: "*".to_owned(),
            resource: or_any(self.resource),
            namespace: or_any(self.namespace),
            ..self
        }
    }

    fn applies_to(&self, user: &UserInfo) -> bool {
        let in_group = user.groups.contains(&self.group);
        match (self.user.as_str(), self.group.as_str()) {
            ("", "") => false,
            ("", _) => in_group,
            (name, group) => name == user.name && (group.is_empty() || in_group),
        }
    }

    fn allows(&self, request: &Attributes) -> bool {
        if self.readonly && !READ_VERBS.contains(&request.verb.as_str()) {
            return false;
        }

        if request.resource_request {
            return covers(&self.namespace, &request.namespace)
                && covers(&self.resource, &request.resource)
                && covers(&self.api_group, &request.group);
        }

        self.path == request.path
            || (self.path.ends_with('*') && request.path.starts_with(self.path.trim_end_matches('*')))
    }

    fn rule(&self) -> Rule {
        let if_set = |value: &str| Vec::from_iter((!value.is_empty()).then(|| value.to_owned()));
        Rule {
            verbs: if self.readonly { READ_VERBS.map(str::to_owned).to_vec() } else { vec!["*".to_owned()] },
            api_groups: vec![self.api_group.clone()],
            resources: if_set(&self.resource),
            non_resource_urls: if_set(&self.path),
            ..Rule::default()
        }
    }
}

fn covers(pattern: &str, value: &str) -> bool {
    pattern == "*" || pattern == value
}
