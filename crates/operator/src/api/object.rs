//! Metadata, finalizers and patches of API objects.

use std::collections::BTreeMap;
use std::time::Duration;

use coffer_model::annotations::rotation;
use coffer_model::{Labels, Object};
use coffer_resolver::EXTERNAL_SECRETS;
use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::api::{Api, ApiError, ObjectKey, Resource};
use coffer_runtime::events::Reference;
use coffer_runtime::informer::{Change, Informer, Kept};
use coffer_runtime::queue::Outcome;
use coffer_types::time::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::denial;
use super::wire::Detail;
use crate::context::probes::subject;
use crate::context::shared::{FIELD_MANAGER, Shared};
use crate::context::watches::Watches;

/// With the value "true", this annotation lets an object overwrite what it did not write.
pub(crate) const ADOPT: &str = "coffer.dev/adopt";

/// Upstream's spelling of `force-sync` for parents.
pub(crate) const PARENT_FORCE_SYNC: &str = "external-secrets.io/force-sync";
/// The annotations whose new value requests new values. Their removal requests nothing.
pub(crate) const FORCE_SYNC: [&str; 2] = [rotation::FORCE_SYNC, PARENT_FORCE_SYNC];

/// Whether an edit of the annotations has set one of [`FORCE_SYNC`] to a new value.
pub(crate) fn requests_refresh(old: &BTreeMap<String, String>, new: &BTreeMap<String, String>) -> bool {
    FORCE_SYNC.into_iter().any(|name| new.get(name).is_some_and(|value| old.get(name) != Some(value)))
}

/// How far the clock of an operator may have been behind the API server's.
const CLOCK_SKEW: Duration = Duration::from_secs(5);

/// Whether a `time` in the status of an object is from before that object was `created`.
pub(crate) fn is_from_backup(time: Timestamp, created: Option<Timestamp>) -> bool {
    time.checked_add(CLOCK_SKEW).is_ok_and(|latest| Some(latest) < created)
}

/// The metadata fields that controllers use.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Meta {
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) uid: String,
    pub(crate) resource_version: String,
    pub(crate) generation: i64,
    pub(crate) labels: Labels,
    pub(crate) annotations: Labels,
    pub(crate) finalizers: Vec<String>,
    deletion_timestamp: Option<String>,
}

impl Meta {
    pub(crate) fn of(object: &Json) -> Option<Self> {
        Self::deserialize(&object["metadata"]).ok()
    }

    pub(crate) fn key(&self) -> ObjectKey {
        ObjectKey::new(&self.namespace, &self.name)
    }

    pub(crate) fn is_deleting(&self) -> bool {
        self.deletion_timestamp.is_some()
    }

    pub(crate) fn deleted_at(&self) -> Option<Timestamp> {
        self.deletion_timestamp.as_ref()?.parse().ok()
    }

    pub(crate) fn has_finalizer(&self, finalizer: &str) -> bool {
        self.finalizers.iter().any(|present| present == finalizer)
    }

    /// Whether anything except the status and finalizers changed.
    pub(crate) fn differs(&self, other: &Self) -> bool {
        self.uid != other.uid
            || self.generation != other.generation
            || self.labels != other.labels
            || self.annotations != other.annotations
            || self.is_deleting() != other.is_deleting()
    }

    /// The reference to this object that its events carry.
    pub(crate) fn reference(&self, resource: &Resource) -> Reference {
        Reference {
            api_version: resource.api_version(),
            kind: resource.kind.to_owned(),
            namespace: self.namespace.clone(),
            name: self.name.clone(),
            uid: self.uid.clone(),
            resource_version: self.resource_version.clone(),
        }
    }

    /// Adds or removes a finalizer. Returns the new object if that was a change.
    pub(crate) async fn set_finalizer(
        &self,
        api: &Api,
        resource: &Resource,
        finalizer: &str,
        wanted: bool,
    ) -> Result<Option<Json>, ApiError> {
        match finalizer_patch(&self.finalizers, &self.resource_version, finalizer, wanted) {
            Some(patch) => self.patch(api, resource, "", &patch).await.map(Some),
            None => Ok(None),
        }
    }

    /// Applies a merge patch to the status, unless the object was recreated.
    pub(crate) async fn patch_status(
        &self,
        api: &Api,
        resource: &Resource,
        status: Json,
    ) -> Result<Json, ApiError> {
        let patch = json!({"metadata": {"uid": self.uid}, "status": status});
        self.patch(api, resource, "status", &patch).await
    }

