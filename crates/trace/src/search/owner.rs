//! The conditions of the custom resource that manages a Secret. Their messages are not read, because they can quote
//! an earlier value or a part of one.

use std::fmt;

use coffer_inventory::list;
use coffer_inventory::object::Object;
use coffer_inventory::secret::Owner;
use coffer_model::json::{filled, items, string};
use coffer_runtime::api::percent_encode;
use kube::Client;
use serde::Serialize;
use serde_json::Value as Json;

/// The condition types that report a failure when they are false.
const GOOD: [&str; 5] = ["Ready", "Synced", "Available", "Healthy", "Reconciled"];
/// The condition types that report a failure when they are true.
const BAD: [&str; 4] = ["Failed", "Error", "Degraded", "Stalled"];

/// One condition in the status of a Secret's owner.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct OwnerCondition {
    /// Its `type`.
    #[serde(rename = "type")]
    pub condition_type: String,
    /// Its `status`: `True`, `False` or `Unknown`.
    pub status: String,
    /// Its reason, or "".
    pub reason: String,
}

impl OwnerCondition {
    pub(crate) fn is_failure(&self) -> bool {
        match self.status.as_str() {
            "False" => GOOD.contains(&self.condition_type.as_str()),
            "True" => BAD.contains(&self.condition_type.as_str()),
            _ => false,
        }
    }
}

/// `TYPE=STATUS (REASON)`, without an empty reason.
impl fmt::Display for OwnerCondition {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}={}", self.condition_type, self.status)?;
        if !self.reason.is_empty() {
            write!(formatter, " ({})", self.reason)?;
        }
        Ok(())
    }
}

/// The conditions of the custom resource that manages a Secret, and how to name it to kubectl.
pub(crate) struct OwnerStatus {
    /// `PLURAL.GROUP/NAME`, for kubectl.
    pub(crate) argument: String,
    pub(crate) conditions: Vec<OwnerCondition>,
}

impl OwnerStatus {
    /// Reads the conditions of `owner`. Returns `None` if it or its API cannot be read.
    pub(crate) async fn read(client: &Client, owner: &Owner) -> Option<Self> {
        let (group, version) = owner.custom_api.as_ref()?;
        let api = path(&["apis", group, version])?;
        let discovery: Json = list::get(client, &api).await.ok()?;
        let resource = items(&discovery["resources"])
            .iter()
            .find(|it| it["kind"] == owner.object.kind && !string(&it["name"]).contains('/'))?;

        let plural = filled(&resource["name"])?;
        let name = owner.object.name.as_str();
        let location = if resource["namespaced"] == true {
            path(&["namespaces", owner.object.namespace.as_deref()?, plural, name])?
        } else {
            path(&[plural, name])?
        };
        let object: Object = list::get(client, &(api + &location)).await.ok()?;

        let conditions = items(&object.status["conditions"]).iter().map(|it| OwnerCondition {
            condition_type: string(&it["type"]).to_owned(),
            status: string(&it["status"]).to_owned(),
            reason: string(&it["reason"]).to_owned(),
        });
        Some(Self { argument: format!("{plural}.{group}/{name}"), conditions: conditions.collect() })
    }
}

/// Joins `segments` into a URL path, or returns `None` if one could escape it. They come from an owner reference,
/// which whoever writes the Secret chooses.
fn path(segments: &[&str]) -> Option<String> {
    let mut path = String::new();
    for segment in segments {
        if matches!(*segment, "" | "." | "..") {
            return None;
        }
        path.push('/');
        percent_encode(segment, &mut path);
    }
    Some(path)
}
