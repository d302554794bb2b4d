//! Frees objects from the owners that the deletion of the CRDs takes along. Pure.

use std::collections::BTreeMap;

use coffer_model::annotations::{HASH_ANNOTATION, OWNER_LABEL};
use coffer_model::eso::generator;
use coffer_model::rotation_status;
use coffer_resolver::{EXTERNAL_SECRETS, bookkeeping};
use coffer_runtime::api::{Resource, SECRETS};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use serde_json::json;

use super::observe::{Cluster, Target};
use super::{Outcome, Plan, Step};
use crate::api::object::merge_diff;
use crate::leaving::{finalizers, key_of};
use crate::upgrade::is_anchor;

/// The API groups of the operator's CRDs.
const GROUPS: [&str; 4] =
    [EXTERNAL_SECRETS.group, generator::GROUP, generator::OWN_GROUP, rotation_status::GROUP];

/// Adds a step for each target that has such an owner, or that is marked as synced by an ExternalSecret.
pub(super) fn free_targets(cluster: &Cluster, plan: &mut Plan) {
    let writers = cluster.external_secrets.values().filter(|it| it.targets_secret(&it.target()));
    let writers = BTreeMap::from_iter(writers.map(|it| (it.target(), &it.key.name)));

    for Target { resource, metadata } in &cluster.targets {
        let key = key_of(metadata);
        let why = match (own(metadata).next(), writers.get(&key)) {
            (Some(owner), _) => format!("it would be deleted with {}/{}", owner.kind, owner.name),
            (None, Some(writer)) if *resource == SECRETS && has_hash(metadata) => {
                format!("it is marked as synced by ExternalSecret/{writer}")
            }
            (None, _) => continue,
        };

        let mut wanted = without_owners(metadata);
        // With the hash, trace and the monitor would report that the target has lost its ExternalSecret.
        if let Some(annotations) = &mut wanted.annotations {
            annotations.remove(HASH_ANNOTATION);
        }
        if let Some(labels) = &mut wanted.labels {
            labels.remove(OWNER_LABEL);
        }
        // Without an owner, a deployment tool would prune a target that has inherited its marks.
        for object in own(metadata).filter_map(|it| cluster.external_secrets.get(&it.uid)) {
            bookkeeping::correct(object, metadata, &mut wanted);
        }

        plan.report(resource, &key, Outcome::Free, why);
        plan.steps.extend(patch(*resource, metadata, &wanted));
    }
}

/// The step that makes one of Coffer's own Secrets independent of the operator, unless it is already.
pub(super) fn free_own_secret(metadata: &ObjectMeta) -> Option<Step> {
    let mut wanted = without_owners(metadata);
    if let Some(finalizers) = &mut wanted.finalizers {
        finalizers.retain(|it| !finalizers::is_own(it));
    }
    patch(SECRETS, metadata, &wanted)
}

/// The owners of an object that are of the operator's kinds.
pub(super) fn own(metadata: &ObjectMeta) -> impl Iterator<Item = &OwnerReference> {
    metadata.owner_references.iter().flatten().filter(|it| is_own(it))
}

/// Whether an object has the annotation that an operator writes with each sync.
pub(super) fn has_hash(metadata: &ObjectMeta) -> bool {
    metadata.annotations.as_ref().is_some_and(|it| it.contains_key(HASH_ANNOTATION))
}

fn is_own(owner: &OwnerReference) -> bool {
    owner.api_version.split_once('/').is_some_and(|(group, _)| GROUPS.contains(&group))
}

fn without_owners(metadata: &ObjectMeta) -> ObjectMeta {
    let others = metadata.owner_references.iter().flatten().filter(|it| !is_own(it) && !is_anchor(it));
    let owner_references = Some(Vec::from_iter(others.cloned())).filter(|it| !it.is_empty());
    ObjectMeta { owner_references, ..metadata.clone() }
}

/// The step that turns the `present` metadata into the `wanted`, if they differ.
fn patch(resource: Resource, present: &ObjectMeta, wanted: &ObjectMeta) -> Option<Step> {
    (present != wanted).then(|| {
        let mut metadata = merge_diff(&json!(present), &json!(wanted));
        metadata["resourceVersion"] = json!(present.resource_version);
        Step::Patch { resource, key: key_of(present), patch: json!({"metadata": metadata}) }
    })
}
