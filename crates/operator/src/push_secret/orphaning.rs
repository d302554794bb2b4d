//! Finds out whether a deletion was an orphaning one. The garbage collector soon removes the finalizer that shows it.

use std::collections::HashMap;

use coffer_runtime::api::{Api, ApiError};
use coffer_runtime::informer;
use kube::api::{ListParams, VersionMatch};
use parking_lot::Mutex;

use super::PUSH_SECRETS;
use crate::object::Meta;
use crate::wire;

const ORPHAN: &str = "orphan";
/// The most earlier states of one object that are read.
const STATES: usize = 32;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cascade {
    Deletes,
    Orphans,
    /// The deletion began before the first list, and the API server no longer has the states since then.
    Unknown,
}

/// By UID, what the watch has shown of a deletion.
#[derive(Default)]
pub(super) struct Deletions(Mutex<HashMap<String, Cascade>>);

impl Deletions {
    /// Notes a change of an object, and returns whether that is news.
    pub(super) fn observe(&self, old: Option<&Meta>, new: Option<&Meta>) -> bool {
        let mut seen = self.0.lock();
        let replaced = old.filter(|old| new.is_none_or(|new| new.uid != old.uid));
        if let Some(gone) = replaced {
            seen.remove(&gone.uid);
        }
        let Some(new) = new.filter(|new| new.is_deleting()) else { return false };
        if is_shown(new) {
            return seen.insert(new.uid.clone(), Cascade::Orphans) != Some(Cascade::Orphans);
        }
        (old.is_none() || replaced.is_some()) && seen.insert(new.uid.clone(), Cascade::Unknown).is_none()
    }

    /// The history is read even if the watch ran, because a new list can skip states.
    pub(super) async fn cascade(&self, api: &Api, meta: &Meta) -> Result<Cascade, ApiError> {
        let seen = || self.0.lock().get(&meta.uid).copied();
        if is_shown(meta) {
            return Ok(Cascade::Orphans);
        }
        if let Some(known) = seen().filter(|it| *it != Cascade::Unknown) {
            return Ok(known);
        }
        let recalled = recall(api, meta).await?;
        let mut seen = self.0.lock();
        let known = seen.entry(meta.uid.clone()).or_insert(Cascade::Deletes);
        if *known != Cascade::Orphans && recalled != Cascade::Unknown {
            *known = recalled;
        }
        Ok(*known)
    }
}

/// Whether this state shows a deletion with `--cascade=orphan`.
pub(super) fn is_shown(meta: &Meta) -> bool {
    meta.is_deleting() && meta.has_finalizer(ORPHAN)
}

/// Reads the earlier states of the object, back to the start of its deletion.
async fn recall(api: &Api, meta: &Meta) -> Result<Cascade, ApiError> {
    let objects: kube::Api<wire::Watched> =
        informer::dynamic(api.client().clone(), &PUSH_SECRETS, &meta.namespace);
    let mut version = meta.resource_version.clone();
    for _ in 0..STATES {
        // At the version 0, a list has any state.
        let Some(before) = version.parse::<u64>().ok().filter(|it| 1 < *it).map(|it| it - 1) else { break };
        let params = ListParams::default().fields(&format!("metadata.name={}", meta.name));
        let params = params.at(&before.to_string()).matching(VersionMatch::Exact);
        let list = match objects.list_metadata(&params).await.map_err(ApiError::from) {
            Err(error) if matches!(error.code, 400 | 410 | 422) => break,
            list => list?,
        };
        let mut states = list.items.into_iter().map(|item| item.metadata);
        let Some(state) = states.find(|state| state.uid.as_ref() == Some(&meta.uid)) else { break };
        if state.deletion_timestamp.is_none() {
            return Ok(Cascade::Deletes);
        }
        if state.finalizers.iter().flatten().any(|name| name == ORPHAN) {
            return Ok(Cascade::Orphans);
        }
        version = state.resource_version.unwrap_or_default();
    }
    Ok(Cascade::Unknown)
}
