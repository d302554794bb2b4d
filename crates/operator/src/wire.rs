//! API objects as the caches receive them. Decoding skips `managedFields`, the largest part of most objects.

use std::borrow::Cow;
use std::collections::BTreeMap;

use coffer_runtime::api::{ObjectKey, Resource};
use coffer_runtime::informer::{Kept, Source};
use futures::StreamExt as _;
use futures::stream::BoxStream;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference, Time};
use kube::core::{ApiResource, DynamicResourceScope};
use kube::runtime::watcher;
use serde::{Deserialize, Deserializer};
use serde_json::{Value as Json, json};

use crate::tree::{self, Problem, Tree};

/// Objects per list response. One page is in memory at a time, and annotations alone can be 256 KiB each.
const PAGE_SIZE: u32 = 50;

/// An object of any kind. `spec` and `status` stay untyped so that one malformed object cannot fail a list.
#[derive(Clone, Deserialize)]
#[serde(from = "Parts")]
pub(crate) struct Object<const METADATA_ONLY: bool = false> {
    pub(crate) metadata: ObjectMeta,
    pub(crate) spec: Json,
    pub(crate) status: Json,
    /// Set if `spec` or `status` is incomplete. Such an object may only be reported and deleted.
    pub(crate) problem: Option<Problem>,
}

#[derive(Deserialize)]
struct Parts {
    #[serde(deserialize_with = "metadata")]
    metadata: ObjectMeta,
    #[serde(default)]
    spec: Tree,
    /// Only operators write it. It records parts of the spec, a few levels deeper and once for each store.
    #[serde(default)]
    status: Tree<{ tree::DEPTH + 10 }, { usize::MAX }>,
}

impl<const METADATA_ONLY: bool> From<Parts> for Object<METADATA_ONLY> {
    fn from(Parts { metadata, spec, status }: Parts) -> Self {
        Self { metadata, spec: spec.json, status: status.json, problem: spec.problem.or(status.problem) }
    }
}

/// An object of which the API server sends only the metadata.
pub(crate) type Metadata = Object<true>;

/// The list and watch of one resource.
pub(crate) type Events<K> = Source<BoxStream<'static, watcher::Result<watcher::Event<K>>>>;

impl<const METADATA_ONLY: bool> Object<METADATA_ONLY> {
    /// Lists and then watches `resource` in `namespace`, or in all namespaces if that is empty.
    pub(crate) fn watch(client: &kube::Client, resource: &Resource, namespace: &str) -> Events<Self> {
        let api = coffer_runtime::informer::dynamic(client.clone(), resource, namespace);
        let events = watcher::watcher(api, watcher::Config::default().page_size(PAGE_SIZE)).boxed();
        Source { plural: resource.plural, events }
    }

    /// The cache entry that holds `object` in place of this one.
    pub(crate) fn keep<T>(self, object: T) -> Option<Kept<T>> {
        let key = ObjectKey::new(self.metadata.namespace.unwrap_or_default(), self.metadata.name?);
        Some(Kept { key, resource_version: self.metadata.resource_version.unwrap_or_default(), object })
    }

    /// The object as JSON, for which [`tree::check`] fails if it is incomplete.
    pub(crate) fn into_json(self) -> Json {
        let members = [("metadata", json!(self.metadata)), ("spec", self.spec), ("status", self.status)];
        Tree { json: members.into_iter().collect(), problem: self.problem }.into_marked()
    }

    /// The value of a label, or "".
    pub(crate) fn label(&self, key: &str) -> &str {
        self.metadata.labels.as_ref().and_then(|labels| labels.get(key)).map_or("", String::as_str)
    }
}

impl<const METADATA_ONLY: bool> std::fmt::Debug for Object<METADATA_ONLY> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Object").field("name", &self.metadata.name).finish_non_exhaustive()
    }
}

impl<const METADATA_ONLY: bool> kube::Resource for Object<METADATA_ONLY> {
    type DynamicType = ApiResource;
    type Scope = DynamicResourceScope;

    fn kind(resource: &ApiResource) -> Cow<'_, str> {
        resource.kind.as_str().into()
    }

    fn group(resource: &ApiResource) -> Cow<'_, str> {
        resource.group.as_str().into()
    }

    fn version(resource: &ApiResource) -> Cow<'_, str> {
        resource.version.as_str().into()
    }

    fn plural(resource: &ApiResource) -> Cow<'_, str> {
        resource.plural.as_str().into()
    }

    fn metadata_api() -> bool {
        METADATA_ONLY
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

fn metadata<'de, D: Deserializer<'de>>(deserializer: D) -> Result<ObjectMeta, D::Error> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Fields {
        name: Option<String>,
        namespace: Option<String>,
        uid: Option<String>,
        resource_version: Option<String>,
        generation: Option<i64>,
        creation_timestamp: Option<Time>,
        deletion_timestamp: Option<Time>,
        labels: Option<BTreeMap<String, String>>,
        annotations: Option<BTreeMap<String, String>>,
        finalizers: Option<Vec<String>>,
        owner_references: Option<Vec<OwnerReference>>,
    }
    let fields = Fields::deserialize(deserializer)?;
    Ok(ObjectMeta {
        name: fields.name,
        namespace: fields.namespace,
        uid: fields.uid,
        resource_version: fields.resource_version,
        generation: fields.generation,
        creation_timestamp: fields.creation_timestamp,
        deletion_timestamp: fields.deletion_timestamp,
        labels: fields.labels,
        annotations: fields.annotations,
        finalizers: fields.finalizers,
        owner_references: fields.owner_references,
        ..ObjectMeta::default()
    })
}
