//! SubjectAccessReview and its variants, with which clients query permissions.

use std::sync::Arc;

use async_trait::async_trait;
use coffer_lang::field_selector::FieldSelector;
use coffer_lang::label_selector::LabelSelector;
use coffer_types::go::quote::aggregate;
use coffer_types::meta::Meta as _;
use coffer_types::validation::field::{FieldError, Path, Shown, to_status};
use coffer_types::{Map, Status, Value};

use crate::authz::{RuleResolver, Selectors};
use crate::ports::{Attributes, Authorizer, CreateOnly, Decision, UserInfo};

const GROUP: &str = "authorization.k8s.io";
const API_VERSION: &str = "authorization.k8s.io/v1";

/// Handles SubjectAccessReview, which checks whether a given user may make a request.
pub struct SubjectAccessReviews(pub Arc<dyn Authorizer>);
/// Handles SelfSubjectAccessReview, which checks whether the caller may make a request.
pub struct SelfSubjectAccessReviews(pub Arc<dyn Authorizer>);
/// Handles LocalSubjectAccessReview, which checks whether a given user may make a request in one namespace.
pub struct LocalSubjectAccessReviews(pub Arc<dyn Authorizer>);
/// Handles SelfSubjectRulesReview, which lists the caller's permissions in a namespace.
pub struct SelfSubjectRulesReviews(pub Arc<dyn RuleResolver>);

#[async_trait]
impl CreateOnly for SubjectAccessReviews {
    async fn create(&self, _attributes: &Attributes, object: Value, _dry_run: bool) -> Result<Value, Status> {
        let mut causes = spec_causes(&object);
        causes.extend(subject_causes(&object));
        causes.extend(metadata_causes(&object, ""));
        evaluate(&*self.0, "SubjectAccessReview", subject(&object), object, &causes).await
    }
}

#[async_trait]
impl CreateOnly for SelfSubjectAccessReviews {
    async fn create(&self, attributes: &Attributes, object: Value, _dry_run: bool) -> Result<Value, Status> {
        let mut causes = spec_causes(&object);
        causes.extend(metadata_causes(&object, ""));
        evaluate(&*self.0, "SelfSubjectAccessReview", attributes.user.clone(), object, &causes).await
    }
}

#[async_trait]
impl CreateOnly for LocalSubjectAccessReviews {
    async fn create(
        &self,
        attributes: &Attributes,
        mut object: Value,
        _dry_run: bool,
    ) -> Result<Value, Status> {
        if object.namespace().is_empty() {
            object.set_meta_str("namespace", &attributes.namespace);
        }

        let mut causes = spec_causes(&object);
        causes.extend(subject_causes(&object));
        causes.extend(metadata_causes(&object, &attributes.namespace));
        if let Some(resource) = spec_field(&object, "resourceAttributes") {
            let namespace = resource.str_at(&["namespace"]);
            if namespace != object.namespace() {
                let path = Path::of(&["spec", "resourceAttributes", "namespace"]);
                causes.push(FieldError::invalid(&path, namespace, "must match metadata.namespace"));
            }
        }
        if let Some(path) = spec_field(&object, "nonResourceAttributes") {
            let field = Path::of(&["spec", "nonResourceAttributes"]);
            causes.push(FieldError::invalid(&field, shown_path(path), "disallowed on this kind of request"));
        }

        evaluate(&*self.0, "LocalSubjectAccessReview", subject(&object), object, &causes).await
    }
}

