//! The API objects of key rotation, and access to them.

use coffer_runtime::api::{Api, ApiError, ObjectKey, Resource};
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::Error;
use super::layout::distinct;
use super::machine::Request;
use super::spec::Spec;
use super::status::{NodeStatus, Status};
pub(super) use crate::objects::{
    FIELD_MANAGER, NAMESPACE, annotation, create, get_request, list, text, to_json,
};

/// The three CRDs of key rotation, as YAML documents.
pub const CRDS: &str = include_str!("crds.yaml");
/// The default name of the Secret that holds the root, from which keys are derived.
pub const ROOT_SECRET: &str = "etcd-derivation-root";

pub(super) const GROUP: &str = "cluster.alauda.io";
pub(super) const CONFIGS: Resource =
    Resource::cluster(GROUP, "v1alpha1", "etcdencryptionconfigs", "EtcdEncryptionConfig");
pub(super) const BUNDLES: Resource =
    Resource::cluster(GROUP, "v1alpha1", "etcdkeyseedbundles", "EtcdKeySeedBundle");
pub(super) const STATES: Resource =
    Resource::cluster(GROUP, "v1alpha1", "etcdkeyseedbundlestates", "EtcdKeySeedBundleState");
pub(super) const DEFINITIONS: Resource =
    Resource::cluster("apiextensions.k8s.io", "v1", "customresourcedefinitions", "CustomResourceDefinition");
const REVIEWS: Resource =
    Resource::cluster("authorization.k8s.io", "v1", "selfsubjectaccessreviews", "SelfSubjectAccessReview");

pub(super) const CONFIG_CRD: &str = "etcdencryptionconfigs.cluster.alauda.io";
/// The resources that must stay unencrypted with derived keys, because a Standby reads them before it has a key.
pub(super) const PLAINTEXT_RESOURCES: [&str; 2] = ["etcdkeyseedbundles.cluster.alauda.io", CONFIG_CRD];

pub(super) const CONFIG_NAME: &str = "default";
pub(super) const PAUSE: &str = "coffer.dev/pause";
pub(super) const REQUEST: &str = "coffer.dev/request";

/// The etcd key of the EtcdEncryptionConfig. `root` is the servers' prefix, such as `/registry/`.
pub(super) fn config_key(root: &str) -> String {
    format!("{root}{GROUP}/{}/{CONFIG_NAME}", CONFIGS.plural)
}

/// The EtcdEncryptionConfig as it was read, with its decoded spec and status.
pub(super) struct Config {
    pub(super) object: Json,
    pub(super) spec: Spec,
    pub(super) status: Status,
}

impl Config {
    pub(super) async fn get(api: &Api) -> Result<Self, Error> {
        let object: Json =
            api.get(&CONFIGS, &ObjectKey::new("", CONFIG_NAME)).await?.ok_or(Error::NotConfigured)?;
        let invalid = |error| Error::Rejected(format!("cannot decode the EtcdEncryptionConfig: {error}"));
        let mut spec = Spec::deserialize(&object["spec"]).map_err(invalid)?;
        let status = Option::<Status>::deserialize(&object["status"]).map_err(invalid)?.unwrap_or_default();
        if status.standby_has_reported {
            spec.default_to_ready_approval();
        }
        Ok(Self { object, spec, status })
    }

    /// The agents' reports, by node name. A malformed report becomes an empty one, so that its node still counts.
    pub(super) fn nodes(&self) -> Vec<(String, NodeStatus)> {
        let reports = self.object["status"]["deployStatus"].as_object().into_iter().flatten();
        let parse = |report| {
            let mut report = NodeStatus::deserialize(report).unwrap_or_default();
            // An older agent renews its report without these fields, and the merge patch leaves their old values.
            report.evidence.take_if(|evidence| evidence.observed_at != report.observed_at);
            report.escrow.take_if(|escrow| escrow.observed_at != report.observed_at);
            report
        };
        reports.map(|(name, report)| (name.clone(), parse(report))).collect()
    }

    /// The encrypted resources. One that was removed from the spec stays encrypted.
    pub(super) fn resources(&self) -> Vec<String> {
        // With a KMS, only the servers' files decide what is encrypted, and the spec does not.
        let selected = if self.spec.follows_kms() { &[][..] } else { &self.spec.resources };
        distinct(selected.iter().chain(&self.status.rotation.loaded_resources))
    }

    /// Whether some node's file has a KMS plugin.
    pub(super) fn has_kms(&self) -> bool {
        self.spec.follows_kms() || self.nodes().iter().any(|(_, report)| report.has_kms())
    }

    pub(super) fn uid(&self) -> &str {
        text(&self.object, "/metadata/uid")
    }

    pub(super) fn generation(&self) -> u64 {
        self.object["metadata"]["generation"].as_u64().unwrap_or(0)
    }

    pub(super) fn paused(&self) -> bool {
        !matches!(annotation(&self.object, PAUSE), "" | "false")
    }

    /// Returns the ID and the meaning of the rotation or rollback that a user has requested by annotation, if it is
    /// valid.
    pub(super) fn request(&self) -> Option<(&str, Request)> {
        let id = annotation(&self.object, REQUEST);
        Some((id, Request::parse(id)?))
    }

    /// Merges into the status, unless the object has changed since it was read.
    pub(super) async fn patch_status(&self, api: &Api, status: Json) -> Result<(), ApiError> {
        let version = &self.object["metadata"]["resourceVersion"];
        let body = json!({"metadata": {"resourceVersion": version}, "status": status});
        patch(api, &CONFIGS, CONFIG_NAME, "status", &body).await
    }
}

/// Applies a merge patch to a cluster-scoped object.
pub(super) async fn patch(
    api: &Api,
    resource: &Resource,
    name: &str,
    subresource: &str,
    body: &Json,
) -> Result<(), ApiError> {
    api.merge_patch::<Json>(resource, &ObjectKey::new("", name), subresource, body, FIELD_MANAGER)
        .await
        .map(drop)
}

/// Whether the caller may make a request. An empty namespace stands for all.
pub(super) async fn is_allowed(
    api: &Api,
    verb: &str,
    group: &str,
    resource: &str,
    namespace: &str,
) -> Result<bool, ApiError> {
    let attributes = json!({"verb": verb, "group": group, "resource": resource, "namespace": namespace});
    let body = json!({"apiVersion": REVIEWS.api_version(), "kind": REVIEWS.kind, "spec": {"resourceAttributes": attributes}});
    let review: Json = api.create(&REVIEWS, &ObjectKey::new("", ""), "", &body, "").await?;
    Ok(review["status"]["allowed"] == true)
}
