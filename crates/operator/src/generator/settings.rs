//! The annotations of a generator, and the mistakes in them. Pure.
//!
//! The operator, the plan and the validator of manifests all call this module, so they cannot disagree.
//!
//! The audience of `coffer.dev/identity` must not be one that the API server accepts. To learn those, the operator
//! requests a second token without an audience, reads its claims and discards it.
//!
//! With that annotation, a template that uses a missing member fails. Without it, `.identity.token` is sent as
//! `<no value>`.

use coffer_model::Labels;
use coffer_model::annotations::generators::{self, CENTRAL_LOGIN_KINDS, EXPIRES, IDENTITY, LOGIN_NAMESPACE};
use coffer_model::annotations::names::{self, Kind, Mistake};
use coffer_providers::contract::{Exchange, Identity};
use coffer_providers::registry;
use serde_json::Value as Json;

use super::CLUSTER_GENERATORS;

const WEBHOOK: &str = "Webhook";
/// The audiences that nearly every API server accepts. The generator also checks with the actual API server.
const USUAL_API_AUDIENCES: [&str; 3] = [
    "https://kubernetes.default.svc",
    "https://kubernetes.default.svc.cluster.local",
    "kubernetes.default.svc",
];
/// The fields whose members the user names freely, so that a `namespace` in them is not part of a reference.
const FREE_FORM_FIELDS: [&str; 4] = ["data", "headers", "parameters", "permissions"];

/// What the annotations of a generator add to its spec.
///
/// They are no part of a generator's digest or of a GeneratorState. So an edit of one replaces no value, and a tenant
/// who writes a state cannot claim one.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Settings {
    /// The namespace from which a ClusterGenerator reads all of its references.
    pub(crate) login_namespace: Option<String>,
    pub(crate) exchange: Option<Exchange>,
}

/// A `namespace` in a reference of a ClusterGenerator that has no effect.
pub(crate) struct IgnoredNamespace {
    /// The fields that lead from the spec to that `namespace`.
    pub(crate) path: Vec<String>,
    pub(crate) message: String,
    pub(crate) remedy: String,
}

/// A generator of any kind, or a ClusterGenerator, as it was written.
#[derive(Clone, Copy)]
pub(crate) struct Manifest<'a> {
    pub(crate) kind: &'a str,
    pub(crate) labels: &'a Labels,
    pub(crate) annotations: &'a Labels,
    pub(crate) spec: &'a Json,
}

impl<'a> Manifest<'a> {
    /// The settings that apply to the generator's kind. They may be used only if none of its [`Self::mistakes`] is an
    /// error.
    pub(crate) fn settings(self) -> Settings {
        let mut exchange = Exchange::default();
        if self.generator_kind() == WEBHOOK {
            exchange.identity = self.identity().map(|(account, audience)| Identity::new(account, audience));
            exchange.expires = self.annotations.get(EXPIRES).cloned();
        }
        Settings {
            login_namespace: self.login_namespace().map(str::to_owned),
            exchange: (exchange != Exchange::default()).then_some(exchange),
        }
    }

    /// The mistakes in the labels and annotations: first unknown names and invalid values, then settings that do not
    /// fit the spec.
    pub(crate) fn mistakes(self) -> Vec<Mistake> {
        let mut mistakes = names::mistakes(Kind::of(self.kind), self.labels, self.annotations);
        mistakes.extend(self.central_login_error());
        if self.generator_kind() == WEBHOOK {
            mistakes.extend(self.identity_error());
            mistakes.extend(self.expiry_error());
        } else if self.is_cluster_wide() {
            for name in [IDENTITY, EXPIRES].into_iter().filter(|name| self.annotations.contains_key(*name)) {
                let message = format!("the annotation {name} has no effect here");
                mistakes.push(Mistake::ineffective_annotation(name, message, "it needs the kind Webhook"));
            }
        }
        mistakes
    }

