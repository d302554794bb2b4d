//! The record that `coffer sync failover` leaves on the site that it promotes.
//!
//! It stops the site's replicators, and lets an interrupted failover continue after the marker is gone.

use coffer_runtime::api::{Api, ApiError, CONFIG_MAPS, ObjectKey};
use serde_json::{Value as Json, json};

use crate::pair;

/// The record that `coffer sync failover` is promoting, or has promoted, this site. It stops the site's replicators,
/// and lets an interrupted failover continue.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Promotion {
    /// The UID of the Standby's marker ConfigMap, which the promotion deletes.
    pub(super) marker: String,
    pub(super) finished: bool,
}

impl Promotion {
    /// The record's ConfigMap. It is in `kube-system`, where the role of every release's replicator may read it.
    pub(super) fn key() -> ObjectKey {
        ObjectKey::new("kube-system", "etcd-sync-promotion")
    }

    /// Reads the site's record of a promotion. Returns `None` if there is none, or if the site has become a Standby
    /// again.
    pub(super) async fn read(api: &Api) -> Result<Option<Self>, ApiError> {
        let Some(record) = api.get::<Json>(&CONFIG_MAPS, &Self::key()).await? else { return Ok(None) };
        let deleted_uid = record["data"]["marker"].as_str().unwrap_or_default();
        let marker = api.get::<Json>(&CONFIG_MAPS, &ObjectKey::new(pair::NAMESPACE, pair::MARKER)).await?;
        if marker.is_some_and(|marker| marker["metadata"]["uid"] != deleted_uid) {
            return Ok(None);
        }
        Ok(Some(Self { marker: deleted_uid.to_owned(), finished: record["data"]["finished"] == "true" }))
    }

    pub(super) fn content(&self) -> Json {
        json!({"data": {"marker": self.marker, "finished": self.finished.to_string()}})
    }
}
