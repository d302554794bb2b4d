//! Reads and changes one site through its API server.

use std::time::Duration;

use coffer_runtime::api::{
    Api, ApiError, CONFIG_MAPS, LEASES, NAMESPACES, ObjectKey, PODS, Preconditions, Resource, SECRETS,
};
use coffer_types::time::{Clock, Timestamp};
use serde::Deserialize as _;
use serde_json::{Value as Json, json};

use super::decide::{Facts, Marker, Rotation};
use super::{Stopped, fence};
use crate::pair;
use crate::rotation::report::{self, Phase, Report};
use crate::sync::promotion::Promotion;
use crate::sync::{Rules, surplus};

pub(super) const MANAGER: &str = "coffer-sync";
/// The annotation on the Standby's marker ConfigMap while a pairing is unfinished. Its value is the Active's UID.
pub(super) const PAIRING: &str = "coffer.dev/pairing";
/// The annotation on the marker ConfigMap of a site that has given up the Active role. Its value is `CLUSTER@REVISION`:
/// the successor's UID, and the revision of this site's data that it had.
pub(super) const HANDOVER: &str = "coffer.dev/handover";
/// The note for the user when a site's key manager must restart with its new role. It gives no full command, because
/// the manager's flags are unknown.
pub(super) const RESTART_MANAGER: &str =
    "It exits within a minute. Unless it is supervised, restart `coffer keys run` with the same flags.";
pub(super) const SYSTEM_NAMESPACES: [&str; 3] = ["kube-node-lease", "kube-public", "kube-system"];
/// The objects in `default` that show that a cluster is in use.
const SIGNS_OF_USE: [Resource; 5] = [
    SECRETS,
    CONFIG_MAPS,
    PODS,
    Resource::namespaced("", "v1", "persistentvolumeclaims", "PersistentVolumeClaim"),
    Resource::namespaced("batch", "v1", "cronjobs", "CronJob"),
];

/// One cluster of a pair.
pub struct Site {
    /// The site's API server.
    pub api: Api,
    /// The flags that select the site in printed commands, quoted for a shell.
    pub flags: String,
    /// The flags that select the site's etcd in a printed `coffer keys run`, quoted for a shell.
    pub etcd_flags: String,
    /// The nodes on which key rotation expects an agent, if the pairing sets it up; defaults to the control-plane
    /// Nodes.
    pub nodes: Vec<String>,
}

pub(super) fn marker() -> ObjectKey {
    ObjectKey::new(pair::NAMESPACE, pair::MARKER)
}

/// The ConfigMap in which an Active receives the report of its Standby.
pub(super) fn standby_report() -> ObjectKey {
    ObjectKey::new(pair::NAMESPACE, pair::REPORT)
}

/// Returns the string at a JSON pointer, or an empty one.
pub(super) fn text<'a>(object: &'a Json, pointer: &str) -> &'a str {
    object.pointer(pointer).and_then(Json::as_str).unwrap_or_default()
}

impl Site {
    /// A site without flags or nodes.
    pub fn new(api: Api) -> Self {
        Self { api, flags: String::new(), etcd_flags: String::new(), nodes: Vec::new() }
    }

    pub(super) async fn uid(&self) -> Result<String, ApiError> {
        let system = self.api.get::<Json>(&NAMESPACES, &ObjectKey::new("", "kube-system")).await?;
        Ok(text(&system.unwrap_or_default(), "/metadata/uid").to_owned())
    }

    pub(super) async fn facts(&self, clock: &dyn Clock) -> Result<Facts, Stopped> {
        let lease = self.api.get::<Json>(&LEASES, &ObjectKey::new("kube-system", pair::LEASE)).await?;
        Ok(Facts {
            uid: self.uid().await?,
            marker: self.get(&marker()).await?.map(|marker| read_marker(&marker)),
            promotion: Promotion::read(&self.api).await?,
            rotation: self.report().await?.map(|report| rotation(&report, clock.now())),
            fence: fence::state(&self.api).await?,
            fenced: Rules::is_fenced(&self.api).await?,
            replicating: lease.is_some_and(|lease| is_held(&lease, clock.now())),
        })
    }

    /// Reads the status that a replicator has last published in the Standby's marker ConfigMap.
    pub(super) async fn marker_status(&self) -> Result<Option<pair::MarkerStatus>, ApiError> {
        Ok(pair::MarkerStatus::deserialize(self.marker_json().await?).ok())
    }

    /// Reads which etcd keys only this Standby has, as a replicator has last reported in the marker ConfigMap.
    pub(super) async fn surplus(&self) -> Result<Option<surplus::Summary>, ApiError> {
        Ok(surplus::Summary::deserialize(&self.marker_json().await?[surplus::FIELD]).ok())
    }

    async fn marker_json(&self) -> Result<Json, ApiError> {
        let marker = self.get(&marker()).await?.unwrap_or_default();
        let text = marker["data"][pair::DATA_KEY].as_str().unwrap_or_default();
        Ok(serde_json::from_str(text).unwrap_or_default())
    }

    pub(super) async fn report(&self) -> Result<Option<Report>, Stopped> {
        Ok(report::status(&self.api).await?)
    }