#[async_trait]
impl CreateOnly for SelfSubjectRulesReviews {
    async fn create(&self, attributes: &Attributes, object: Value, _dry_run: bool) -> Result<Value, Status> {
        let namespace = object.str_at(&["spec", "namespace"]);
        if namespace.is_empty() {
            return Err(Status::bad_request("no namespace on request"));
        }

        let (rules, errors) = self.0.rules_for(&attributes.user, namespace);
        let mut resource_rules = Vec::new();
        let mut path_rules = Vec::new();
        for rule in rules {
            let value = rule.to_value();
            let with_fields = |fields: &[&str]| {
                let fields =
                    fields.iter().filter_map(|field| Some(((*field).to_owned(), value.get(field)?.clone())));
                Value::Object(fields.collect())
            };
            if !rule.resources.is_empty() {
                resource_rules.push(with_fields(&["verbs", "apiGroups", "resources", "resourceNames"]));
            }
            if !rule.non_resource_urls.is_empty() {
                path_rules.push(with_fields(&["verbs", "nonResourceURLs"]));
            }
        }

        let mut response = Value::object();
        response.set_type(API_VERSION, "SelfSubjectRulesReview");
        response.set(&["metadata"], Value::object());
        response.set(&["spec"], Value::object());
        response.set(&["status", "resourceRules"], resource_rules);
        response.set(&["status", "nonResourceRules"], path_rules);
        response.set(&["status", "incomplete"], self.0.is_incomplete(&attributes.user));
        if !errors.is_empty() {
            response.set(&["status", "evaluationError"], aggregate(&errors));
        }
        Ok(response)
    }
}

/// Rejects an access review if it has validation errors, the `causes`. Otherwise, authorizes its request for `user` and
/// writes the decision to its status.
async fn evaluate(
    authorizer: &dyn Authorizer,
    kind: &str,
    user: UserInfo,
    mut object: Value,
    causes: &[FieldError],
) -> Result<Value, Status> {
    if !causes.is_empty() {
        // Upstream's message begins with a dot, because its decoded object has an empty kind.
        return Err(to_status(GROUP, "", "", causes));
    }

    let selected = spec_field(&object, "resourceAttributes").map(Selectors::of_review).unwrap_or_default();
    let attributes = Attributes { selected_node: selected.node().to_owned(), ..attributes_of(user, &object) };
    let (decision, error) = authorizer.authorize_selected(&attributes, &selected).await;
    let (allowed, denied, reason) = match decision {
        Decision::Allow(reason) => (true, false, reason),
        Decision::Deny(reason) => (false, true, reason),
        Decision::NoOpinion(reason) => (false, false, reason),
    };

    object.set_type(API_VERSION, kind);
    object.set(&["status"], Value::from([("allowed", allowed)]));
    if denied {
        object.set(&["status", "denied"], true);
    }
    object.set_str(&["status", "reason"], &reason);
    let errors: Vec<String> =
        error.into_iter().chain(selectors(&object).filter_map(selector_parse_error)).collect();
    object.set_str(&["status", "evaluationError"], &errors.join("; "));
    Ok(object)
}

/// Builds the attributes of the request under review. Unlike in a real request, a field selector never
/// supplies the name.
fn attributes_of(user: UserInfo, object: &Value) -> Attributes {
    let Some(resource) = spec_field(object, "resourceAttributes") else {
        let path = |field: &str| object.str_at(&["spec", "nonResourceAttributes", field]).to_owned();
        return Attributes { user, verb: path("verb"), path: path("path"), ..Attributes::default() };
    };

    let text = |field: &str| resource.str_at(&[field]).to_owned();
    let version = match text("version") {
        version if version.is_empty() => "*".to_owned(),
        version => version,
    };
    Attributes {
        selected_node: String::new(),
        user,
        verb: text("verb"),
        group: text("group"),
        version,
        resource: text("resource"),
        subresource: text("subresource"),
        namespace: text("namespace"),
        name: text("name"),
        resource_request: true,
        path: String::new(),
    }
}

fn subject(object: &Value) -> UserInfo {
    let list = |value: Option<&Value>| -> Vec<String> {
        let items = value.and_then(Value::as_array).unwrap_or_default();
        items.iter().filter_map(Value::as_str).map(str::to_owned).collect()
    };
    let extra = object.at(&["spec", "extra"]).and_then(Value::as_object);
    UserInfo {
        name: object.str_at(&["spec", "user"]).to_owned(),
        uid: object.str_at(&["spec", "uid"]).to_owned(),
        groups: list(object.at(&["spec", "groups"])),
        extra: extra
            .map(|extra| extra.iter().map(|(key, texts)| (key.clone(), list(Some(texts)))).collect())
            .unwrap_or_default(),
    }
}

fn spec_field<'a>(object: &'a Value, field: &str) -> Option<&'a Value> {
    object.at(&["spec", field]).filter(|attributes| !attributes.is_null())
}