    async fn patch(
        &self,
        api: &Api,
        resource: &Resource,
        subresource: &str,
        patch: &Json,
    ) -> Result<Json, ApiError> {
        let written: Object =
            api.merge_patch(resource, &self.key(), subresource, patch, FIELD_MANAGER).await?;
        Ok(written.into_json())
    }
}

/// The merge patch that adds or removes a finalizer, or `None` if nothing changes. It replaces the whole list, so
/// it has the resourceVersion as a precondition.
pub(crate) fn finalizer_patch(
    current: &[String],
    resource_version: &str,
    finalizer: &str,
    wanted: bool,
) -> Option<Json> {
    let mut finalizers: Vec<&str> =
        current.iter().map(String::as_str).filter(|name| *name != finalizer).collect();
    if wanted {
        finalizers.push(finalizer);
    }
    (finalizers.len() != current.len())
        .then(|| json!({"metadata": {"resourceVersion": resource_version, "finalizers": finalizers}}))
}

/// The merge patch that turns `old` into `new`.
pub(crate) fn merge_diff(old: &Json, new: &Json) -> Json {
    let (Json::Object(before), Json::Object(after)) = (old, new) else { return new.clone() };
    let changed = before.keys().chain(after.keys().filter(|key| !before.contains_key(*key)));
    changed.filter(|key| old[key] != new[key]).map(|key| (key, merge_diff(&old[key], &new[key]))).collect()
}

/// The reference to an object that its events carry. `kubectl describe` finds them only by the object's `uid`.
pub(crate) fn reference(resource: &Resource, key: &ObjectKey, uid: &str) -> Reference {
    Reference {
        api_version: resource.api_version(),
        kind: resource.kind.to_owned(),
        namespace: key.namespace.clone(),
        name: key.name.clone(),
        uid: uid.to_owned(),
        resource_version: String::new(),
    }
}

/// The owner reference of an object that `owner` controls.
pub(crate) fn controller_reference(owner: &ExternalSecret) -> OwnerReference {
    OwnerReference {
        api_version: EXTERNAL_SECRETS.api_version(),
        kind: "ExternalSecret".to_owned(),
        name: owner.key.name.clone(),
        uid: owner.uid.clone(),
        controller: Some(true),
        block_owner_deletion: Some(true),
    }
}

/// Reports a failed request for the object `about`, and returns a retry. A conflict or a 404 only means that a
/// cache was behind, so it is not reported.
pub(crate) fn retry(shared: &Shared, about: &Reference, error: &ApiError) -> Outcome {
    if error.is_conflict() || error.is_not_found() {
        return stale();
    }
    let Reference { kind, namespace, name, .. } = about;
    shared.probes.updates.failed(&subject(kind, &ObjectKey::new(namespace, name)), error);
    denial::report(&shared.recorder, about, error);
    Outcome::Retry
}

/// Notes that the requests for an object work again, after a reconcile in which all have succeeded. This ends the
/// outage that [`retry`] has recorded.
pub(crate) fn updated(shared: &Shared, kind: &str, key: &ObjectKey) {
    shared.probes.updates.succeeded(&subject(kind, key));
}

/// Retries because a cache was behind, which the metrics do not count as an error.
pub(crate) fn stale() -> Outcome {
    coffer_runtime::queue::Remark::Stale.record();
    Outcome::Retry
}

/// The cache entry for `object`, with the result of `parse` as its value. Returns `None` for invalid metadata.
pub(crate) fn kept<T>(object: &Json, parse: impl Fn(Meta, &Json) -> T) -> Option<Kept<T>> {
    let meta = Meta::of(object)?;
    Some(Kept {
        key: meta.key(),
        resource_version: meta.resource_version.clone(),
        object: parse(meta, object),
    })
}

impl Watches {
    /// Keeps `cache` current until the operator stops, for controllers that parse whole objects.
    pub(crate) async fn run<T>(
        &self,
        name: String,
        resource: &Resource,
        cache: &Informer<T>,
        parse: impl Fn(Meta, &Json) -> T,
        changed: impl Fn(Change<'_, T>),
    ) {
        self.shared.probes.watch(name.clone());
        let keep = |object: Object| kept(&object.into_json(), &parse);
        self.follow((&self.shared.probes.watches, &name), (resource, Detail::Whole), cache, keep, changed)
            .await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_merge_diff_removes_and_replaces_but_omits_what_is_equal() {
        let old = json!({"same": 1, "gone": 2, "map": {"a": 1, "b": 2}, "list": [1]});
        let new = json!({"same": 1, "map": {"a": 1}, "list": [1, 2], "new": {}});
        assert_eq!(
            merge_diff(&old, &new),
            json!({"gone": null, "map": {"b": null}, "list": [1, 2], "new": {}})
        );
    }
}
