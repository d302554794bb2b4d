//! Keeps the values of a deleted object whose name a parent wants for its child, as after an apply and a prune.

use coffer_model::Object;
use coffer_runtime::api::{ApiError, NAMESPACES, ObjectKey, Preconditions, Resource};
use coffer_runtime::events::Severity;

use super::child::{Child, destroys};
use super::controller::Parent;
use super::succession::all_parents;
use super::{CLUSTER_EXTERNAL_SECRET, CLUSTER_PUSH_SECRET};
use crate::api::object::Meta;
use crate::context::shared::Shared;

/// How often the removal of a deleted child's finalizer is tried, while the garbage collector edits the same list.
const ATTEMPTS: usize = 3;

/// Turns the deletion of an ExternalSecret or a PushSecret into an orphaning one, so that its values stay. This applies
/// if a parent wants a child of its name, or the policy of its own parent now leaves values. In that case it also
/// removes `finalizer`. Returns whether the caller has nothing left to do. Parents are read from the API server,
/// because one may be only milliseconds old.
pub(crate) async fn make_way(
    shared: &Shared,
    resource: &Resource,
    key: &ObjectKey,
    uid: &str,
    finalizer: &str,
) -> Result<bool, ApiError> {
    let (kind, enabled) = if *resource == CLUSTER_EXTERNAL_SECRET.child {
        (&CLUSTER_EXTERNAL_SECRET, shared.settings.cluster_external_secrets)
    } else {
        (&CLUSTER_PUSH_SECRET, shared.settings.cluster_push_secrets)
    };
    if !enabled {
        return Ok(false);
    }

    // Look for a parent that could need the values: a `successor`, which wants a child of this name here, or one whose
    // policy leaves the values of a deleted child.
    let api = &shared.api;
    let parents = match all_parents(api, kind).await {
        // Without the CRD or the permission, no parent gets a child.
        Err(error) if error.is_not_found() || error.code == 403 => return Ok(false),
        parents => parents?,
    };
    let living = Vec::from_iter(parents.iter().filter(|parent| !parent.meta.is_deleting()));
    let successor = waiting_parent(shared, living.clone(), key).await?;
    // The child's own policy may differ, because a foreground deletion, or that of the namespace, deletes a child that
    // has not got the last edit of its parent.
    let leaves_values =
        |parent: &&Parent| parent.spec.as_ref().is_ok_and(|(spec, _)| !destroys(kind, &spec.child));
    if successor.is_none() && !parents.iter().any(|parent| leaves_values(&parent)) {
        return Ok(false);
    }

    // Read the object again, and find its own parent. If it is gone or was recreated, nothing is left to do.
    let read_object = async || {
        let object = shared.look_up(resource, key).await?.map(Object::into_json).unwrap_or_default();
        Ok::<_, ApiError>(Meta::of(&object).filter(|meta| meta.uid == uid).map(|meta| (meta, object)))
    };
    let Some((meta, object)) = read_object().await? else { return Ok(true) };
    let reference = meta.reference(resource);
    let owners = object["metadata"]["ownerReferences"].as_array().cloned().unwrap_or_default();
    let owns = |parent: &&Parent| owners.iter().any(|owner| owner["uid"] == parent.meta.uid);
    let child = Child::parse(kind, meta, &object);
    let own_parent = parents
        .iter()
        .filter(owns)
        .find(|it| child.as_ref().is_some_and(|child| child.parent == it.meta.name));

    // Decide whether the values stay, and word the reason for the event.
    let text = match successor {
        _ if destroys(kind, &object["spec"]) && own_parent.as_ref().is_some_and(leaves_values) => {
            format!("its values stay, as the policy of its {} says", kind.parent.kind)
        }
        // Deleting the child of a parent that still exists is a request for new values.
        Some(parent) if own_parent.is_none_or(|it| it.meta.is_deleting()) => {
            format!("its values stay for the child of {} {parent}", kind.parent.kind)
        }
        _ => return Ok(false),
    };

    // Make the deletion an orphaning one, and remove the finalizer. The garbage collector edits the same list, so a
    // conflict is retried.
    api.delete_orphaning(resource, key, Preconditions { uid, resource_version: "" }).await?;
    shared.recorder.record(&reference, Severity::Normal, "HandedOver", text);
    let mut result = Ok(());
    for _ in 0..ATTEMPTS {
        let Some((meta, _)) = read_object().await? else { return Ok(true) };
        result = meta.set_finalizer(api, resource, finalizer, false).await.map(drop);
        if !result.as_ref().is_err_and(ApiError::is_conflict) {
            break;
        }
    }
    result.map(|()| true)
}

/// The name of one of `parents` that wants a child at `key`.
async fn waiting_parent(
    shared: &Shared,
    mut parents: Vec<&Parent>,
    key: &ObjectKey,
) -> Result<Option<String>, ApiError> {
    parents.retain(|it| it.spec.as_ref().is_ok_and(|(spec, _)| spec.child_name(&it.meta) == key.name));
    if parents.is_empty() {
        return Ok(None);
    }
    let namespace =
        shared.look_up(&NAMESPACES, &ObjectKey::new("", &key.namespace)).await?.map(Object::into_json);
    let Some(namespace) = namespace.as_ref().and_then(Meta::of).filter(|it| !it.is_deleting()) else {
        return Ok(None);
    };
    let waiting =
        parents.into_iter().find(|it| it.spec.as_ref().is_ok_and(|(spec, _)| spec.selects(&namespace)));
    Ok(waiting.map(|parent| parent.meta.name.clone()))
}
