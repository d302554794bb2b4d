//! What the two ways of leaving Coffer share: the [hand-back](crate::hand_back) to ESO, and
//! [detaching](crate::detach) before an uninstall.

pub(crate) mod finalizers;

use coffer_runtime::api::{Api, ApiError, ObjectKey, Resource};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::api::wire::{self, Detail};

/// One row of a report. It has no secret value.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Entry<Outcome> {
    /// The object's namespace, or "".
    pub namespace: String,
    /// The object, as `KIND/NAME`.
    pub object: String,
    /// What happens to the object, or to a credential of it.
    pub result: Outcome,
    /// Why.
    pub detail: String,
}

impl<Outcome> Entry<Outcome> {
    pub(crate) fn new(kind: &str, key: &ObjectKey, (result, detail): (Outcome, String)) -> Self {
        Self { namespace: key.namespace.clone(), object: format!("{kind}/{}", key.name), result, detail }
    }
}

/// An object of any kind, reduced to its metadata. Unlike `coffer_model::Object`, it keeps `managedFields`.
#[derive(Deserialize)]
pub(crate) struct Partial {
    pub(crate) metadata: ObjectMeta,
}

pub(crate) fn key_of(metadata: &ObjectMeta) -> ObjectKey {
    ObjectKey::new(metadata.namespace.clone().unwrap_or_default(), metadata.name.clone().unwrap_or_default())
}

/// Lists `resource` page by page, and keeps what `reduce` returns for each object. A kind whose CRD is not installed
/// has none.
pub(crate) async fn list<Listed: DeserializeOwned, Reduced>(
    api: &Api,
    (resource, detail): (&Resource, Detail),
    namespace: &str,
    mut reduce: impl FnMut(Listed) -> Option<Reduced>,
) -> Result<Vec<Reduced>, ApiError> {
    let pages = wire::source(api.client(), resource, namespace).pages();
    let mut pages = pages.metadata_only(matches!(detail, Detail::Metadata));
    let mut found = Vec::new();
    loop {
        match pages.next().await.map_err(ApiError::from) {
            Ok(Some(object)) => found.extend(reduce(object)),
            Ok(None) => return Ok(found),
            Err(error) if error.is_not_found() && found.is_empty() => return Ok(found),
            Err(error) => return Err(failed("list", resource.plural, error)),
        }
    }
}

/// Adds to `error` which request has failed.
pub(crate) fn failed(verb: &str, object: impl std::fmt::Display, error: ApiError) -> ApiError {
    ApiError { message: format!("cannot {verb} {object}: {error}"), ..error }
}