    /// Describes the phase of the site's key manager, as the reason why a step waits.
    pub(super) async fn activity(&self) -> Result<Option<String>, Stopped> {
        let report = self.report().await?;
        Ok(report.map(|report| format!("The manager reports {:?} {}", report.phase, report.message)))
    }

    /// Whether the site has only the namespaces of a new cluster, and no sign of use in `default`.
    pub(super) async fn is_empty(&self) -> Result<bool, ApiError> {
        let is_builtin = |name: &str| name == "default" || SYSTEM_NAMESPACES.contains(&name);
        let mut empty = self.has_only(&NAMESPACES, is_builtin).await?;
        for resource in &SIGNS_OF_USE {
            empty &= self.has_only(resource, |name| name == "kube-root-ca.crt").await?;
        }
        Ok(empty)
    }

    /// Whether a resource has only the objects of a new cluster, whose names `expected` accepts. Five objects are
    /// enough to tell, and namespaced ones are listed in `default`.
    async fn has_only(&self, resource: &Resource, expected: impl Fn(&str) -> bool) -> Result<bool, ApiError> {
        let Some(page) = page(&self.api, resource.path("default", "", "") + "?limit=5").await? else {
            return Ok(true);
        };
        Ok(items(&page).all(|item| expected(text(item, "/metadata/name"))))
    }

    pub(super) async fn get(&self, key: &ObjectKey) -> Result<Option<Json>, ApiError> {
        self.api.get(&CONFIG_MAPS, key).await
    }

    /// Creates a ConfigMap, or merges `content` into it.
    pub(super) async fn put(&self, key: &ObjectKey, mut content: Json) -> Result<(), ApiError> {
        if self.get(key).await?.is_some() {
            return self.api.merge_patch::<Json>(&CONFIG_MAPS, key, "", &content, MANAGER).await.map(drop);
        }

        content["apiVersion"] = json!("v1");
        content["kind"] = json!("ConfigMap");
        content["metadata"]["name"] = json!(key.name);
        if let Some(annotations) = content.pointer_mut("/metadata/annotations").and_then(Json::as_object_mut)
        {
            annotations.retain(|_, value| !value.is_null());
        }
        self.api.create::<Json>(&CONFIG_MAPS, key, "", &content, MANAGER).await.map(drop)
    }

    /// Deletes a ConfigMap if it exists. An empty `uid` matches any.
    pub(super) async fn delete(&self, key: &ObjectKey, uid: &str) -> Result<(), ApiError> {
        self.api.delete(&CONFIG_MAPS, key, Preconditions { uid, resource_version: "" }).await.map(drop)
    }

    /// Empties the ConfigMap in which this site receives a Standby's report. The ConfigMap stays, so that the key
    /// manager knows that another site may still need a KMS key.
    pub(super) async fn empty_standby_report(&self) -> Result<(), ApiError> {
        self.put(&standby_report(), json!({"data": {pair::DATA_KEY: pair::NO_REPORT}})).await
    }

    pub(super) fn manager_command(&self) -> String {
        format!("coffer keys run {} {}", self.flags, self.etcd_flags).trim_end().to_owned()
    }
}

/// Reads one page of a list. Returns `None` if the server does not have the resource.
pub(super) async fn page(api: &Api, path: String) -> Result<Option<Json>, ApiError> {
    let request = http::Request::get(path).body(Vec::new());
    match api.request(request.map_err(|error| ApiError::unreachable(error.to_string()))?).await {
        Err(error) if error.is_not_found() => Ok(None),
        result => result.map(Some),
    }
}

pub(super) fn items(page: &Json) -> impl Iterator<Item = &Json> {
    page["items"].as_array().into_iter().flatten()
}

fn read_marker(marker: &Json) -> Marker {
    let annotations = &marker["metadata"]["annotations"];
    let handover = annotations[HANDOVER].as_str().and_then(|text| text.split_once('@'));
    Marker {
        uid: text(marker, "/metadata/uid").to_owned(),
        pairing: annotations[PAIRING].as_str().map(str::to_owned),
        handover: handover
            .and_then(|(successor, revision)| Some((successor.to_owned(), revision.parse().ok()?))),
    }
}

fn rotation(report: &Report, now: Timestamp) -> Rotation {
    let is_moving = matches!(
        report.phase,
        Phase::Pending | Phase::Adopting | Phase::Preparing | Phase::Promoting | Phase::Migrating
    );
    Rotation {
        lineage: report
            .deterministic
            .as_ref()
            .map(|settings| (settings.group.clone(), settings.dimension.clone())),
        paused: report.paused,
        has_manager: report.is_current(now),
        has_agents: !report.nodes.is_empty() && report.nodes.iter().all(|node| !node.config_hash.is_empty()),
        role: report.role,
        settled: 0 < report.revision && !is_moving,
    }
}

/// Whether a Lease has a holder and has not expired. A renewal in the future counts, because clocks can differ.
fn is_held(lease: &Json, now: Timestamp) -> bool {
    let duration = Duration::from_secs(lease["spec"]["leaseDurationSeconds"].as_u64().unwrap_or(0));
    let renewed = text(lease, "/spec/renewTime").parse::<Timestamp>();
    !text(lease, "/spec/holderIdentity").is_empty()
        && renewed.is_ok_and(|renewed| now < renewed || now.duration_since(renewed).unsigned_abs() < duration)
}