    /// The references of a ClusterGenerator that name another namespace than the one from which they are read.
    pub(crate) fn ignored_namespaces(self) -> Vec<IgnoredNamespace> {
        let Some((field, spec)) = self.wrapped() else { return Vec::new() };
        let mut references = Vec::new();
        find_namespaces(spec, &mut vec!["generator".to_owned(), field.clone()], &mut references);
        references.retain(|(_, namespace)| Some(*namespace) != self.login_namespace());
        let follows_namespaces = || {
            let generator = registry::generator(self.generator_kind()).and_then(|kind| kind.parse(spec).ok());
            generator.is_some_and(|it| it.properties().shares_administrator)
        };
        if references.is_empty() || follows_namespaces() {
            return Vec::new();
        }

        let source = match self.login_namespace() {
            Some(_) => format!("the namespace in {LOGIN_NAMESPACE}"),
            None => "the namespace that uses it".to_owned(),
        };
        let remedy = match self.login_namespace() {
            None if CENTRAL_LOGIN_KINDS.contains(&self.generator_kind()) => {
                format!("remove it, or set the annotation {LOGIN_NAMESPACE} and spec.conditions")
            }
            _ => "remove it".to_owned(),
        };
        let describe = |(path, _): (Vec<String>, _)| IgnoredNamespace {
            message: format!(
                "spec.{} has no effect, because this ClusterGenerator reads its references from {source}",
                path.join(".")
            ),
            remedy: remedy.clone(),
            path,
        };
        references.into_iter().map(describe).collect()
    }

    /// The generator's kind. For a ClusterGenerator, this is the kind that it wraps.
    pub(crate) fn generator_kind(self) -> &'a str {
        if self.is_cluster_wide() { self.spec["kind"].as_str().unwrap_or_default() } else { self.kind }
    }

    /// The generator's spec. For a ClusterGenerator, this is the spec that it wraps.
    pub(crate) fn generator_spec(self) -> &'a Json {
        self.wrapped().map_or(self.spec, |(_, spec)| spec)
    }

    fn is_cluster_wide(self) -> bool {
        self.kind == CLUSTER_GENERATORS.kind
    }

    /// The member of a ClusterGenerator's `spec.generator` that belongs to its kind.
    fn wrapped(self) -> Option<(&'a String, &'a Json)> {
        let members = self.spec["generator"].as_object().filter(|_| self.is_cluster_wide())?;
        let field = format!("{}Spec", self.generator_kind());
        members.iter().find(|(name, _)| name.eq_ignore_ascii_case(&field))
    }

    fn login_namespace(self) -> Option<&'a str> {
        self.annotations.get(LOGIN_NAMESPACE).filter(|_| self.is_cluster_wide()).map(String::as_str)
    }

    fn identity(self) -> Option<(&'a str, &'a str)> {
        generators::identity(self.annotations.get(IDENTITY)?)
    }

    fn central_login_error(self) -> Option<Mistake> {
        self.login_namespace()?;
        let problem = if !CENTRAL_LOGIN_KINDS.contains(&self.generator_kind()) {
            format!("is only for the kinds {}", CENTRAL_LOGIN_KINDS.join(", "))
        } else if self.spec["conditions"].as_array().is_none_or(Vec::is_empty) {
            "needs spec.conditions, which the CRD of the External Secrets Operator drops".to_owned()
        } else {
            return None;
        };
        Some(error(LOGIN_NAMESPACE, &problem))
    }

    fn identity_error(self) -> Option<Mistake> {
        let (_, audience) = self.identity()?;
        if USUAL_API_AUDIENCES.contains(&audience) {
            return Some(error(IDENTITY, "must not name an audience of the API server"));
        }
        let mut secrets = self.generator_spec()["secrets"].as_array().into_iter().flatten();
        let problem =
            format!("needs the name {} in templates, which one of the secrets has", Identity::TEMPLATE_NAME);
        secrets.any(|secret| secret["name"] == Identity::TEMPLATE_NAME).then(|| error(IDENTITY, &problem))
    }

    /// The error for an expiry annotation that is not a valid JSONPath. `names::mistakes` already rejects a value that
    /// does not begin like one.
    fn expiry_error(self) -> Option<Mistake> {
        let path = self.annotations.get(EXPIRES).filter(|path| path.starts_with('$'))?;
        Exchange::check_path(path).err().map(|_| error(EXPIRES, "is not a valid JSONPath"))
    }
}

fn error(name: &str, problem: &str) -> Mistake {
    Mistake::invalid_annotation(name, format!("the annotation {name} {problem}"))
}

/// Adds to `found` the path and the value of each `namespace` that has a sibling `name` within `value`, which is at
/// `path`.
fn find_namespaces<'a>(value: &'a Json, path: &mut Vec<String>, found: &mut Vec<(Vec<String>, &'a str)>) {
    let Some(members) = value.as_object() else { return };
    for (field, member) in members.iter().filter(|(field, _)| !FREE_FORM_FIELDS.contains(&field.as_str())) {
        path.push(field.clone());
        match member.as_str() {
            Some(namespace) if field == "namespace" && !namespace.is_empty() && value["name"].is_string() => {
                found.push((path.clone(), namespace));
            }
            _ => find_namespaces(member, path, found),
        }
        path.pop();
    }
}