/// Validates that the spec has exactly one kind of attributes, and that its selectors are well-formed.
fn spec_causes(object: &Value) -> Vec<FieldError> {
    let resource = spec_field(object, "resourceAttributes");
    let path = spec_field(object, "nonResourceAttributes");
    if resource.is_some() != path.is_some() {
        return selectors(object).filter_map(selector_cause).collect();
    }

    let shown = path.map_or_else(|| Shown::from(&Value::Null), shown_path);
    let detail = "exactly one of nonResourceAttributes or resourceAttributes must be specified";
    vec![FieldError::invalid(&Path::new("spec"), shown, detail)]
}

/// Returns the field selector and the label selector that the review has, each with its field's name.
fn selectors(object: &Value) -> impl Iterator<Item = (&'static str, &Value)> {
    let selector = |field| Some((field, spec_field(object, "resourceAttributes")?.present(field)?));
    ["fieldSelector", "labelSelector"].into_iter().filter_map(selector)
}

/// Validates that a selector has either `rawSelector` or `requirements`, but not both.
fn selector_cause((field, selector): (&str, &Value)) -> Option<FieldError> {
    let path = Path::of(&["spec", "resourceAttributes", field]);
    match (selector.str_at(&["rawSelector"]), selector.items_at(&["requirements"])) {
        ("", []) => {
            let detail = format!("when {path} is specified, requirements or rawSelector is required");
            Some(FieldError::required(&path.child("requirements"), detail))
        }
        ("", _) | (_, []) => None,
        (raw, _) => {
            let detail = "may not specified at the same time as requirements";
            Some(FieldError::invalid(&path.child("rawSelector"), raw, detail))
        }
    }
}

/// Returns the evaluation error for a selector that cannot be parsed, wholly or in part.
fn selector_parse_error((field, selector): (&str, &Value)) -> Option<String> {
    let is_label_selector = field == "labelSelector";
    let readable = |requirement: &&Value| match requirement.str_at(&["operator"]) {
        "In" | "NotIn" => is_label_selector || requirement.items_at(&["values"]).len() == 1,
        "Exists" | "DoesNotExist" => is_label_selector,
        _ => false,
    };

    let raw = selector.str_at(&["rawSelector"]);
    let requirements = selector.items_at(&["requirements"]);
    let parses =
        if is_label_selector { LabelSelector::parse(raw).is_ok() } else { FieldSelector::parse(raw).is_ok() };
    let readable_count = requirements.iter().filter(readable).count();

    let consequence = if readable_count == 0 { "ignored" } else { "partially ignored" };
    (!parses || readable_count < requirements.len())
        .then(|| format!("spec.resourceAttributes.{field} {consequence} due to parse error"))
}

fn subject_causes(object: &Value) -> Option<FieldError> {
    let subject = subject(object);
    (subject.name.is_empty() && subject.groups.is_empty()).then(|| {
        let path = Path::of(&["spec", "user"]);
        FieldError::invalid(&path, "", "at least one of user or group must be specified")
    })
}

/// Validates that an access review's metadata is empty. A LocalSubjectAccessReview passes its `namespace`, which is
/// then permitted.
fn metadata_causes(object: &Value, namespace: &str) -> Option<FieldError> {
    let members = object.get("metadata").and_then(Value::as_object)?;
    let extra: Map = members
        .iter()
        .filter(|(field, value)| {
            let own_namespace = !namespace.is_empty() && field.as_str() == "namespace";
            !(own_namespace || value.is_null() || field.as_str() == "managedFields")
        })
        .map(|(field, value)| (field.clone(), value.clone()))
        .collect();

    if extra.is_empty() {
        return None;
    }
    let detail = if namespace.is_empty() { "must be empty" } else { "must be empty except for namespace" };
    Some(FieldError::invalid(&Path::new("metadata"), &Value::Object(extra), detail))
}

/// Formats `nonResourceAttributes` as upstream prints its internal struct in an error.
fn shown_path(path: &Value) -> Shown {
    Shown::from(&Value::from([("Path", path.str_at(&["path"])), ("Verb", path.str_at(&["verb"]))]))
}
