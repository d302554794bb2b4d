//! Objects of any kind, decoded without their `managedFields`.

use std::collections::BTreeMap;

use coffer_model::ObjectRef;
use coffer_model::annotations::rotation;
use coffer_model::json::{items, members, string};
use coffer_runtime::api::{PODS, Resource};
use coffer_types::time::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::DynamicObject;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use crate::kinds::CRON_JOBS;

/// The top-level fields of all searched kinds. They stay untyped, so that an odd object cannot fail a list.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Object {
    pub metadata: Metadata,
    pub spec: Json,
    pub status: Json,
    // The next two fields are a ServiceAccount's.
    pub secrets: Json,
    pub(crate) image_pull_secrets: Json,
    // The next two fields are a StorageClass's.
    pub parameters: Json,
    pub mount_options: Json,
    // The remaining fields are an Event's.
    pub(crate) involved_object: Json,
    pub message: Json,
    pub(crate) last_timestamp: Json,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Metadata {
    pub name: String,
    pub namespace: String,
    pub uid: String,
    pub resource_version: String,
    pub generation: i64,
    pub(crate) creation_timestamp: Json,
    pub deletion_timestamp: Json,
    pub labels: Json,
    pub annotations: Json,
    owner_references: Json,
}

impl From<DynamicObject> for Object {
    fn from(DynamicObject { metadata, mut data, .. }: DynamicObject) -> Self {
        data["metadata"] = json!(ObjectMeta { managed_fields: None, ..metadata });
        // Only the metadata is typed, and that has been decoded already.
        serde_json::from_value(data).unwrap_or_default()
    }
}

impl Object {
    /// A reference to this object, which is of `kind`. The items of a list do not state their kind.
    pub fn reference(&self, kind: &str) -> ObjectRef {
        ObjectRef::new(kind, &self.metadata.namespace, &self.metadata.name)
    }

    /// The owner that controls this object. A kind from a group with a dot in its name is spelled `KIND.GROUP`.
    pub fn controller(&self) -> Option<ObjectRef> {
        let owner =
            items(&self.metadata.owner_references).iter().find(|owner| owner["controller"] == true)?;
        let (kind, name) = (string(&owner["kind"]), string(&owner["name"]));
        // Some operators reuse the names of built-in kinds.
        let kind = match string(&owner["apiVersion"]).split_once('/') {
            Some((group, _)) if group.contains('.') => format!("{kind}.{group}"),
            _ => kind.to_owned(),
        };
        Some(ObjectRef::new(kind, &self.metadata.namespace, name))
    }

    /// The condition of this type, or null.
    pub fn condition(&self, kind: &str) -> &Json {
        items(&self.status["conditions"]).iter().find(|found| found["type"] == kind).unwrap_or(&Json::Null)
    }

    /// Whether its annotation declares that its programs read their mounted files again.
    pub(crate) fn rereads_files(&self) -> bool {
        rotation::rereads_files(&strings_with(&self.metadata.annotations, "coffer.dev/"))
    }

    /// Whether it is a Job that starts no more pods.
    pub fn has_finished(&self) -> bool {
        ["Complete", "Failed"].iter().any(|end| self.condition(end)["status"] == "True")
    }

    /// The spec of a pod, or that in a workload's template. Returns `None` for a pod or Job that has ended, and for
    /// a Job that a CronJob owns, because the CronJob represents it.
    pub fn live_pod_spec(&self, resource: &Resource) -> Option<&Json> {
        let has_ended =
            matches!(string(&self.status["phase"]), "Succeeded" | "Failed") || self.has_finished();
        let is_live = !has_ended && self.controller().is_none_or(|it| it.kind != CRON_JOBS.kind);
        is_live.then(|| if *resource == PODS { &self.spec } else { &self.template()["spec"] })
    }

    /// The pod template of a workload.
    pub fn template(&self) -> &Json {
        self.spec.get("template").unwrap_or(&self.spec["jobTemplate"]["spec"]["template"])
    }
}

/// One condition of an object. Each field is empty if the object lacks it. Times are Unix seconds.
#[derive(Clone, Copy)]
pub(crate) struct Condition<'a> {
    pub(crate) is_present: bool,
    pub(crate) status: &'a str,
    pub(crate) reason: &'a str,
    pub(crate) message: &'a str,
    pub(crate) last_transition: Option<i64>,
    pub(crate) last_update: Option<i64>,
}

impl<'a> Condition<'a> {
    pub(crate) fn of(object: &'a Object, kind: &str) -> Self {
        let condition = object.condition(kind);
        Self {
            is_present: !condition.is_null(),
            status: string(&condition["status"]),
            reason: string(&condition["reason"]),
            message: string(&condition["message"]),
            last_transition: second(&condition["lastTransitionTime"]),
            last_update: second(&condition["lastUpdateTime"]),
        }
    }

    pub(crate) fn holds(&self) -> bool {
        self.status == "True"
    }
}

/// The members of a JSON object whose names contain `part`. A value that is no string becomes "".
pub(crate) fn strings_with(json: &Json, part: &str) -> BTreeMap<String, String> {
    let found = members(json).filter(|(name, _)| name.contains(part));
    found.map(|(name, value)| (name.clone(), string(value).to_owned())).collect()
}

/// Parses a JSON string with an RFC 3339 time into Unix seconds.
pub fn second(json: &Json) -> Option<i64> {
    json.as_str()?.parse().ok().map(Timestamp::as_second)
}
