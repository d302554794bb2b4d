//! Reads and writes of generic targets.

use coffer_model::eso::external_secret::Manifest;
use coffer_resolver::fetch::{EntryPath, ReadStores};
use coffer_resolver::spec::{CreationPolicy, ExternalSecret, Spec};
use coffer_runtime::api::{ApiError, Preconditions, Resource};
use coffer_runtime::events::Severity;
use serde_json::Value as Json;

use super::build::{Inputs, content_hash};
use super::{blocked_takeover, check_absent, controls, record_stores, recorded_stores};
use crate::external_secret::controller::Controller;
use crate::external_secret::delete::{Deletion, not_ours, untried};
use crate::external_secret::machine::{self, Ending, Step};
use crate::external_secret::refresh::{End, failed};
use crate::external_secret::takeover;
use crate::external_secret::write::delivery_after;
use crate::generator::Delivery;
use crate::shared::FIELD_MANAGER;

impl Controller {
    /// Reads the target and makes sure that its kind is watched for drift.
    async fn read_generic(
        &self,
        object: &ExternalSecret,
        kind: &Manifest,
    ) -> Result<(Resource, Option<Json>), ApiError> {
        let found = self.shared.kinds.get(&self.shared.api, kind, &object.target()).await?;
        self.watch(&found.0);
        Ok(found)
    }

    pub(crate) async fn is_generic_intact(
        &self,
        object: &ExternalSecret,
        spec: &Spec,
        kind: &Manifest,
    ) -> Result<bool, ApiError> {
        let (_, Some(existing)) = self.read_generic(object, kind).await? else { return Ok(false) };
        let stored = self.remember(object, |memory| {
            // After a restart, defaulted fields look like an edit. That is no proof that a generated value was lost.
            let is_own = || controls(object, &existing) && super::is_intact(&existing, None);
            if memory.generic_hash.is_none() && (spec.has_generators() || spec.renders_random || is_own()) {
                memory.generic_hash = Some(content_hash(&existing).unwrap_or_default().into());
            }
            memory.generic_hash.clone()
        });
        Ok(super::is_intact(&existing, stored.as_deref()))
    }

    /// The target, if it exists. The refresh reports a kind that is unknown or forbidden.
    pub(crate) async fn existing_generic(
        &self,
        object: &ExternalSecret,
        kind: &Manifest,
    ) -> Result<Option<Json>, ApiError> {
        match self.read_generic(object, kind).await {
            Err(error) if matches!(error.code, 403 | 404) => Ok(None),
            result => Ok(result?.1),
        }
    }

