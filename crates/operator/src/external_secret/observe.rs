//! Reads what the cluster has for one ExternalSecret. The controller and `operator plan` share this, and it writes nothing.
//!
//! Including its writes, a reconcile costs these API requests:
//!
//! - A first sync makes three and records one event. `deletionPolicy: Delete` can add a request.
//! - A refresh that finds no change makes one, plus one for each `templateFrom` source.
//! - Generated values add two reads to each reconcile, and two writes of the record to each change. Retiring a token
//!   lists the namespace's PushSecrets.

use std::sync::Arc;

use coffer_model::annotations::HASH_ANNOTATION;
use coffer_model::annotations::rotation::Undone;
use coffer_model::secret::Secret;
use coffer_resolver::spec::{ExternalSecret, Spec};
use coffer_runtime::api::{ApiError, ObjectKey, Resource, SECRETS};
use coffer_types::time::Timestamp;
use serde_json::Value as Json;

use super::generic;
use super::target::Own;
use crate::context::view::View;
use crate::generated::{Stored, writer};
use crate::internal;

/// The target of an ExternalSecret, as it was read from the API server.
#[derive(Default)]
pub(crate) struct Target {
    /// The target, if it exists. One of another kind is converted to a Secret by [`generic::as_secret`].
    pub(crate) secret: Option<Secret>,
    /// For a target that is not a Secret, its resource, and the object if it exists.
    pub(crate) generic: Option<(Resource, Option<Json>)>,
}

impl Target {
    pub(crate) async fn read(view: &View, object: &ExternalSecret, spec: &Spec) -> Result<Self, ApiError> {
        let Some(kind) = &spec.target.manifest else {
            return Ok(Self { secret: view.api.get(&SECRETS, &object.target()).await?, generic: None });
        };
        let found = view.kinds.get(&view.api, kind, &object.target()).await?;
        Ok(Self { secret: found.1.as_ref().map(generic::as_secret), generic: Some(found) })
    }

    /// The target, if it exists and is of another kind than Secret.
    pub(crate) fn object(&self) -> Option<&Json> {
        self.generic.as_ref()?.1.as_ref()
    }
}

/// Reads the generated values of `object`. Sends no request if it has none.
pub(crate) async fn stored(
    view: &View,
    object: &ExternalSecret,
    spec: &Spec,
) -> Result<Stored, internal::Error> {
    if !Stored::is_needed(view, object, spec) {
        return Ok(Stored::empty(object));
    }
    let target = Target::read(view, object, spec)
        .await
        .map_err(|error| internal::Error::Api(object.target().name, error))?;
    Box::pin(Stored::read(view, object, spec, target.secret)).await
}

/// Whether the target has to be rewritten for the sake of its generated values, even under the policy `Orphan`.
/// That includes a target that has lost its annotations, because only they say when the values expire.
pub(crate) fn needs_repair(spec: &Spec, stored: &Stored) -> bool {
    let is_unmarked = stored
        .delivered()
        .and(stored.target.as_ref())
        .is_some_and(|it| it.annotation(HASH_ANNOTATION).is_none());
    !spec.target.immutable
        && (stored.is_wiped() || stored.is_doubted() || is_unmarked || !stored.overwritten.is_empty())
}

/// Everything that [`decide`](super::decide::decide) knows of the cluster.
pub(crate) struct Observed<'a> {
    pub(crate) object: &'a ExternalSecret,
    pub(crate) spec: &'a Spec,
    pub(crate) stored: &'a Stored,
    pub(crate) target: Target,
    /// The Secrets that the ExternalSecret may have written under earlier target names.
    pub(crate) earlier: Vec<Secret>,
    /// The other writers of the target.
    pub(crate) neighbours: Vec<Arc<ExternalSecret>>,
    /// What this process has last written to the target.
    pub(crate) own: Option<Own>,
    /// The values whose delivery was undone, and that must not be delivered again.
    pub(crate) undone: Option<&'a Undone>,
    pub(crate) refuses_foreign_keys: bool,
    pub(crate) records_key_changes: bool,
    pub(crate) now: Timestamp,
}

impl<'a> Observed<'a> {
    pub(crate) async fn read(
        view: &View,
        (object, spec): (&'a ExternalSecret, &'a Spec),
        stored: &'a Stored,
        target: Target,
        earlier_keys: &[ObjectKey],
    ) -> Result<Self, ApiError> {
        let mut earlier = Vec::new();
        for key in earlier_keys {
            earlier.extend(view.api.get::<Secret>(&SECRETS, key).await?);
        }
        let neighbours = match target.secret {
            Some(_) => writer::neighbours(&view.caches.external_secrets, object, &writer::subject(object)),
            None => Vec::new(),
        };
        Ok(Self {
            object,
            spec,
            stored,
            target,
            earlier,
            neighbours,
            own: None,
            undone: None,
            refuses_foreign_keys: view.settings.refuse_foreign_keys,
            records_key_changes: view.settings.record_key_changes,
            now: view.clock.now(),
        })
    }
}
