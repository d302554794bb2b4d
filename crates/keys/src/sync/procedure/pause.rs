//! The pause of rotation that a failover sets, as distinct from one that a person has set.

use coffer_runtime::api::{Api, ApiError, ObjectKey, Resource};
use serde_json::{Value as Json, json};

use super::site::MANAGER;

const CONFIGS: Resource =
    Resource::cluster("cluster.alauda.io", "v1alpha1", "etcdencryptionconfigs", "EtcdEncryptionConfig");
const PAUSE: &str = "coffer.dev/pause";
/// The value of the annotation when a failover has paused rotation. Managers of every release pause at it, and
/// `coffer keys pause` replaces it.
const FAILOVER: &str = "failover";

fn key() -> ObjectKey {
    ObjectKey::new("", "default")
}

pub(super) async fn set(api: &Api, paused: bool) -> Result<(), ApiError> {
    let patch = json!({"metadata": {"annotations": {PAUSE: paused.then_some(FAILOVER)}}});
    api.merge_patch::<Json>(&CONFIGS, &key(), "", &patch, MANAGER).await.map(drop)
}

/// Reads the site's EtcdEncryptionConfig, or returns null if it has none.
pub(super) async fn config(api: &Api) -> Result<Json, ApiError> {
    Ok(api.get(&CONFIGS, &key()).await?.unwrap_or_default())
}

/// Whether key rotation is paused because a failover has paused it.
pub(super) async fn is_set(api: &Api) -> Result<bool, ApiError> {
    Ok(config(api).await?["metadata"]["annotations"][PAUSE] == FAILOVER)
}

/// Resumes key rotation if a failover has paused it. A pause that a user has set stays.
pub(super) async fn end(api: &Api) -> Result<(), ApiError> {
    if is_set(api).await? { set(api, false).await } else { Ok(()) }
}
