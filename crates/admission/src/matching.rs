//! Decides whether a webhook, policy or binding applies to a request, by its rules and label selectors.

use std::sync::{Arc, OnceLock};

use coffer_auth::ports::{Admission, Equivalent, GroupResource, Objects, Operation};
use coffer_lang::label_selector::LabelSelector;
use coffer_types::meta::Meta as _;
use coffer_types::{Status, Value};
use tokio::sync::OnceCell;

use super::rule::{Invocation, Rule, RuleInput, operation_name};

/// Kinds that are never sent to a webhook, so that a broken webhook can always be removed.
const CONFIGURATIONS: [&str; 6] = [
    "ValidatingWebhookConfiguration",
    "MutatingWebhookConfiguration",
    "ValidatingAdmissionPolicy",
    "ValidatingAdmissionPolicyBinding",
    "MutatingAdmissionPolicy",
    "MutatingAdmissionPolicyBinding",
];

/// The review resources, which bypass webhooks and policies. They store nothing, and only report a user's identity or
/// permissions.
const VIRTUAL: [(&str, &str); 6] = [
    ("authentication.k8s.io", "selfsubjectreviews"),
    ("authentication.k8s.io", "tokenreviews"),
    ("authorization.k8s.io", "localsubjectaccessreviews"),
    ("authorization.k8s.io", "selfsubjectaccessreviews"),
    ("authorization.k8s.io", "selfsubjectrulesreviews"),
    ("authorization.k8s.io", "subjectaccessreviews"),
];

/// Resources that no policy applies to, so that a broken policy can always be removed.
const POLICIES: [&str; 4] = [
    "validatingadmissionpolicies",
    "validatingadmissionpolicybindings",
    "mutatingadmissionpolicies",
    "mutatingadmissionpolicybindings",
];

/// Whether a request bypasses all webhooks.
pub(super) fn is_exempt_from_webhooks(request: &Admission<'_>) -> bool {
    let kind = request.context.forms.kind();
    let is_configuration =
        kind.group == "admissionregistration.k8s.io" && CONFIGURATIONS.contains(&kind.kind.as_str());
    is_virtual(request) || is_configuration
}

/// Whether a request bypasses all admission policies. A write of a webhook configuration does not.
pub(super) fn is_exempt_from_policies(request: &Admission<'_>) -> bool {
    let attributes = request.attributes;
    let is_policy = attributes.group == "admissionregistration.k8s.io"
        && POLICIES.contains(&attributes.resource.as_str());
    is_virtual(request) || is_policy
}

fn is_virtual(request: &Admission<'_>) -> bool {
    let attributes = request.attributes;
    VIRTUAL.contains(&(attributes.group.as_str(), attributes.resource.as_str()))
}

/// The rules and selectors that choose the requests to which a webhook, policy or binding applies.
pub(super) struct Constraints {
    /// The rules that select resources and operations. `None` matches every resource, whereas an empty list matches
    /// none.
    rules: Option<Vec<Rule>>,
    excluded: Vec<Rule>,
    /// `matchPolicy: Equivalent`: a rule also matches the same resource in another group or version.
    matches_equivalents: bool,
    namespace_selector: Result<LabelSelector, String>,
    object_selector: Result<LabelSelector, String>,
}

impl Constraints {
    /// Parses the constraints of a webhook. Unlike a policy, a webhook without rules matches nothing.
    pub(super) fn of_webhook(hook: &Value) -> Self {
        Self { rules: Some(parse_rules(hook, "rules")), ..Self::of_policy(hook) }
    }

    /// Parses a policy's `matchConstraints` or a binding's `matchResources`.
    pub(super) fn of_policy(match_resources: &Value) -> Self {
        let selector = |field: &str| {
            LabelSelector::from_object(match_resources.get(field)).map_err(|error| error.to_string())
        };
        Self {
            rules: Some(parse_rules(match_resources, "resourceRules")).filter(|rules| !rules.is_empty()),
            excluded: parse_rules(match_resources, "excludeResourceRules"),
            matches_equivalents: match_resources.str_at(&["matchPolicy"]) == "Equivalent",
            namespace_selector: selector("namespaceSelector"),
            object_selector: selector("objectSelector"),
        }
    }
}

fn parse_rules(parent: &Value, field: &str) -> Vec<Rule> {
    parent.items_at(&[field]).iter().map(Rule::of).collect()
}

/// Matches one request against any number of [`Constraints`].
///
/// The request's namespace and its equivalent resources are each looked up at most once.
pub(super) struct Matcher<'a> {
    objects: &'a Arc<dyn Objects>,
    request: &'a Admission<'a>,
    equivalents: OnceLock<Vec<Equivalent>>,
    namespace: OnceCell<Result<Value, Status>>,
}

impl<'a> Matcher<'a> {
    pub(super) fn new(objects: &'a Arc<dyn Objects>, request: &'a Admission<'a>) -> Self {
        Self { objects, request, equivalents: OnceLock::new(), namespace: OnceCell::new() }
    }

