//! Keeps an ExternalSecret from a backup from generating new values before its Secret is restored.

use coffer_model::eso::Condition;
use coffer_resolver::EXTERNAL_SECRETS;
use coffer_resolver::spec::{CreationPolicy, ExternalSecret, Spec};
use coffer_runtime::api::{Api, ApiError, ObjectKey};
use coffer_runtime::informer;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{DynamicObject, ListParams};

use super::controller::FINALIZER;
use super::takeover;
use crate::object::ADOPT;
use crate::shared::FIELD_MANAGER;

/// Why the missing Secret of `object` must not be created. A copy arrives with a finalizer that no operator gave it.
pub(crate) async fn obstacle(
    api: &Api,
    object: &ExternalSecret,
    spec: &Spec,
) -> Result<Option<String>, ApiError> {
    let may_apply = object.finalizers.iter().any(|finalizer| finalizer == FINALIZER)
        && takeover::generates_once(spec)
        && spec.target.creation != CreationPolicy::Merge
        && !takeover::is_adopted(object);
    if !may_apply {
        return Ok(None);
    }
    let metadata = full_metadata(api, &object.key).await?;
    let created = metadata.creation_timestamp.map(|time| time.0);
    let field = format!("v:{FINALIZER:?}");
    // Velero also restores the managers, with their times.
    let is_copy = metadata.managed_fields.into_iter().flatten().any(|entry| {
        (entry.manager.as_deref() != Some(FIELD_MANAGER)
            || entry.time.is_some_and(|time| Some(time.0) < created))
            && entry.fields_v1.is_some_and(|fields| !fields.0["f:metadata"]["f:finalizers"][&field].is_null())
    });
    let ready = Condition::ready(&object.status.conditions).filter(|ready| ready.holds());
    let ready_since = ready.and_then(|ready| ready.last_transition_time.parse().ok());
    let has_synced = created <= object.status.refresh_time.max(ready_since);
    Ok((is_copy && !has_synced).then(|| {
        format!(
            "this ExternalSecret is a copy of one that generated its values once, and secret {} is missing. Restore \
             it without metadata.ownerReferences, or annotate the ExternalSecret with {ADOPT}: \"true\" to generate \
             new values",
            object.target().name
        )
    }))
}

/// The cache has no `managedFields`. The operator's role may list ExternalSecrets, but not get one.
async fn full_metadata(api: &Api, key: &ObjectKey) -> Result<ObjectMeta, ApiError> {
    let objects: kube::Api<DynamicObject> =
        informer::dynamic(api.client().clone(), &EXTERNAL_SECRETS, &key.namespace);
    let list =
        objects.list_metadata(&ListParams::default().fields(&format!("metadata.name={}", key.name))).await?;
    let found = list.items.into_iter().find(|item| item.metadata.name.as_ref() == Some(&key.name));
    Ok(found.map(|item| item.metadata).unwrap_or_default())
}
