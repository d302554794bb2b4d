//! The child that a parent wants, and the patch that turns an existing child into it. No I/O.

use coffer_model::annotations::SOURCE_VERSIONS;
use coffer_model::annotations::rotation::ROTATE;
use coffer_resolver::fields::{ANY, Fields};
use coffer_types::go::duration;
use serde_json::{Value as Json, json};

use super::Kind;
use super::spec::Spec;
use crate::api::conditions::{Received, SYNCED};
use crate::api::object::{FORCE_SYNC, Meta, PARENT_FORCE_SYNC, merge_diff};
use crate::push_record::object::{generates_once, rarely_generates};

/// A cached object of the child kind that has a parent. Of its status, only the readiness is kept,
/// so that no other change of the status queues the parent.
#[derive(PartialEq)]
pub(super) struct Child {
    /// The name of the parent that controls it. Once the garbage collector has removed that reference, it is the
    /// first parent that waits.
    pub(super) parent: String,
    /// The other parents that want a child of this name. They own it without controlling it, and can inherit it.
    pub(super) waiting: Vec<String>,
    pub(super) uid: String,
    pub(super) deleting: bool,
    pub(super) readiness: Readiness,
    /// Labels, annotations and owner references.
    metadata: Json,
    spec: Json,
}

/// The state of a child's Ready condition.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Readiness {
    Ready,
    /// The child is Ready, although it has not delivered all of its values.
    Idle,
    Failing,
    Pending,
}

impl Child {
    /// Parses an object of the child kind. Returns `None` if no parent of this kind controls it or has inherited
    /// it.
    pub(super) fn parse(kind: &Kind, mut meta: Meta, object: &Json) -> Option<Box<Self>> {
        // Find the parent: the controlling owner, or else the first one that waits. A parent that wants this child
        // while another has it waits as an owner that is not the controller.
        let owners = &object["metadata"]["ownerReferences"];
        let list = owners.as_array()?;
        let waiting: Vec<&Json> =
            list.iter().filter(|owner| owner["controller"] == false && is_parent(kind, owner)).collect();
        let owner = list.iter().find(|owner| owner["controller"] == true).or(waiting.first().copied())?;
        if !is_parent(kind, owner) {
            return None;
        }

        // The ExternalSecret controller writes or removes these, so they are not the parent's to remove.
        meta.annotations.remove(SOURCE_VERSIONS);
        meta.annotations.remove(ROTATE);
        meta.annotations.remove(coffer_model::annotations::NOTIFIED);

        let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
        let ready = conditions.find(|condition| condition["type"] == "Ready");
        // A child can be Ready without having delivered all its values, and must then not replace a predecessor.
        let has_delivered = has_delivered(kind, object, ready);

        Some(Box::new(Self {
            readiness: match ready.and_then(|ready| ready["status"].as_str()) {
                Some("True") if has_delivered => Readiness::Ready,
                Some("True") => Readiness::Idle,
                Some("False") => Readiness::Failing,
                _ => Readiness::Pending,
            },
            parent: owner["name"].as_str()?.to_owned(),
            waiting: waiting.iter().filter_map(|owner| owner["name"].as_str()).map(str::to_owned).collect(),
            deleting: meta.is_deleting(),
            uid: meta.uid,
            metadata: json!({"labels": meta.labels, "annotations": meta.annotations, "ownerReferences": owners}),
            spec: object["spec"].clone(),
        }))
    }

    /// Whether deleting this PushSecret would destroy the only copy of a value that is written once.
    pub(super) fn pushes_only_copy(&self, kind: &Kind) -> bool {
        (generates_once(&self.spec) || self.spec["updatePolicy"] == "IfNotExists")
            && destroys(kind, &self.spec)
    }

    /// Whether deleting this PushSecret would destroy a password that is rarely replaced.
    pub(super) fn pushes_rare_password(&self, kind: &Kind) -> bool {
        rarely_generates(&self.spec) && destroys(kind, &self.spec)
    }

    pub(super) fn destroys(&self, kind: &Kind) -> bool {
        destroys(kind, &self.spec)
    }

    /// Whether an edit to another parent's `spec` could delete pushed values that this child would leave.
    pub(super) fn is_endangered_by(&self, kind: &Kind, spec: &Json) -> bool {
        !kind.is_external_secret() && !self.destroys(kind) && destroys(kind, spec)
    }

    pub(super) fn target(&self, kind: &Kind, name: &str) -> Option<String> {
        target(kind, &self.spec, name)
    }

