//! How a deletion treats dependents. The garbage collector soon removes the finalizer that shows it.

use coffer_runtime::api::{Api, ApiError, Resource};
use coffer_runtime::events::Reference;
use coffer_runtime::informer;
use kube::api::{ListParams, VersionMatch};

use super::wire;

/// The most earlier states of a deleted object that are read to find out how it was deleted.
const MAX_STATES: usize = 32;

/// The values of `kubectl delete --cascade`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Propagation {
    Background,
    Foreground,
    Orphan,
}

impl Propagation {
    /// The propagation that the `finalizers` of a deleted object still show, if any.
    pub(crate) fn shown(finalizers: &[String]) -> Option<Self> {
        finalizers.iter().find_map(|name| match name.as_str() {
            "orphan" => Some(Self::Orphan),
            "foregroundDeletion" => Some(Self::Foreground),
            _ => None,
        })
    }

    /// Finds out how `object` was deleted, by reading its earlier states back to the start of its deletion. Returns
    /// `None` if the API server no longer has them.
    pub(crate) async fn recall(
        api: &Api,
        resource: &Resource,
        object: &Reference,
    ) -> Result<Option<Self>, ApiError> {
        let objects: kube::Api<wire::Watched> =
            informer::dynamic(api.client().clone(), resource, &object.namespace);
        let mut version = object.resource_version.clone();
        for _ in 0..MAX_STATES {
            // The resourceVersion 0 would mean any state, so the search ends before it.
            let Some(before) = version.parse::<u64>().ok().filter(|it| 1 < *it).map(|it| it - 1) else {
                break;
            };
            let params = ListParams::default().fields(&format!("metadata.name={}", object.name));
            let params = params.at(&before.to_string()).matching(VersionMatch::Exact);
            let list = match objects.list_metadata(&params).await.map_err(ApiError::from) {
                Err(error) if matches!(error.code, 400 | 410 | 422) => break,
                list => list?,
            };

            let mut states = list.items.into_iter().map(|item| item.metadata);
            let Some(state) = states.find(|state| state.uid.as_ref() == Some(&object.uid)) else { break };
            if state.deletion_timestamp.is_none() {
                return Ok(Some(Self::Background));
            }
            if let Some(shown) = Self::shown(state.finalizers.as_deref().unwrap_or_default()) {
                return Ok(Some(shown));
            }
            version = state.resource_version.unwrap_or_default();
        }
        Ok(None)
    }
}
