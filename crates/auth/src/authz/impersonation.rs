//! Impersonation: parses its headers, and decides whether the requestor may act as that user.
//!
//! Since Kubernetes v1.35, constrained impersonation is tried first: the requestor needs `impersonate:MODE`
//! on the identity and `impersonate-on:MODE:VERB` on the request. The legacy form, which needs only
//! `impersonate` on the identity, comes last. If all fail, the first denial is reported.

use std::collections::BTreeMap;

use coffer_types::Status;
use coffer_types::go::quote::{go_quote as quote, quote_list};
use http::HeaderMap;

use super::{SUPERUSER_GROUP, forbidden};
use crate::authn::{
    ALL_AUTHENTICATED, ALL_UNAUTHENTICATED, ANONYMOUS, NODE_PREFIX, NODES_GROUP, service_account_groups,
    split_service_account_username,
};
use crate::ports::{Attributes, Authorizer, Decision, UserInfo};

const AUTHENTICATION_GROUP: &str = "authentication.k8s.io";
const NODE_NAME_EXTRA: &str = "authentication.kubernetes.io/node-name";
/// When at least this many groups or extra values are impersonated, one permission check of `*` is tried before
/// checking each.
const WILDCARD_THRESHOLD: usize = 4;

/// Returns the user that the `Impersonate-*` headers name, or `None` if there are no such headers.
///
/// # Errors
/// 400 when there are groups, a UID or extras but no user.
pub fn wanted(headers: &HeaderMap) -> Result<Option<UserInfo>, Status> {
    const EXTRA: &str = "impersonate-extra-";
    let text = |name: &str| {
        headers
            .get(name)
            .map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned())
            .unwrap_or_default()
    };

    let mut user =
        UserInfo { name: text("impersonate-user"), uid: text("impersonate-uid"), ..UserInfo::default() };
    for value in headers.get_all("impersonate-group") {
        user.groups.push(String::from_utf8_lossy(value.as_bytes()).into_owned());
    }
    for (name, value) in headers {
        if let Some(key) = name.as_str().strip_prefix(EXTRA) {
            let value = String::from_utf8_lossy(value.as_bytes()).into_owned();
            user.extra.entry(percent_decode(key)).or_default().push(value);
        }
    }

    if !user.name.is_empty() {
        return Ok(Some(user));
    }
    if user.uid.is_empty() && user.groups.is_empty() && user.extra.is_empty() {
        return Ok(None);
    }
    Err(Status::bad_request(format!(
        "requested {} without impersonating a user name",
        go_default_info(&user)
    )))
}

/// Checks that the requestor of `attributes` may impersonate `wanted`, and returns the user that the request
/// then runs as.
///
/// # Errors
/// The 403 of the first form of impersonation that was tried.
pub async fn authorize(
    authorizer: &dyn Authorizer,
    wanted: &UserInfo,
    attributes: &Attributes,
) -> Result<UserInfo, Status> {
    let requestor = &attributes.user;
    let only_name = wanted.uid.is_empty() && wanted.groups.is_empty() && wanted.extra.is_empty();
    let node = wanted.name.strip_prefix(NODE_PREFIX).filter(|name| !name.is_empty());
    let account = split_service_account_username(&wanted.name);
    let runs_on_node =
        |node: &str| requestor.extra.get(NODE_NAME_EXTRA).is_some_and(|names| names == &[node]);
    let on_its_node =
        split_service_account_username(&requestor.name).is_some() && node.is_some_and(runs_on_node);

    // Each constrained mode that fits the wanted identity is tried, from the narrowest to the widest.
    let mut first_error = None;
    for (mode, applies) in [
        ("associated-node", only_name && on_its_node),
        ("arbitrary-node", only_name && node.is_some()),
        ("serviceaccount", only_name && account.is_some()),
        ("user-info", node.is_none() && account.is_none()),
    ] {
        if !applies {
            continue;
        }
        match constrained(authorizer, mode, wanted, attributes).await {
            Ok(user) => return Ok(user),
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }

    let legacy = IdentityCheck { authorizer, requestor, verb: "impersonate".to_owned(), form: Form::Legacy };
    legacy.run(wanted).await.map_err(|error| first_error.unwrap_or(error))
}

/// Authorizes one `mode` of Kubernetes' constrained impersonation. The requestor needs `impersonate-on:MODE:VERB` on
/// the request, and `impersonate:MODE` on the `wanted` identity.
async fn constrained(
    authorizer: &dyn Authorizer,
    mode: &str,
    wanted: &UserInfo,
    attributes: &Attributes,
) -> Result<UserInfo, Status> {
    let mut request = attributes.clone();
    request.verb = format!("impersonate-on:{mode}:{}", attributes.verb);
    let form = if mode == "associated-node" { Form::AssociatedNode } else { Form::Constrained };
    let mut requestor = attributes.user.clone();
    if form == Form::AssociatedNode {
        // One permission serves the service account on every node, so the values that name the node are
        // dropped.
        let keys = requestor.extra.keys().cloned().collect();
        requestor.extra =
            BTreeMap::from([("authentication.kubernetes.io/associated-node-keys".to_owned(), keys)]);
        request.user = requestor.clone();
    }

    require(authorizer, &request).await?;
    let check =
        IdentityCheck { authorizer, requestor: &requestor, verb: format!("impersonate:{mode}"), form };
    check.run(wanted).await
}

/// The form of impersonation, which determines the permissions that are checked.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    /// The verb `impersonate`, which permits any request as the impersonated user.
    Legacy,
    /// The verb `impersonate:MODE`, for every mode but `associated-node`.
    Constrained,
    /// Constrained impersonation of the node on which the requestor runs, checked with the node name `*`.
    AssociatedNode,
}

