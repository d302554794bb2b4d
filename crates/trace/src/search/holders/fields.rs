//! The fields of a custom resource that name Secrets. Pure.
//!
//! [`candidates`] finds the strings that equal a wanted name. [`Candidate::rate`] decides from the table, the field's
//! name and shape, and the descriptions in the schema.

use std::collections::BTreeSet;
use std::sync::Arc;

use coffer_inventory::words::{self, Confidence};
use coffer_model::ObjectRef;
use coffer_model::json::{filled, items, members, string};
use coffer_runtime::api::{ObjectKey, Resource};
use serde_json::Value as Json;

use super::table::{FieldRule, Role};
use super::{Holds, Match, Wanted};
use crate::search::copies::manifests::LAST_APPLIED;

/// The members of an object that is only a reference.
const REFERENCE_MEMBERS: [&str; 4] = ["name", "namespace", "key", "optional"];
/// The fields of a custom resource below which a reference to a Secret reaches pods. Those pods get their own verdicts.
const POD_FIELDS: [&str; 4] = ["containers", "initContainers", "volumes", "imagePullSecrets"];

/// The length at which a field's name is cut off, in bytes.
const MAX_FIELD: usize = 253;
/// The most possible references to Secrets that are kept for one custom resource.
const MAX_CANDIDATES: usize = 10_000;

#[derive(Clone)]
enum Step {
    Field(Arc<str>),
    Item,
}

/// The structure around a string in a custom resource that equals the name of a traced Secret. It hints at whether the
/// string is a reference.
enum Shape {
    /// The Secret's name is the whole value, or a list item, of a field that is not called `name`, as in
    /// `secretName: db`. The fields next to it do not affect the shape.
    Plain,
    /// The Secret's name is the `name` of an object that states a `kind`, or the `type` Secret or ConfigMap.
    Typed { is_secret: bool },
    /// The Secret's name is the `name` of an object with a `key` and only [`REFERENCE_MEMBERS`], like a key selector.
    Selector,
    /// The Secret's name is the `name` of an object that has nothing else but perhaps `namespace` and `optional`.
    Reference,
    /// The Secret's name is the custom resource's own name, or the `name` of an object that states no kind and has
    /// fields besides [`REFERENCE_MEMBERS`].
    Named,
    /// The Secret's `NAMESPACE/NAME` is a part of a longer text that mentions a Secret.
    Embedded,
}

/// A string in a custom resource that equals the name of a traced Secret, and so may refer to it.
pub(super) struct Candidate<'a> {
    object: ObjectRef,
    /// The Secret's namespace, or "" if it can be any.
    pub(super) namespace: String,
    pub(super) name: String,
    steps: Vec<Step>,
    shape: Shape,
    rule: Option<&'a FieldRule>,
    /// What the object does with the Secret according to the reference table's rule for a field above this one.
    inherited: Role,
}

/// Finds the strings in `object` that equal a `wanted` name. `rules` are the table's rules for its kind, of which a
/// later one overrides an earlier one.
pub(super) fn candidates<'a>(
    resource: &Resource,
    object: &Json,
    rules: &[&'a FieldRule],
    wanted: &Wanted,
) -> Vec<Candidate<'a>> {
    let metadata = &object["metadata"];
    let rules = &Vec::from_iter(rules.iter().copied().filter(|it| it.applies_to(object)));
    let mut walk =
        Walk { object: reference(resource, object), rules, wanted, steps: Vec::new(), found: Vec::new() };
    for (field, value) in
        members(object).filter(|(field, _)| !matches!(field.as_str(), "apiVersion" | "kind" | "metadata"))
    {
        walk.field(field, value, object);
    }
    walk.steps.push(Step::Field("metadata".into()));
    walk.field("annotations", &metadata["annotations"], metadata);
    walk.field("name", &metadata["name"], &Json::Null);
    walk.found
}

struct Walk<'a, 'b> {
    object: ObjectRef,
    rules: &'b [&'a FieldRule],
    wanted: &'b Wanted,
    steps: Vec<Step>,
    found: Vec<Candidate<'a>>,
}