    pub(crate) async fn sync_generic(
        &self,
        inputs: &Inputs<'_>,
        absent: &[EntryPath],
        stores: &ReadStores,
    ) -> End {
        let (object, target) = (inputs.owner, &inputs.spec.target);
        let (resource, existing) = match self.read_generic(object, inputs.kind).await {
            Ok(found) => found,
            Err(error) => {
                return failed(Ending::TargetUnreadable, format!("failed to get target resource: {error}"));
            }
        };
        // `kubectl replace` removes every mark from a target that this process has written or found intact.
        let is_repair = target.creation == CreationPolicy::Owner
            && object.status.synced == object.current()
            && self.remember(object, |memory| memory.generic_hash.is_some());
        match machine::fetched(inputs.data.is_empty(), target.deletion, target.creation, existing.is_some()) {
            Step::Leave(Ending::DeletionRefused) => {
                let policy = target.creation.as_str();
                failed(
                    Ending::DeletionRefused,
                    format!("unable to delete resource: creationPolicy={policy} is not Owner"),
                )
            }
            Step::Leave(ending) => {
                // This counts as a sync, but the target may be another object than the one that was written.
                if !existing.is_some_and(|existing| controls(object, &existing)) {
                    self.remember(object, |memory| memory.generic_hash = None);
                }
                ending.into()
            }
            Step::Delete
                if existing.as_ref().is_some_and(|it| {
                    controls(object, it)
                        && takeover::has_untried_edit(object, stores, recorded_stores(object, it))
                }) =>
            {
                untried(resource.kind, &object.target().name)
            }
            Step::Delete => match self.delete_generic(object, inputs.kind).await {
                Ok(Deletion::NotOurs | Deletion::TakenOver) => not_ours(resource.kind, &object.target().name),
                Ok(_) => {
                    self.remember(object, |memory| memory.generic_hash = None);
                    Ending::Deleted.into()
                }
                Err(error) => {
                    failed(Ending::DeleteFailed, format!("failed to delete target resource: {error}"))
                }
            },
            Step::Write { .. }
                if let Some(why) = existing
                    .as_ref()
                    .filter(|_| !is_repair)
                    .and_then(|it| blocked_takeover(object, inputs.spec, it)) =>
            {
                failed(Ending::SpecRefused, &why).saying(why)
            }
            Step::Write { .. } => match inputs.build(existing.as_ref()).await {
                Ok(wanted)
                    if let Err(why) = check_absent(inputs, absent, stores, existing.as_ref(), &wanted) =>
                {
                    let detail =
                        format!("refused to update {} {}: {why}", resource.kind, object.target().name);
                    failed(Ending::FetchFailed, detail).saying(format!(": {why}"))
                }
                Ok(mut wanted) => {
                    record_stores(object, stores, &mut wanted);
                    self.put_generic(object, &resource, &wanted, existing.is_some()).await
                }
                Err(why) => failed(Ending::TemplateFailed, why),
            },
        }
    }

    async fn put_generic(
        &self,
        object: &ExternalSecret,
        resource: &Resource,
        wanted: &Json,
        exists: bool,
    ) -> End {
        let (api, key) = (&self.shared.api, object.target());
        let (result, verb, reason): (Result<Json, _>, _, _) = if exists {
            (api.update(resource, &key, wanted, FIELD_MANAGER).await, "update", "Updated")
        } else {
            (api.create(resource, &key, "", wanted, FIELD_MANAGER).await, "create", "Created")
        };
        match result {
            Ok(stored) => {
                let hash = content_hash(&stored).unwrap_or_default();
                self.remember(object, |memory| memory.generic_hash = Some(hash.into()));
                self.event(
                    object,
                    Severity::Normal,
                    reason,
                    format!("{reason} {} {}", resource.kind, key.name),
                );
                End::from(Ending::Synced).with(Delivery::Complete)
            }
            Err(error) if error.is_conflict() || error.is_already_exists() => Ending::Conflict.into(),
            Err(error) => {
                // The API server does not know that these fields are secret, and quotes them in its messages.
                let delivery = delivery_after(&error);
                let why = match error.code {
                    0 => error.message,
                    code => format!("the API server responded with {code} {}", error.reason),
                };
                failed(Ending::WriteFailed, format!("failed to {verb} target resource: {why}")).with(delivery)
            }
        }
    }

    /// Deletes the target if `object` controls it.
    pub(in crate::external_secret) async fn delete_generic(
        &self,
        object: &ExternalSecret,
        kind: &Manifest,
    ) -> Result<Deletion, ApiError> {
        let (resource, existing) = match self.read_generic(object, kind).await {
            Ok((resource, Some(existing))) => (resource, existing),
            Err(error) if !error.is_not_found() => return Err(error),
            _ => return Ok(Deletion::Absent),
        };
        if !controls(object, &existing) {
            return Ok(Deletion::NotOurs);
        }
        let (key, metadata) = (object.target(), &existing["metadata"]);
        let text = |field: &str| metadata[field].as_str().unwrap_or_default();
        let preconditions = Preconditions { uid: text("uid"), resource_version: text("resourceVersion") };
        if self.shared.api.delete(&resource, &key, preconditions).await? {
            self.event(
                object,
                Severity::Normal,
                "Deleted",
                format!("Deleted {} {}", resource.kind, key.name),
            );
        }
        Ok(Deletion::Done)
    }
}