    /// The merge patch to `desired`, or `None` if the child is current.
    pub(super) fn patch(&self, kind: &Kind, desired: &Json, resource_version: &str) -> Option<Json> {
        let mut metadata = self.metadata.clone();
        for field in ["labels", "annotations"] {
            metadata[field] = desired["metadata"][field].clone();
        }
        // Removing a force-sync would be a second edit, and would retire a generated credential that is still in
        // use.
        for key in FORCE_SYNC {
            let forced = &self.metadata["annotations"][key];
            if self.has_generator() && forced.is_string() && metadata["annotations"][key].is_null() {
                metadata["annotations"][key] = forced.clone();
            }
        }
        for owner in metadata["ownerReferences"].as_array_mut().into_iter().flatten() {
            if is_parent(kind, owner) && owner["name"] == self.parent {
                *owner = desired["metadata"]["ownerReferences"][0].clone();
            }
        }

        let same_spec = self.has_spec_of(desired);
        if same_spec && metadata == self.metadata {
            return None;
        }
        let mut patch = json!({"metadata": merge_diff(&self.metadata, &metadata)});
        patch["metadata"]["uid"] = self.uid.as_str().into();
        // The patch replaces the whole list, which other parents and the garbage collector also write.
        if metadata["ownerReferences"] != self.metadata["ownerReferences"] {
            patch["metadata"]["resourceVersion"] = resource_version.into();
        }
        if !same_spec {
            patch["spec"] = merge_diff(&self.spec, &desired["spec"]);
        }
        Some(patch)
    }

    /// Whether its parent would change its spec, labels or annotations, each of which can cause a refresh.
    pub(super) fn would_be_edited(&self, kind: &Kind, desired: &Json) -> bool {
        self.patch(kind, desired, "").is_some_and(|patch| {
            let parts = [&patch["spec"], &patch["metadata"]["labels"], &patch["metadata"]["annotations"]];
            parts.iter().any(|part| !part.is_null())
        })
    }

    pub(super) fn has_spec_of(&self, desired: &Json) -> bool {
        canonical(&self.spec, "", &ANY) == canonical(&desired["spec"], "", &ANY)
    }

    /// Whether a child `name` with another parent's `spec` would have the same generators and destinations, and so keep
    /// this child's generated values.
    pub(super) fn is_continued_by(&self, kind: &Kind, spec: &Json, name: &str) -> bool {
        if !kind.is_external_secret() {
            let [own, other] = [&self.spec, spec].map(|it| canonical(it, "", &ANY));
            return ["selector", "template", "data", "dataTo", "secretStoreRefs"]
                .iter()
                .all(|it| own[it] == other[it]);
        }
        let generators = |spec: &Json| {
            let references =
                spec["dataFrom"].as_array().into_iter().flatten().map(|it| &it["sourceRef"]["generatorRef"]);
            Vec::from_iter(
                references.filter(|it| it.is_object()).map(|it| [it["kind"].clone(), it["name"].clone()]),
            )
        };
        generators(&self.spec) == generators(spec) && self.target(kind, name) == target(kind, spec, name)
    }

    fn has_generator(&self) -> bool {
        let mut sources =
            self.spec["dataFrom"].as_array().into_iter().flatten().map(|entry| &entry["sourceRef"]);
        self.spec["selector"]["generatorRef"].is_object()
            || sources.any(|source| source["generatorRef"].is_object())
    }

    /// The owner references with `added` in place of those to the parents `removed`, or `None` if nothing changes.
    pub(super) fn owners_with(
        &self,
        kind: &Kind,
        removed: &[&str],
        added: Option<Json>,
    ) -> Option<Vec<Json>> {
        let current = self.metadata["ownerReferences"].as_array()?;
        let mut owners = current.clone();
        if added.as_ref().is_some_and(|added| owners.contains(added)) {
            return None;
        }
        owners.retain(|owner| !(is_parent(kind, owner) && removed.iter().any(|name| owner["name"] == *name)));
        owners.extend(added);
        (owners != *current).then_some(owners)
    }
}

/// Whether the status of the child `object` shows that an ExternalSecret has written all its values, or that a
/// PushSecret has pushed to a store. `ready` is its Ready condition.
fn has_delivered(kind: &Kind, object: &Json, ready: Option<&Json>) -> bool {
    if kind.is_external_secret() {
        let is_bound = object["status"]["binding"]["name"].as_str().is_some_and(|name| !name.is_empty());
        ready.is_some_and(|ready| {
            let is_whole = Received::decode(ready["message"].as_str().unwrap_or_default()) != Received::Part;
            is_whole && (ready["reason"] == "ResourceSynced" || ready["reason"] == SYNCED && is_bound)
        })
    } else {
        object["status"]["syncedPushSecrets"].as_object().is_some_and(|stores| !stores.is_empty())
    }
}

fn is_parent(kind: &Kind, owner: &Json) -> bool {
    let api_version = owner["apiVersion"].as_str().and_then(|text| text.split_once('/'));
    api_version.is_some_and(|(group, _)| group == kind.parent.group) && owner["kind"] == kind.parent.kind
}

/// The reference to the parent that `controls` a child, or to one that waits for it.
pub(super) fn owner_reference(kind: &Kind, parent: &Meta, controls: bool) -> Json {
    json!({
        "apiVersion": kind.parent.api_version(), "kind": kind.parent.kind, "name": parent.name, "uid": parent.uid,
        "controller": controls, "blockOwnerDeletion": controls,
    })
}