    /// Returns the resource and kind under which the request matches, or `None` if it does not match.
    ///
    /// The caller passes the current `object`, because an earlier mutation may have changed its labels.
    pub(super) async fn matches(
        &self,
        constraints: &Constraints,
        object: Option<&Value>,
    ) -> Result<Option<Invocation>, Status> {
        if self.match_rules(&constraints.excluded, constraints.matches_equivalents).is_some() {
            return Ok(None);
        }
        let invocation = match &constraints.rules {
            Some(rules) => self.match_rules(rules, constraints.matches_equivalents),
            None => Some(self.as_requested()),
        };
        let Some(invocation) = invocation else { return Ok(None) };

        // An error in one selector matters only if the other selector does not exclude the request.
        let namespace_matches = self.matches_namespace(constraints, object).await;
        let object_matches = self.matches_object(constraints, object);
        if matches!(namespace_matches, Ok(false)) || matches!(object_matches, Ok(false)) {
            return Ok(None);
        }
        namespace_matches?;
        object_matches?;
        Ok(Some(invocation))
    }

    /// Returns the resource and kind that the client itself used.
    fn as_requested(&self) -> Invocation {
        let attributes = self.request.attributes;
        let resource = [&attributes.group, &attributes.version, &attributes.resource].map(Clone::clone);
        Invocation { resource, kind: self.request.context.forms.kind().clone() }
    }

    /// Matches the requested resource against `rules` first, and then, if allowed, its equivalent resources.
    fn match_rules(&self, rules: &[Rule], matches_equivalents: bool) -> Option<Invocation> {
        if rules.is_empty() {
            return None;
        }

        let attributes = self.request.attributes;
        let requested = RuleInput {
            operation: operation_name(self.request.operation),
            group: &attributes.group,
            version: &attributes.version,
            resource: &attributes.resource,
            subresource: &attributes.subresource,
            namespace: &attributes.namespace,
            name: self.request.context.name,
        };
        if rules.iter().any(|rule| rule.matches(&requested)) {
            return Some(self.as_requested());
        }
        if !matches_equivalents {
            return None;
        }

        let equivalents = self.equivalents.get_or_init(|| self.request.context.forms.equivalents());
        let matched = rules.iter().find_map(|rule| {
            equivalents.iter().find(|Equivalent { group, version, resource, .. }| {
                rule.matches(&RuleInput { group, version, resource, ..requested })
            })
        })?;
        Some(Invocation {
            resource: [&matched.group, &matched.version, &matched.resource].map(Clone::clone),
            kind: matched.kind.clone(),
        })
    }

    /// Whether the `objectSelector` matches the labels of either the new or the old object.
    fn matches_object(&self, constraints: &Constraints, object: Option<&Value>) -> Result<bool, Status> {
        let selector = constraints.object_selector.as_ref().map_err(Status::internal)?;
        let matches = |object: Option<&Value>| object.is_some_and(|object| selector.matches(object.labels()));
        Ok(selector.is_everything() || matches(object) || matches(self.request.old))
    }

    /// Whether the `namespaceSelector` matches. It matches every cluster-scoped object other than a Namespace.
    async fn matches_namespace(
        &self,
        constraints: &Constraints,
        object: Option<&Value>,
    ) -> Result<bool, Status> {
        let attributes = self.request.attributes;
        let is_namespace = attributes.resource == "namespaces";
        if attributes.namespace.is_empty() && !is_namespace {
            return Ok(true);
        }
        let selector = constraints.namespace_selector.as_ref().map_err(Status::internal)?;
        if selector.is_everything() {
            return Ok(true);
        }

        // A Namespace that is being written is selected by its new labels, not by the stored ones.
        let writes_namespace = is_namespace
            && attributes.subresource.is_empty()
            && matches!(self.request.operation, Operation::Create | Operation::Update);
        let namespace = match object {
            Some(object) if writes_namespace => object,
            _ => self.namespace().await?,
        };
        Ok(selector.matches(namespace.labels()))
    }

    /// Returns the stored Namespace of the request, or a 404 status if it does not exist.
    pub(super) async fn namespace(&self) -> Result<&Value, Status> {
        let name = &self.request.attributes.namespace;
        self.namespace.get_or_init(|| self.read_namespace(name)).await.as_ref().map_err(Clone::clone)
    }

    /// Reads a Namespace from the cache, and then from storage in case it was created a moment ago.
    async fn read_namespace(&self, name: &str) -> Result<Value, Status> {
        let resource = GroupResource::new("", "namespaces");
        for live in [false, true] {
            let found = self.objects.get(&resource, "", name, live).await;
            if let Some(namespace) = found.map_err(|status| Status::internal(status.message))? {
                return Ok(namespace);
            }
        }
        Err(Status::not_found("", "namespaces", name))
    }
}
