//! Finds the workloads whose earlier templates have an old value, and which a correction can therefore have broken.

use kube::Client;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::Value as Json;

use super::scan::{self, REVISION};
use super::values::Needles;
use super::views::Views;
use super::workloads::Awaited;
use crate::Search;
use crate::cluster::object::{Metadata, Object, string};
use crate::cluster::{kinds, list};

/// A ReplicaSet or a ControllerRevision.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Revision {
    metadata: Metadata,
    spec: Json,
    data: Json,
    revision: Json,
}

/// Adds them to `awaited`.
pub(super) async fn search(
    client: &Client,
    namespace: &str,
    needles: &[Needles],
    awaited: &Mutex<Awaited>,
) -> Vec<Search> {
    let mut visit = |Revision { metadata, spec, data, revision }| {
        let number = revision.as_u64().or(string(&metadata.annotations[REVISION]).parse().ok());
        let Some(workload) = Object { metadata, ..Object::default() }.controller() else { return };
        let template = spec.get("template").unwrap_or(&data["spec"]["template"]);
        let literals = scan::literals(&template["spec"], &template["metadata"]["annotations"]);
        let entries = Views::of(&literals);
        if needles.iter().any(|it| !it.search(&entries).old.is_empty()) {
            awaited.lock().entry(workload).or_default().note(number.unwrap_or_default(), &literals);
        }
    };
    let mut searched = Vec::new();
    for resource in [kinds::REPLICA_SETS, kinds::CONTROLLER_REVISIONS] {
        searched
            .extend(list::everywhere(client, resource.plural, &resource, namespace, "", &mut visit).await);
    }
    searched
}