/// Whether deleting a child with `spec` deletes what it has delivered.
pub(super) fn destroys(kind: &Kind, spec: &Json) -> bool {
    if kind.is_external_secret() {
        matches!(spec["target"]["creationPolicy"].as_str(), None | Some("" | "Owner"))
    } else {
        spec["deletionPolicy"] == "Delete"
    }
}

/// The name of the Secret that an ExternalSecret `name` with `spec` writes.
pub(super) fn target(kind: &Kind, spec: &Json, name: &str) -> Option<String> {
    let named = spec["target"]["name"].as_str().filter(|named| !named.is_empty());
    kind.is_external_secret().then(|| named.unwrap_or(name).to_owned())
}

/// The child's manifest, without a namespace.
pub(super) fn desired(kind: &Kind, parent: &Meta, spec: &Spec, name: &str) -> Json {
    let mut annotations = spec.metadata.annotations.clone();
    annotations.remove(SOURCE_VERSIONS);
    annotations.remove(ROTATE);
    annotations.remove(coffer_model::annotations::NOTIFIED);
    if kind.is_external_secret() {
        annotations.remove(PARENT_FORCE_SYNC);
        if let Some(value) = parent.annotations.get(PARENT_FORCE_SYNC) {
            annotations.insert(PARENT_FORCE_SYNC.to_owned(), value.clone());
        }
    }

    let owner = owner_reference(kind, parent, true);
    json!({
        "apiVersion": kind.child.api_version(),
        "kind": kind.child.kind,
        "metadata": {
            "name": name, "labels": spec.metadata.labels, "annotations": annotations, "ownerReferences": [owner],
        },
        "spec": canonical(&spec.child, "", Fields::of(&kind.child)),
    })
}

/// Normalizes a spec, so that two that mean the same compare equal. `within` is the name of the field that holds
/// `value`.
///
/// Upstream writes children through Go structs, which reformat durations and add or drop empty fields. Treating
/// that as a difference would increment the child's generation, and so regenerate its passwords.
/// A field that is not `known` stays as it is, because its empty value may differ from its default.
fn canonical(value: &Json, within: &str, known: &Fields) -> Json {
    let fields = match value {
        Json::Array(items) => return items.iter().map(|item| canonical(item, "", known.item())).collect(),
        Json::String(text) if matches!(within, "refreshInterval" | "duration") => {
            return duration::parse(text)
                .map_or_else(|_| value.clone(), |time| duration::format(time).into());
        }
        Json::Object(fields)
            if !matches!(within, "data" | "labels" | "annotations" | "tags" | "matchLabels") =>
        {
            fields
        }
        _ => return value.clone(),
    };

    let fields = fields.iter().filter_map(|(name, field)| {
        let Some(known) = known.member(name) else { return Some((name, field.clone())) };
        // Outside a template, `metadata` is free-form input for the provider.
        let field = if name == "metadata" && within != "template" {
            field.clone()
        } else {
            canonical(field, name, known)
        };
        let is_empty = [json!(""), json!(false), json!([]), json!({})].contains(&field);
        (!is_empty || SIGNIFICANT_WHEN_EMPTY.contains(&name.as_str())).then_some((name, field))
    });
    fields.collect()
}

/// Fields that are required, or whose empty value differs from their absence.
const SIGNIFICANT_WHEN_EMPTY: [&str; 13] = [
    "find",
    "items",
    "key",
    "labelSelector",
    "literal",
    "name",
    "remoteKey",
    "secret",
    "secretStoreRefs",
    "selector",
    "source",
    "target",
    "template",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spec_equals_its_round_trip_through_go() {
        let written =
            json!({"refreshInterval": "90m", "data": [], "target": {"immutable": false, "template": {}}});
        let go = json!({"refreshInterval": "1h30m0s", "secretStoreRef": {}, "target": {"template": {"metadata": {}}}});
        assert_eq!(canonical(&written, "", &ANY), canonical(&go, "", &ANY));
    }

    #[test]
    fn only_the_readiness_in_a_status_changes_a_child() {
        let kind = &crate::cluster::CLUSTER_EXTERNAL_SECRET;
        let child = |ready: &str, detail: &str| {
            let owner = json!({
                "apiVersion": kind.parent.api_version(), "kind": kind.parent.kind, "name": "app", "controller": true,
            });
            let condition = json!({"type": "Ready", "status": ready, "message": detail});
            let status = json!({"refreshTime": detail, "conditions": [condition]});
            let object = json!({"metadata": {"ownerReferences": [owner]}, "status": status});
            Child::parse(kind, Meta::default(), &object).unwrap()
        };
        assert!(child("False", "a") == child("False", "b"));
        assert!(child("False", "a") != child("True", "a"));
    }

    #[test]
    fn empty_values_with_a_meaning_are_kept() {
        let spec = json!({
            "secretStoreRefs": [{"labelSelector": {}}],
            "template": {"data": {"empty": "", "duration": "60s"}, "metadata": {"labels": {"a": ""}}},
            "dataTo": [{"metadata": {"spec": {"flag": false}}, "rewrite": [{"regexp": {"source": "a", "target": ""}}]}],
        });
        assert_eq!(canonical(&spec, "", &ANY), spec);
    }
}
