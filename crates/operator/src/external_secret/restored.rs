//! Keeps an ExternalSecret from a backup from generating new values before its Secret is restored.

use coffer_resolver::EXTERNAL_SECRETS;
use coffer_resolver::spec::{CreationPolicy, ExternalSecret, Spec};
use coffer_runtime::api::{Api, ApiError, ObjectKey};
use coffer_runtime::informer;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ManagedFieldsEntry;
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
    let may_apply = object.status.synced.is_empty()
        && object.finalizers.iter().any(|finalizer| finalizer == FINALIZER)
        && takeover::generates_once(spec)
        && spec.target.creation != CreationPolicy::Merge
        && !takeover::is_adopted(object);
    if !may_apply {
        return Ok(None);
    }
    let managers = managed_fields(api, &object.key).await?;
    let field = format!("v:{FINALIZER:?}");
    let is_copy = managers.into_iter().any(|entry| {
        entry.manager.as_deref() != Some(FIELD_MANAGER)
            && entry.fields_v1.is_some_and(|fields| !fields.0["f:metadata"]["f:finalizers"][&field].is_null())
    });
    Ok(is_copy.then(|| {
        format!(
            "this ExternalSecret is a copy of one that generated its values once, and secret {} is missing. Restore \
             it without metadata.ownerReferences, or annotate the ExternalSecret with {ADOPT}: \"true\" to generate \
             new values",
            object.target().name
        )
    }))
}

/// The cache has none. The operator's role may list ExternalSecrets, but not get one.
async fn managed_fields(api: &Api, key: &ObjectKey) -> Result<Vec<ManagedFieldsEntry>, ApiError> {
    let objects: kube::Api<DynamicObject> =
        informer::dynamic(api.client().clone(), &EXTERNAL_SECRETS, &key.namespace);
    let list =
        objects.list_metadata(&ListParams::default().fields(&format!("metadata.name={}", key.name))).await?;
    let found = list.items.into_iter().find(|item| item.metadata.name.as_ref() == Some(&key.name));
    Ok(found.and_then(|item| item.metadata.managed_fields).unwrap_or_default())
}
