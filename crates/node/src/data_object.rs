//! A Secret or a ConfigMap in the node's cache.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use coffer_types::SecretBytes;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// The parts of a Secret or ConfigMap that a node needs. Its values are wiped when they are dropped.
#[derive(Clone)]
pub struct DataObject {
    /// The object's `metadata.namespace`.
    pub namespace: String,
    /// The object's `metadata.name`.
    pub name: String,
    /// The object's `metadata.uid`.
    pub uid: String,
    /// The object's `metadata.resourceVersion`.
    pub resource_version: String,
    /// Whether the object has `immutable: true`.
    pub immutable: bool,
    /// The values of `data`, by key.
    pub data: BTreeMap<String, SecretBytes>,
    /// The values of a ConfigMap's `binaryData`, which can become files but not environment variables.
    pub binary_data: BTreeMap<String, SecretBytes>,
    /// When the node received this version, in monotonic time.
    pub seen: Duration,
}

impl DataObject {
    /// Converts a Secret that was received at `seen`. Its values are moved, so that no unwiped copy stays behind.
    pub fn from_secret(secret: Secret, seen: Duration) -> Self {
        let data = secret.data.unwrap_or_default();
        let data = data.into_iter().map(|(key, value)| (key, SecretBytes::new(value.0))).collect();
        Self::new(secret.metadata, secret.immutable, data, BTreeMap::new(), seen)
    }

    /// Converts a ConfigMap that was received at `seen`.
    pub(crate) fn from_config_map(map: ConfigMap, seen: Duration) -> Self {
        let data = map.data.unwrap_or_default();
        let data = data.into_iter().map(|(key, value)| (key, SecretBytes::from(value))).collect();
        let binary = map.binary_data.unwrap_or_default();
        let binary = binary.into_iter().map(|(key, value)| (key, SecretBytes::new(value.0))).collect();
        Self::new(map.metadata, map.immutable, data, binary, seen)
    }

    fn new(
        metadata: ObjectMeta,
        immutable: Option<bool>,
        data: BTreeMap<String, SecretBytes>,
        binary_data: BTreeMap<String, SecretBytes>,
        seen: Duration,
    ) -> Self {
        Self {
            namespace: metadata.namespace.unwrap_or_default(),
            name: metadata.name.unwrap_or_default(),
            uid: metadata.uid.unwrap_or_default(),
            resource_version: metadata.resource_version.unwrap_or_default(),
            immutable: immutable.unwrap_or_default(),
            data,
            binary_data,
            seen,
        }
    }
}

impl fmt::Debug for DataObject {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("DataObject")
            .field("namespace", &self.namespace)
            .field("name", &self.name)
            .field("resource_version", &self.resource_version)
            .finish_non_exhaustive()
    }
}