/// Checks that the requestor has `verb` on each part of an identity: its name, UID, groups and extra values.
struct IdentityCheck<'a> {
    authorizer: &'a dyn Authorizer,
    requestor: &'a UserInfo,
    verb: String,
    form: Form,
}

impl IdentityCheck<'_> {
    fn is_constrained(&self) -> bool {
        self.form != Form::Legacy
    }

    /// Checks that the requestor may impersonate each part of `wanted`. Returns the user that the request runs as,
    /// including the groups that the identity implies.
    async fn run(&self, wanted: &UserInfo) -> Result<UserInfo, Status> {
        let mut user = wanted.clone();
        self.check_username(wanted, &mut user).await?;
        if !wanted.uid.is_empty() {
            require(self.authorizer, &self.attributes(AUTHENTICATION_GROUP, "uids", &wanted.uid)).await?;
        }
        self.check_groups(&wanted.groups).await?;
        self.check_extra(&wanted.extra).await?;

        let in_group = |group: &str| user.groups.iter().any(|own| own == group);
        if user.name == ANONYMOUS {
            if !in_group(ALL_UNAUTHENTICATED) {
                user.groups.push(ALL_UNAUTHENTICATED.to_owned());
            }
        } else if !in_group(ALL_UNAUTHENTICATED) && !in_group(ALL_AUTHENTICATED) {
            user.groups.push(ALL_AUTHENTICATED.to_owned());
        }
        Ok(user)
    }

    /// Checks the wanted name, and gives `user` the groups that a node's or service account's name implies.
    async fn check_username(&self, wanted: &UserInfo, user: &mut UserInfo) -> Result<(), Status> {
        let mut attributes = self.attributes(self.identity_group(), "users", &wanted.name);
        if self.is_constrained()
            && let Some(node) = wanted.name.strip_prefix(NODE_PREFIX).filter(|name| !name.is_empty())
        {
            attributes.resource = "nodes".to_owned();
            attributes.name = if self.form == Form::AssociatedNode { "*" } else { node }.to_owned();
            user.groups = vec![NODES_GROUP.to_owned()];
        }
        if let Some((namespace, name)) = split_service_account_username(&wanted.name) {
            attributes.resource = "serviceaccounts".to_owned();
            attributes.namespace = namespace.to_owned();
            attributes.name = name.to_owned();
            if wanted.groups.is_empty() {
                user.groups = service_account_groups(namespace);
            }
        }
        require(self.authorizer, &attributes).await
    }

    async fn check_groups(&self, groups: &[String]) -> Result<(), Status> {
        let attributes_for = |name: &str| self.attributes(self.identity_group(), "groups", name);
        if self.is_constrained() {
            if groups.iter().any(String::is_empty) {
                return Err(forbidden(
                    &attributes_for(""),
                    "impersonating the empty string group is not allowed",
                ));
            }
            if groups.iter().any(|group| group == SUPERUSER_GROUP) {
                return Err(forbidden(
                    &attributes_for(SUPERUSER_GROUP),
                    "impersonating the system:masters group is not allowed",
                ));
            }
            if WILDCARD_THRESHOLD <= groups.len()
                && require(self.authorizer, &attributes_for("*")).await.is_ok()
            {
                return Ok(());
            }
        }

        for group in groups {
            require(self.authorizer, &attributes_for(group)).await?;
        }
        Ok(())
    }

    async fn check_extra(&self, extra: &BTreeMap<String, Vec<String>>) -> Result<(), Status> {
        let attributes_for = |key: &str, value: &str| {
            let mut attributes = self.attributes(AUTHENTICATION_GROUP, "userextras", value);
            attributes.subresource = key.to_owned();
            attributes
        };
        if self.is_constrained() && !extra.is_empty() {
            if extra.contains_key("") {
                return Err(forbidden(
                    &attributes_for("", ""),
                    "impersonating the empty string key in extra is not allowed",
                ));
            }
            if extra.values().any(|values| values.iter().any(String::is_empty)) {
                return Err(forbidden(
                    &attributes_for("", ""),
                    "impersonating the empty string value in extra is not allowed",
                ));
            }
            let many = WILDCARD_THRESHOLD <= extra.len()
                || WILDCARD_THRESHOLD <= extra.values().map(Vec::len).sum::<usize>();
            if many && require(self.authorizer, &attributes_for("*", "*")).await.is_ok() {
                return Ok(());
            }
        }

        for (key, values) in extra {
            for value in values {
                require(self.authorizer, &attributes_for(key, value)).await?;
            }
        }
        Ok(())
    }

    /// The API group in which users and groups are authorized. Legacy impersonation uses the core group.
    fn identity_group(&self) -> &'static str {
        if self.is_constrained() { AUTHENTICATION_GROUP } else { "" }
    }

    fn attributes(&self, group: &str, resource: &str, name: &str) -> Attributes {
        Attributes {
            user: self.requestor.clone(),
            verb: self.verb.clone(),
            group: group.to_owned(),
            version: "v1".to_owned(),
            resource: resource.to_owned(),
            name: name.to_owned(),
            resource_request: true,
            ..Attributes::default()
        }
    }
}