impl Walk<'_, '_> {
    fn field(&mut self, field: &str, value: &Json, parent: &Json) {
        // Every candidate below has a copy of the step.
        let field = &field[..field.floor_char_boundary(MAX_FIELD)];
        self.steps.push(Step::Field(field.into()));
        self.value(field, value, parent);
        self.steps.pop();
    }

    fn value(&mut self, field: &str, value: &Json, parent: &Json) {
        if let Some(text) = filled(value) {
            self.string(field, text, parent);
            self.embedded(field, text);
        }
        members(value).for_each(|(field, member)| self.field(field, member, value));
        for item in items(value) {
            self.steps.push(Step::Item);
            self.value(field, item, parent);
            self.steps.pop();
        }
    }

    /// Finds `NAMESPACE/NAME` inside a longer text. A status and kubectl's annotation are skipped, because they only
    /// repeat or report a reference.
    fn embedded(&mut self, field: &str, text: &str) {
        if !text.contains('/')
            || field == LAST_APPLIED
            || matches!(self.steps.first(), Some(Step::Field(it)) if &**it == "status")
        {
            return;
        }

        let pairs = words::paths(text).filter(|it| *it != text).filter_map(|it| it.split_once('/'));
        let keys =
            BTreeSet::from_iter(pairs.flat_map(|(namespace, name)| self.wanted.named(namespace, name)));
        if keys.is_empty() || !words::mention_secret(&words::split(text)) {
            return;
        }
        for ObjectKey { namespace, name } in
            keys.into_iter().take(MAX_CANDIDATES.saturating_sub(self.found.len()))
        {
            self.found.push(Candidate {
                object: self.object.clone(),
                namespace,
                name,
                steps: self.steps.clone(),
                shape: Shape::Embedded,
                rule: None,
                inherited: Role::Reads,
            });
        }
    }

    /// Records `text`, the value of `field` in the object `parent` of a custom resource, as a possible reference to
    /// each traced (`wanted`) Secret that it may name. It can name one directly, or through a *rule*: an entry of the
    /// reference table that describes a known field, and can add a prefix and suffix to get the Secret's name.
    fn string(&mut self, field: &str, text: &str, parent: &Json) {
        // Split off a stated namespace, and return early if the rest cannot name a traced Secret.
        let (stated, name) =
            text.split_once('/').map_or((None, text), |(namespace, name)| (Some(namespace), name));
        let is_derived = |rule: &&FieldRule| self.wanted.has(&rule.secret_name(name));
        if MAX_CANDIDATES <= self.found.len() || !(self.wanted.has(name) || self.rules.iter().any(is_derived))
        {
            return;
        }

        // Choose one rule for each Secret name that this field can yield. `steps` lead from the root to the field.
        let path = path(&self.steps);
        let mut rules: Vec<_> =
            self.rules.iter().rev().filter(|rule| rule.path == path).map(|it| Some(*it)).collect();
        // The last rule in the table wins. `None` stands for the string itself, as a guess if no rule yields that name.
        rules.push(None);
        let derived = |rule: &Option<&FieldRule>| rule.map_or(name.to_owned(), |it| it.secret_name(name));
        rules.sort_by_key(derived);
        rules.dedup_by_key(|rule| derived(rule));

        // The namespace is stated in the text or in a sibling field, or else it is the object's own.
        let stem = field.strip_suffix("Name").unwrap_or(field);
        let from_sibling = [&format!("{stem}Namespace"), "secretNamespace", "namespace"]
            .into_iter()
            .find_map(|it| filled(&parent[it]));
        for rule in rules {
            let name = derived(&rule);
            let in_any_namespace = rule.is_some_and(|it| it.any_namespace);
            let own =
                if in_any_namespace { "" } else { self.object.namespace.as_deref().unwrap_or_default() };

            // A `namespace` next to a plain string can belong to something else, such as a chart's target, so the
            // object's own namespace is tried too.
            let mut namespaces = vec![stated.or(from_sibling).unwrap_or(own)];
            let may_be_unrelated = stated.is_none()
                && field != "name"
                && from_sibling.is_some_and(|it| it != own && parent["namespace"] == it);
            if may_be_unrelated && !own.is_empty() {
                namespaces.push(own);
            }

            // Record a candidate for each namespace with a traced Secret of that name. It is rated later, by the
            // `shape` of the field and by the role (such as reading or writing) that it inherits from a rule for a
            // field above it.
            for namespace in namespaces.into_iter().filter(|it| !self.wanted.named(it, &name).is_empty()) {
                self.found.push(Candidate {
                    object: self.object.clone(),
                    namespace: namespace.to_owned(),
                    name: name.clone(),
                    steps: self.steps.clone(),
                    shape: shape(field, parent),
                    rule,
                    inherited: self
                        .rules
                        .iter()
                        .rfind(|it| it.covers(&path))
                        .map_or(Role::Reads, |it| it.role),
                });
            }
        }
    }
}

