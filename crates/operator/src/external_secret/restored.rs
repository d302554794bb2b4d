//! Keeps an ExternalSecret from a backup from generating new values before its Secret is restored.

use coffer_resolver::EXTERNAL_SECRETS;
use coffer_resolver::spec::{CreationPolicy, ExternalSecret, Spec};
use coffer_runtime::api::{Api, ApiError};
use coffer_runtime::informer;
use kube::api::{DynamicObject, ListParams};

use super::controller::{Controller, FINALIZER};
use super::machine;
use super::refusal::Hold;
use crate::api::object::{finalizer_patch, is_from_backup};
use crate::context::schedule;
use crate::context::shared::FIELD_MANAGER;
use crate::context::view::View;
use crate::generated::{Class, Stored, writer};
use crate::generator;

/// Returns a hold if `object` comes from a backup, so that its missing Secret should be restored rather than
/// generated. Values with a refresh interval wait only if one is a password, and only for one interval.
pub(crate) async fn obstacle(
    view: &View,
    object: &ExternalSecret,
    spec: &Spec,
    stored: &Stored,
) -> Result<Option<Hold>, ApiError> {
    let creates = spec.target.manifest.is_none()
        && !matches!(spec.target.creation, CreationPolicy::Merge | CreationPolicy::None);
    if !creates
        || stored.current().is_some()
        || writer::is_adopted(object)
        || !is_new_copy(&view.api, object, spec).await?
    {
        return Ok(None);
    }

    let generators = generator::resolve_all(view, object, spec).await.unwrap_or_default();
    let has_password = generators.values().flatten().any(|it| Class::of(it.kind(), false) == Class::Password);
    let age = object.created.map(|created| schedule::span(created, view.clock.now()));
    let waits = writer::interval(spec).is_none_or(|interval| has_password && age < Some(interval));
    Ok(waits.then(|| Hold::AwaitsRestore(object.target().name)))
}

impl Controller {
    /// Ends the wait of a restored ExternalSecret once it has its Secret, by removing the finalizer and setting it
    /// again under the operator's field manager. A later deletion of the Secret then requests new values.
    pub(super) async fn end_restore(&self, object: &ExternalSecret) -> Result<(), ApiError> {
        let Some(object) = self.alive(object) else { return Ok(()) };
        if let Ok(spec) = &object.spec
            && (object.status.ready() == "True" || machine::has_reason(&object.status, machine::UNVERIFIED))
            && self.shared.caches.secrets.get(&object.target()).is_some()
            && is_new_copy(&self.shared.api, &object, spec).await?
            && let Some(patch) =
                finalizer_patch(&object.finalizers, &object.resource_version, FINALIZER, false)
        {
            self.patch(&object.key, "", &patch).await?;
            self.patch_metadata(&object, None).await?;
        }
        Ok(())
    }
}

/// Whether `object` seems to be freshly restored from a backup: it generates values, has not refreshed yet, and arrived
/// with a finalizer that no operator gave it.
async fn is_new_copy(api: &Api, object: &ExternalSecret, spec: &Spec) -> Result<bool, ApiError> {
    let may_be_copy = writer::generates(spec)
        && object.status.refresh_time.is_none_or(|time| is_from_backup(time, object.created))
        && object.finalizers.iter().any(|finalizer| finalizer == FINALIZER);
    if !may_be_copy {
        return Ok(false);
    }

    // The cache has no `managedFields`, and the operator's role may list ExternalSecrets, but not get one.
    let key = &object.key;
    let field = format!("v:{FINALIZER:?}");
    let objects: kube::Api<DynamicObject> =
        informer::dynamic(api.client().clone(), &EXTERNAL_SECRETS, &key.namespace);
    let list =
        objects.list_metadata(&ListParams::default().fields(&format!("metadata.name={}", key.name))).await?;
    let found = list.items.into_iter().filter(|item| item.metadata.uid.as_ref() == Some(&object.uid));
    Ok(found.flat_map(|item| item.metadata.managed_fields).flatten().any(|entry| {
        // Velero also restores the managers, with their times.
        let is_older = entry.time.is_some_and(|time| is_from_backup(time.0, object.created));
        (is_older || entry.manager.as_deref() != Some(FIELD_MANAGER))
            && entry.fields_v1.is_some_and(|fields| !fields.0["f:metadata"]["f:finalizers"][&field].is_null())
    }))
}
