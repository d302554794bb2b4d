//! Checks that the PersistentVolumeClaims of a workload would outlast its pods.
//!
//! Only a workload with claims needs the permission to read them.

use std::collections::BTreeSet;

use coffer_inventory::list;
use coffer_inventory::object::Object;
use coffer_inventory::workload::claims;
use coffer_runtime::api::{Api, ApiError, ObjectKey, PODS, Resource};
use serde_json::Value as Json;

use crate::decision::Hindrance;
use crate::member::Member;

const CLAIMS: Resource = Resource::namespaced("", "v1", "persistentvolumeclaims", "PersistentVolumeClaim");

pub(crate) async fn check(api: &Api, member: &Member<'_>) -> Result<(), (Hindrance, String)> {
    match loss(api, member).await {
        Ok(None) => Ok(()),
        Ok(Some(why)) => Err((Hindrance::Blocked, why)),
        Err(error) => {
            Err((Hindrance::after(&error), format!("cannot check its PersistentVolumeClaims: {error}")))
        }
    }
}

/// Reads the specs of the workload's pods that are not terminating. The cached form of a pod does not have its spec.
pub(crate) async fn specs(api: &Api, member: &Member<'_>) -> Result<Vec<Json>, ApiError> {
    Ok(live_pods(api, member).await?.into_iter().map(|pod| pod.spec).collect())
}

/// Reads the whole objects of the workload's pods that are not terminating.
pub(crate) async fn live_pods(api: &Api, member: &Member<'_>) -> Result<Vec<Object>, ApiError> {
    let controller = member.controller;
    let live = BTreeSet::from_iter(member.live().map(|pod| pod.name.as_str()));
    let path =
        format!("{}?labelSelector={}", PODS.path(&controller.key().namespace, "", ""), controller.selector);

    let mut pods = Vec::new();
    list::each(api.client(), &path, &mut |pod: Object| {
        if live.contains(pod.metadata.name.as_str()) {
            pods.push(pod);
        }
    })
    .await?;
    Ok(pods)
}

/// Describes the first PersistentVolumeClaim of the workload that is missing or being deleted, and so makes a restart
/// unsafe.
async fn loss(api: &Api, member: &Member<'_>) -> Result<Option<String>, ApiError> {
    let controller = member.controller;
    let namespace = controller.key().namespace;
    let mut names = BTreeSet::from_iter(controller.claims.iter().cloned());
    names.extend(specs(api, member).await?.iter().flat_map(|spec| claims(spec, &Json::Null)));

    for name in names {
        let why = match api.get::<Object>(&CLAIMS, &ObjectKey::new(&namespace, &name)).await? {
            // A StatefulSet creates the claims of its templates again.
            None if controller.claims.contains(&name) => "does not exist: a restart would fail",
            Some(claim) if !claim.metadata.deletion_timestamp.is_null() => {
                "is being deleted: a restart would complete that, and can destroy its data"
            }
            _ => continue,
        };
        return Ok(Some(format!("its PersistentVolumeClaim {name} {why}")));
    }
    Ok(None)
}