fn shape(field: &str, parent: &Json) -> Shape {
    let stated = filled(&parent["kind"])
        .or(filled(&parent["type"]).filter(|it| matches!(*it, "Secret" | "ConfigMap")));
    match stated {
        _ if field != "name" => Shape::Plain,
        Some(kind) => Shape::Typed { is_secret: kind.eq_ignore_ascii_case("Secret") },
        None if !parent.is_object()
            || members(parent).any(|(name, _)| !REFERENCE_MEMBERS.contains(&name.as_str())) =>
        {
            Shape::Named
        }
        None if parent["key"].is_string() => Shape::Selector,
        None => Shape::Reference,
    }
}

/// Formats `steps` as a field path, such as `spec.endpoints[].name`.
fn path(steps: &[Step]) -> String {
    let texts = steps.iter().flat_map(|step| match step {
        Step::Field(field) => [".", &**field],
        Step::Item => ["[]", ""],
    });
    texts.skip(1).collect()
}

impl Candidate<'_> {
    /// Whether the descriptions in the CRD's schema can help [`Self::rate`] to decide if the string refers to a Secret.
    pub(super) fn needs_schema(&self) -> bool {
        self.rule.is_none()
            && !matches!(self.shape, Shape::Typed { .. } | Shape::Embedded)
            && self.fields().next() != Some("metadata")
    }

    /// Decides whether the string refers to a Secret, and how surely. `schema` is the kind's `openAPIV3Schema`, or
    /// null.
    pub(super) fn rate(&self, schema: &Json) -> Option<Match> {
        let (confidence, role) = match self.rule {
            Some(rule) => (Confidence::Certain, rule.role),
            None => (self.guess(schema)?, self.inherited),
        };
        let usage = match role {
            Role::Reads | Role::Passes | Role::Renders => path(&self.steps),
            Role::Writes => format!("writes it: {}", path(&self.steps)),
            Role::None => return None,
        };

        let reaches_pods =
            !matches!(self.shape, Shape::Embedded) && self.fields().any(|field| POD_FIELDS.contains(&field));
        let holds = match role {
            Role::Reads if !reaches_pods => Holds::Possibly,
            Role::Passes if !reaches_pods => Holds::Passed,
            Role::Renders => Holds::Rendered,
            _ => Holds::Nothing,
        };
        Some(Match { object: self.object.clone(), usage, confidence, holds })
    }

    fn fields(&self) -> impl DoubleEndedIterator<Item = &str> {
        self.steps.iter().filter_map(|step| match step {
            Step::Field(field) => Some(&**field),
            Step::Item => None,
        })
    }

    /// Estimates from the field's name, shape and descriptions how surely the string names a Secret. `None` if it
    /// does not.
    fn guess(&self, schema: &Json) -> Option<Confidence> {
        let is_plain = matches!(self.shape, Shape::Plain);
        // The field that says what the string is for: its own, or the one above a `name`.
        let field = words::split(self.fields().nth_back(usize::from(!is_plain))?);
        let by_name = match self.shape {
            Shape::Typed { is_secret } => return is_secret.then_some(Confidence::Certain),
            Shape::Embedded => return Some(Confidence::Possible),
            _ if words::mention_config_map(&field) => return None,
            Shape::Plain => words::of_string(&field),
            Shape::Named => words::mention_secret(&field).then_some(Confidence::Possible),
            _ if words::mention_secret(&field) => Some(Confidence::Likely),
            Shape::Selector => Some(Confidence::Possible),
            Shape::Reference => words::of_string(&field),
        };

        let descriptions = self.descriptions(schema);
        let mentioned = descriptions.iter().any(|text| words::mention_secret(&words::split(text)));
        let is_part =
            field.last().is_some_and(|it| matches!(it.as_str(), "key" | "keys" | "namespace")) && is_plain;
        match (by_name, &self.shape) {
            (Some(_), _) if mentioned => Some(Confidence::Likely),
            (Some(_), Shape::Selector)
                if !words::mention_secret(&field)
                    && descriptions.iter().any(|text| words::mention_config_map(&words::split(text))) =>
            {
                None
            }
            (Some(confidence), _) => Some(confidence),
            (None, _) => (!is_part && descriptions.into_iter().any(words::describe_a_reference))
                .then_some(Confidence::Possible),
        }
    }

    /// The descriptions of the string and, if it is part of a reference, of that and its key.
    fn descriptions<'a>(&self, schema: &'a Json) -> Vec<&'a str> {
        let mut nodes = vec![schema];
        for step in &self.steps {
            let node = nodes[nodes.len() - 1];
            nodes.push(match step {
                Step::Field(field) => {
                    node["properties"].get(&**field).unwrap_or(&node["additionalProperties"])
                }
                Step::Item => &node["items"],
            });
        }

        let is_reference = matches!(self.shape, Shape::Selector | Shape::Reference);
        let mut starts = (0..self.steps.len()).filter(|at| matches!(self.steps[*at], Step::Field(_)));
        let first = starts.nth_back(usize::from(is_reference)).unwrap_or_default() + 1;
        let key = is_reference.then(|| &nodes[nodes.len() - 2]["properties"]["key"]);
        nodes[first..].iter().copied().chain(key).filter_map(|node| filled(&node["description"])).collect()
    }
}

