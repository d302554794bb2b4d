//! The GeneratorState controller: deletes a state at its deadline and runs the generator's cleanup.

use std::sync::Arc;
use std::time::Duration;

use coffer_runtime::api::{ApiError, ObjectKey, Preconditions, Resource};
use coffer_runtime::informer::Kept;
use coffer_runtime::queue::{Outcome, Work};
use coffer_types::time::Timestamp;
use serde::de::IgnoredAny;
use serde_json::json;

use super::{GROUP, Resolved, VERSION, implementation};
use crate::shared::{FIELD_MANAGER, Shared};
use crate::wire;

pub(crate) const GENERATOR_STATES: Resource =
    Resource::namespaced(GROUP, VERSION, "generatorstates", "GeneratorState");
pub(super) const FINALIZER: &str = "generatorstate.externalsecrets.io/finalizer";
pub(super) const OWNER_KEY_LABEL: &str = "generators.external-secrets.io/owner-key";

/// What the cache holds of a GeneratorState.
pub(crate) struct State {
    pub(super) owner_key: String,
    pub(super) created: Option<Timestamp>,
    pub(super) deadline: Option<Timestamp>,
}

pub(crate) fn keep(object: wire::Object) -> Option<Kept<State>> {
    let state = State {
        owner_key: object.label(OWNER_KEY_LABEL).to_owned(),
        created: object.metadata.creation_timestamp.as_ref().map(|time| time.0),
        deadline: deadline(&object),
    };
    object.keep(state)
}

fn deadline(object: &wire::Object) -> Option<Timestamp> {
    object.spec["garbageCollectionDeadline"].as_str()?.parse().ok()
}

pub(crate) async fn reconcile(shared: Arc<Shared>, work: Work<ObjectKey>) -> Outcome {
    let result = work.cancelled.run_until_cancelled(step(&shared, &work.key)).await;
    result.unwrap_or(Ok(Outcome::Done)).unwrap_or_else(|why| {
        tracing::warn!(state = %work.key, why, "reconciling a GeneratorState failed");
        Outcome::Retry
    })
}

async fn step(shared: &Shared, key: &ObjectKey) -> Result<Outcome, String> {
    let text = |error: ApiError| error.message;
    let Some(object) = shared.api.get::<wire::Object>(&GENERATOR_STATES, key).await.map_err(text)? else {
        return Ok(Outcome::Done);
    };
    let metadata = &object.metadata;
    let mut finalizers = metadata.finalizers.clone().unwrap_or_default();
    match (metadata.deletion_timestamp.is_some(), finalizers.iter().any(|finalizer| finalizer == FINALIZER)) {
        (true, false) => return Ok(Outcome::Done),
        (false, true) => return expire(shared, key, &object).await.map_err(text),
        (false, false) => finalizers.push(FINALIZER.to_owned()),
        (true, true) => {
            if !clean_up(shared, key, &object).await? {
                return Ok(Outcome::Done);
            }
            finalizers.retain(|finalizer| finalizer != FINALIZER);
        }
    }
    let patch = json!({"metadata": {"resourceVersion": metadata.resource_version, "finalizers": finalizers}});
    shared
        .api
        .merge_patch::<IgnoredAny>(&GENERATOR_STATES, key, "", &patch, FIELD_MANAGER)
        .await
        .map_err(text)?;
    Ok(Outcome::Done)
}

async fn expire(shared: &Shared, key: &ObjectKey, object: &wire::Object) -> Result<Outcome, ApiError> {
    let Some(deadline) = deadline(object) else { return Ok(Outcome::Done) };
    let left = Duration::try_from(deadline.duration_since(shared.clock.now())).unwrap_or_default();
    if !left.is_zero() {
        return Ok(Outcome::After(left));
    }
    let resource_version = object.metadata.resource_version.as_deref().unwrap_or_default();
    shared.api.delete(&GENERATOR_STATES, key, Preconditions { uid: "", resource_version }).await?;
    Ok(Outcome::Done)
}

/// Returns false if the generator belongs to another controller class.
async fn clean_up(shared: &Shared, key: &ObjectKey, object: &wire::Object) -> Result<bool, String> {
    let resource = object.spec["resource"].clone();
    let kind = resource["kind"].as_str().unwrap_or_default();
    let generator = implementation(shared, kind)
        .ok_or_else(|| format!("could not get generator: unknown kind {kind:?}"))?;
    let resolved = Resolved { generator, resource };
    if !resolved.is_ours(shared) {
        return Ok(false);
    }
    let context = shared.manager.generator_context(&key.namespace);
    let cleaned =
        resolved.generator.cleanup(&resolved.resource["spec"], &object.spec["state"], &context).await;
    cleaned.map(|()| true).map_err(|error| format!("could not cleanup generator state: {error}"))
}