/// Returns a 403 with the authorizer's reason unless it allows the request.
async fn require(authorizer: &dyn Authorizer, attributes: &Attributes) -> Result<(), Status> {
    let (decision, error) = authorizer.authorize(attributes).await;
    let reason = match decision {
        Decision::Allow(_) => return Ok(()),
        Decision::Deny(reason) | Decision::NoOpinion(reason) => reason,
    };
    let reason = match error {
        Some(error) if reason.is_empty() => error,
        Some(error) => format!("{error}: {reason}"),
        None => reason,
    };
    Err(forbidden(attributes, &reason))
}

fn percent_decode(text: &str) -> String {
    // Go keeps the whole key as it was when any escape is broken.
    coffer_types::go::url::path_unescape(text).unwrap_or_else(|| text.to_owned())
}

/// Formats the user to impersonate as Go's `%#v` does, because upstream's 400 shows it so.
fn go_default_info(user: &UserInfo) -> String {
    let list = |items: &[String]| {
        let items: Vec<String> = items.iter().map(|item| quote(item)).collect();
        format!("{{{}}}", items.join(", "))
    };

    let groups = if user.groups.is_empty() {
        "[]string(nil)".to_owned()
    } else {
        format!("[]string{}", list(&user.groups))
    };
    let extra = if user.extra.is_empty() {
        "map[string][]string(nil)".to_owned()
    } else {
        let entries: Vec<String> = user
            .extra
            .iter()
            .map(|(key, values)| format!("{}:[]string{}", quote(key), list(values)))
            .collect();
        format!("map[string][]string{{{}}}", entries.join(", "))
    };

    format!(
        "&user.DefaultInfo{{Name:{}, UID:{}, Groups:{groups}, Extra:{extra}}}",
        quote(&user.name),
        quote(&user.uid)
    )
}

