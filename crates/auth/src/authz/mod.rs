//! Authorization: decides whether a user may make a request.
//!
//! Each authorizer is called in turn until one has an opinion. Members of `system:masters` are allowed
//! everything, before any authorizer is called.

mod abac;
pub mod bootstrap;
mod chain;
pub mod escalation;
pub mod impersonation;
pub mod node;
pub mod rbac;
pub mod rule;
mod selectors;
mod webhook;

use coffer_types::Status;
use coffer_types::go::quote::go_quote as quote;

pub use self::abac::Abac;
pub use self::chain::{Authorizers, Chain};
pub use self::node::NodeAuthorizer;
pub use self::rbac::Rbac;
use self::rule::Rule;
pub use self::selectors::Selectors;
use crate::ports::{Attributes, UserInfo};

/// The group that may do anything.
pub(crate) const SUPERUSER_GROUP: &str = "system:masters";

/// Lists the rules that apply to a user, for SelfSubjectRulesReview.
pub trait RuleResolver: Send + Sync + 'static {
    /// Returns the user's rules in `namespace`, and an error message for each source that could not be
    /// resolved.
    fn rules_for(&self, user: &UserInfo, namespace: &str) -> (Vec<Rule>, Vec<String>);

    /// Whether the user may have permissions that cannot be listed.
    fn is_incomplete(&self, _user: &UserInfo) -> bool {
        false
    }
}

/// An authorization mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Everything is allowed.
    AlwaysAllow,
    /// Nothing is allowed.
    AlwaysDeny,
    /// Roles and bindings decide.
    Rbac,
    /// Pods that are bound to a node decide what it reads.
    Node,
}

impl Mode {
    /// Parses a value of the flag `--authorization-mode`.
    ///
    /// # Errors
    /// Upstream's message for an unknown mode.
    pub fn parse(text: &str) -> Result<Self, String> {
        match text {
            "AlwaysAllow" => Ok(Self::AlwaysAllow),
            "AlwaysDeny" => Ok(Self::AlwaysDeny),
            "RBAC" => Ok(Self::Rbac),
            "Node" => Ok(Self::Node),
            other => Err(format!("authorization-mode {} is not a valid mode", quote(other))),
        }
    }
}

/// The rules of `cluster-admin`: every verb on every resource and path.
pub(crate) fn full_authority() -> Vec<Rule> {
    let star = || vec!["*".to_owned()];
    vec![
        Rule { verbs: star(), api_groups: star(), resources: star(), ..Rule::default() },
        Rule { verbs: star(), non_resource_urls: star(), ..Rule::default() },
    ]
}

/// Builds the 403 of a denied request, with the authorizer's reason.
pub fn forbidden(attributes: &Attributes, reason: &str) -> Status {
    // Only what the client sent is escaped; the reason is ours.
    let mut message = html_escape(&describe_denial(attributes));
    if !reason.is_empty() {
        message = format!("{message}: {reason}");
    }

    let (group, resource, name) = if attributes.resource_request {
        (attributes.group.as_str(), attributes.resource.as_str(), attributes.name.as_str())
    } else {
        ("", "", "")
    };
    Status::forbidden(group, resource, name, message)
}

fn describe_denial(attributes: &Attributes) -> String {
    let Attributes { user, verb, group, resource, subresource, namespace, path, .. } = attributes;
    let user = quote(&user.name);
    if !attributes.resource_request {
        return format!("User {user} cannot {verb} path {}", quote(path));
    }

    let resource =
        if subresource.is_empty() { resource.clone() } else { format!("{resource}/{subresource}") };
    let what =
        format!("User {user} cannot {verb} resource {} in API group {}", quote(&resource), quote(group));
    if namespace.is_empty() {
        format!("{what} at the cluster scope")
    } else {
        format!("{what} in the namespace {}", quote(namespace))
    }
}