pub(super) fn reference(resource: &Resource, object: &Json) -> ObjectRef {
    let kind = format!("{}.{}", resource.kind, resource.group);
    let metadata = &object["metadata"];
    ObjectRef::new(kind, string(&metadata["namespace"]), string(&metadata["name"]))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Rates the references to `ns/db` in an object of `namespace` with this `spec`. `property` is the schema of
    /// `spec.f`. Each result has the path, the confidence, and whether the object is a possible holder.
    fn rated(namespace: &str, spec: Json, property: Json) -> Vec<String> {
        let object = json!({"metadata": {"name": "db", "namespace": namespace}, "spec": spec});
        let wanted = Wanted::from_iter([ObjectKey::new("ns", "db")]);
        let schema = json!({"properties": {"spec": {"properties": {"f": property}}}});
        let found = candidates(&Resource::namespaced("a.example", "v1", "as", "A"), &object, &[], &wanted);
        found
            .iter()
            .filter_map(|it| it.rate(&schema))
            .map(|it| format!("{} {} {}", it.usage, it.confidence, it.holds == Holds::Possibly))
            .collect()
    }

    #[test]
    fn names_and_shapes_decide_without_a_schema() {
        for (spec, expected) in [
            (json!({"secretRef": {"name": "db"}}), "spec.secretRef.name likely true"),
            (json!({"tls": [{"secretName": "db"}]}), "spec.tls[].secretName likely true"),
            (json!({"secrets": ["db"]}), "spec.secrets[] possible true"),
            (json!({"from": [{"kind": "Secret", "name": "db"}]}), "spec.from[].name certain true"),
            (json!({"password": {"name": "db", "key": "k"}}), "spec.password.name possible true"),
            (
                json!({"volumes": [{"secret": {"secretName": "db"}}]}),
                "spec.volumes[].secret.secretName likely false",
            ),
            (json!({"secretName": "db", "namespace": "chart"}), "spec.secretName likely true"),
            (json!({"password": "${secrets:ns/db:password}"}), "spec.password possible true"),
            (json!({"password": "${secrets:ns/db-2:a} ${secrets:other/db:a} ${secrets:x/ns/db:a}"}), ""),
            (json!({"host": "${configmaps:ns/db:host}"}), ""),
            (json!({"secretName": "db", "secretNamespace": "other"}), ""),
            (json!({"secretRef": {"name": "db", "namespace": "other"}}), ""),
            (json!({"secretRef": {"name": "other", "key": "db"}}), ""),
            (json!({"secretStoreRef": {"name": "db"}}), ""),
            (json!({"configMapKeyRef": {"name": "db", "key": "k"}}), ""),
            (json!({"from": {"kind": "ConfigMap", "name": "db"}}), ""),
            (json!({"database": "db", "issuerRef": {"name": "db"}}), ""),
        ] {
            assert_eq!(rated("ns", spec.clone(), Json::Null).concat(), expected, "{spec}");
        }
        for spec in [json!({"secretName": "ns/db"}), json!({"secretRef": {"name": "db", "namespace": "ns"}})]
        {
            assert_eq!(rated("other", spec, Json::Null).len(), 1);
        }
        assert_eq!(rated("other", json!({"secretName": "db"}), Json::Null), [""; 0]);
    }

    #[test]
    fn a_deployment_tool_is_a_holder_only_if_it_reads_the_secret_or_no_user_is_seen() {
        let flux = Resource::namespaced("helm.toolkit.fluxcd.io", "v2", "helmreleases", "HelmRelease");
        let argo = Resource::namespaced("argoproj.io", "v1alpha1", "applications", "Application");
        let values = json!({"auth": {"existingSecret": "db"}});
        let key = ObjectKey::new("ns", "db");
        let table = crate::ReferenceTable::built_in();
        let wanted = Wanted::from_iter([key.clone()]);
        for (resource, spec, is_used, expected) in [
            (flux, json!({"values": values}), true, Holds::Passed),
            (flux, json!({"values": values}), false, Holds::Possibly),
            (flux, json!({"valuesFrom": [{"kind": "Secret", "name": "db"}]}), true, Holds::Rendered),
            (
                flux,
                json!({"valuesFrom": [{"kind": "Secret", "name": "db"}], "kubeConfig": {}}),
                true,
                Holds::Possibly,
            ),
            (argo, json!({"sources": [{"helm": {"valuesObject": values}}]}), true, Holds::Passed),
        ] {
            let object = json!({"metadata": {"name": "web", "namespace": "ns"}, "spec": spec});
            let found = candidates(&resource, &object, &table.fields_of(&resource), &wanted);
            let rated = found.iter().filter_map(|it| it.rate(&Json::Null)).collect();
            assert_eq!(
                crate::search::holders::Matches::default().of(&key, rated, is_used)[0].holds,
                expected,
                "{spec}"
            );
        }
    }

    #[test]
    fn descriptions_confirm_find_and_exclude() {
        let key = |text: &str| json!({"properties": {"key": {"description": text}}});
        let selector = json!({"f": {"name": "db", "key": "k"}});
        let described = |text: &str| json!({"description": text});
        for (spec, property, expected) in [
            (&selector, key("The key of the secret to select from."), "spec.f.name likely true"),
            (&selector, key("The key of the ConfigMap."), ""),
            (&json!({"f": "db"}), described("The name of the Secret."), "spec.f possible true"),
            (&json!({"f": {"name": "db"}}), described("Refers to a Secret."), "spec.f.name possible true"),
            (&json!({"f": "db"}), described("The database. Its password is in a Secret."), ""),
        ] {
            assert_eq!(rated("ns", spec.clone(), property.clone()).concat(), expected, "{property}");
        }
    }
}