/// Describes an impersonation for an audit or log line.
pub fn describe(requestor: &UserInfo, impersonated: &UserInfo) -> String {
    format!(
        "{} is impersonating {} {}",
        quote(&requestor.name),
        quote(&impersonated.name),
        quote_list(&impersonated.groups)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{rbac, user};

    const TABLE: &str = "\
ClusterRole legacy
  impersonate core users,groups,serviceaccounts
  impersonate authentication.k8s.io uids,userextras/scopes
ClusterRole some
  impersonate:user-info authentication.k8s.io users bob
  impersonate-on:user-info:list core secrets
  impersonate:serviceaccount authentication.k8s.io serviceaccounts
  impersonate-on:serviceaccount:list core secrets
  impersonate:arbitrary-node authentication.k8s.io nodes n1
  impersonate-on:arbitrary-node:list core secrets
ClusterRoleBinding a ClusterRole legacy User:old
ClusterRoleBinding b ClusterRole some User:new
";

    fn run(who: &str, wanted: &UserInfo) -> Result<Vec<String>, String> {
        let attributes = Attributes {
            user: user(who, &[]),
            verb: "list".into(),
            resource: "secrets".into(),
            namespace: "ns".into(),
            resource_request: true,
            ..Attributes::default()
        };
        crate::testing::block_on(authorize(&rbac(TABLE), wanted, &attributes))
            .map(|user| user.groups)
            .map_err(|status| status.message)
    }

    #[test]
    fn who_may_act_as_whom() {
        let groups = |items: &[&str]| Ok(items.iter().map(|item| (*item).to_owned()).collect::<Vec<_>>());
        let denied = |text: &str| Err(text.to_owned());
        let with_extra = {
            let mut user = user("bob", &["g"]);
            user.extra.insert("scopes".into(), vec!["a".into()]);
            user
        };
        for (who, wanted, expected) in [
            ("old", user("bob", &[]), groups(&["system:authenticated"])),
            ("old", with_extra, groups(&["g", "system:authenticated"])),
            ("old", user("bob", &["system:masters"]), groups(&["system:masters", "system:authenticated"])),
            ("old", user("system:anonymous", &[]), groups(&["system:unauthenticated"])),
            (
                "old",
                user("system:serviceaccount:a:b", &[]),
                groups(&["system:serviceaccounts", "system:serviceaccounts:a", "system:authenticated"]),
            ),
            ("new", user("bob", &[]), groups(&["system:authenticated"])),
            ("new", user("system:node:n1", &[]), groups(&["system:nodes", "system:authenticated"])),
            (
                "new",
                user("system:serviceaccount:a:b", &[]),
                groups(&["system:serviceaccounts", "system:serviceaccounts:a", "system:authenticated"]),
            ),
            (
                "new",
                user("carl", &[]),
                denied(
                    r#"users.authentication.k8s.io "carl" is forbidden: User "new" cannot impersonate:user-info resource "users" in API group "authentication.k8s.io" at the cluster scope"#,
                ),
            ),
            (
                "new",
                user("bob", &["system:masters"]),
                denied(
                    r#"groups.authentication.k8s.io "system:masters" is forbidden: User "new" cannot impersonate:user-info resource "groups" in API group "authentication.k8s.io" at the cluster scope: impersonating the system:masters group is not allowed"#,
                ),
            ),
            (
                "nobody",
                user("bob", &[]),
                denied(
                    r#"secrets is forbidden: User "nobody" cannot impersonate-on:user-info:list resource "secrets" in API group "" in the namespace "ns""#,
                ),
            ),
        ] {
            assert_eq!(run(who, &wanted), expected, "{who} as {}", wanted.name);
        }
    }

    #[test]
    fn the_headers() {
        let parse = |pairs: &[(&'static str, &'static str)]| {
            let mut headers = HeaderMap::new();
            for (name, value) in pairs {
                headers.append(*name, http::HeaderValue::from_static(value));
            }
            wanted(&headers).map_err(|status| status.message)
        };
        assert_eq!(parse(&[]), Ok(None));
        let mut expected = user("bob", &["g1", "g2"]);
        expected.extra.insert("a/b".into(), vec!["x".into(), "y".into()]);
        let headers = [
            ("impersonate-user", "bob"),
            ("impersonate-group", "g1"),
            ("impersonate-group", "g2"),
            ("impersonate-extra-a%2fb", "x"),
            ("impersonate-extra-a%2Fb", "y"),
        ];
        assert_eq!(parse(&headers), Ok(Some(expected)));
        assert_eq!(
            parse(&[("impersonate-group", "g1")]),
            Err(r#"requested &user.DefaultInfo{Name:"", UID:"", Groups:[]string{"g1"}, Extra:map[string][]string(nil)} without impersonating a user name"#.to_owned())
        );
        assert_eq!(percent_decode("a%zz"), "a%zz");
        assert_eq!(percent_decode("a%4"), "a%4");
    }
}