/// Escapes `&`, `<` and `>`, because a browser may display the message.
fn html_escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::ports::{Authorizer as _, Decision};

    /// Parses `USER VERB GROUP RESOURCE NAMESPACE NAME`, where `-` is empty, or `USER VERB /PATH`.
    fn attributes(text: &str) -> Attributes {
        let words: Vec<&str> = text.split(' ').map(|word| if word == "-" { "" } else { word }).collect();
        let user = UserInfo { name: words[0].to_owned(), ..UserInfo::default() };
        if words[2].starts_with('/') {
            return Attributes {
                user,
                verb: words[1].into(),
                path: words[2].into(),
                ..Attributes::default()
            };
        }
        let (resource, subresource) = words[3].split_once('/').unwrap_or((words[3], ""));
        Attributes {
            user,
            verb: words[1].into(),
            group: words[2].into(),
            resource: resource.into(),
            subresource: subresource.into(),
            namespace: words[4].into(),
            name: words[5].into(),
            resource_request: true,
            ..Attributes::default()
        }
    }

    #[test]
    fn refusals_read_as_upstream() {
        for (request, reason, expected) in [
            (
                "u get - secrets ns x",
                "",
                r#"secrets "x" is forbidden: User "u" cannot get resource "secrets" in API group "" in the namespace "ns""#,
            ),
            (
                "u list - secrets ns -",
                "",
                r#"secrets is forbidden: User "u" cannot list resource "secrets" in API group "" in the namespace "ns""#,
            ),
            (
                "u list - secrets - -",
                "",
                r#"secrets is forbidden: User "u" cannot list resource "secrets" in API group "" at the cluster scope"#,
            ),
            (
                "u get apps deployments ns x",
                "",
                r#"deployments.apps "x" is forbidden: User "u" cannot get resource "deployments" in API group "apps" in the namespace "ns""#,
            ),
            (
                "u create - serviceaccounts/token ns x",
                "",
                r#"serviceaccounts "x" is forbidden: User "u" cannot create resource "serviceaccounts/token" in API group "" in the namespace "ns""#,
            ),
            (
                "<u> get - secrets ns x",
                "a > b",
                r#"secrets "x" is forbidden: User "&lt;u&gt;" cannot get resource "secrets" in API group "" in the namespace "ns": a > b"#,
            ),
            ("u get /x", "", r#"forbidden: User "u" cannot get path "/x""#),
        ] {
            assert_eq!(forbidden(&attributes(request), reason).message, expected);
        }
    }

    #[test]
    fn modes_in_order() {
        let rbac = Arc::new(crate::testing::rbac(
            "ClusterRole r\n  get core secrets\nClusterRoleBinding b ClusterRole r User:u\nClusterRoleBinding c ClusterRole gone User:x\n",
        ));
        let allowed_by = r#"RBAC: allowed by ClusterRoleBinding "b" of ClusterRole "r" to User "u""#;
        for (modes, groups, request, expected) in [
            (vec![Mode::AlwaysAllow], vec![], "x get - secrets ns x", Decision::Allow(String::new())),
            (vec![Mode::Rbac], vec![], "u get - secrets ns x", Decision::Allow(allowed_by.to_owned())),
            (vec![Mode::Rbac], vec![], "z get - secrets ns x", Decision::NoOpinion(String::new())),
            (vec![], vec![SUPERUSER_GROUP], "z get - secrets ns x", Decision::Allow(String::new())),
            (vec![], vec![], "z get - secrets ns x", Decision::NoOpinion(String::new())),
            (vec![Mode::AlwaysDeny, Mode::Rbac], vec![], "x get - secrets ns x", Decision::NoOpinion("alwaysdeny: Everything is forbidden.\nrbac: RBAC: clusterrole.rbac.authorization.k8s.io \"gone\" not found".to_owned())),
            (vec![Mode::AlwaysDeny, Mode::AlwaysAllow], vec![], "x get /x", Decision::Allow(String::new())),
        ] {
            let mut attributes = attributes(request);
            attributes.user.groups = groups.into_iter().map(str::to_owned).collect();
            let objects = Arc::new(crate::testing::MemoryObjects::default());
            let node = Arc::new(NodeAuthorizer::new(objects).expect("a table"));
            let chain = Chain::new(Arc::new(Arc::new(crate::authz::Authorizers::of(&modes)).into()), rbac.clone(), node);
            assert_eq!(crate::testing::block_on(chain.authorize(&attributes)), (expected, None));
        }
        assert_eq!(Mode::parse("RBAC"), Ok(Mode::Rbac));
        assert_eq!(Mode::parse("rbac"), Err("authorization-mode \"rbac\" is not a valid mode".to_owned()));
    }
}
