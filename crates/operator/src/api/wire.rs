//! Lists and watches of [`Object`]s, for the caches.

use std::borrow::Cow;

use coffer_model::Object;
use coffer_model::secret::Secret;
use coffer_runtime::api::{ObjectKey, Resource};
use coffer_runtime::informer::Kept;
use coffer_runtime::list_watch::{Config, ListWatch, Update};
use coffer_types::time::Clock;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::core::{ApiResource, DynamicResourceScope};
use serde::Deserialize;

/// Objects per list response. Annotations alone can be 256 KiB each.
const PAGE_SIZE: u32 = 50;

/// An object that kube's client can list and watch.
#[derive(Clone, Deserialize)]
pub(crate) struct Watched<const METADATA_ONLY: bool = false, T = Object>(pub(crate) T);

/// An object with metadata, which [`Watched`] needs in order to implement kube's `Resource`.
pub(crate) trait HasMetadata {
    fn metadata(&self) -> &ObjectMeta;
    fn metadata_mut(&mut self) -> &mut ObjectMeta;
}

impl HasMetadata for Object {
    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

impl HasMetadata for Secret {
    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

/// How much of each object the API server sends.
#[derive(Clone, Copy)]
pub(crate) enum Detail {
    Whole,
    Metadata,
}

/// The list and watch of `resource` in `namespace`, or in all namespaces if that is empty.
pub(crate) fn source(client: &kube::Client, resource: &Resource, namespace: &str) -> ListWatch {
    ListWatch::new(client.clone(), resource, namespace, Config::default().page_size(PAGE_SIZE))
}

pub(crate) fn updates(source: ListWatch, detail: Detail, clock: &dyn Clock) -> BoxStream<'_, Update<Object>> {
    match detail {
        Detail::Whole => source.updates::<Watched>(clock).map(|update| update.map(|it| it.0)).boxed(),
        Detail::Metadata => {
            source.updates::<Watched<true>>(clock).map(|update| update.map(|it| it.0)).boxed()
        }
    }
}

/// The cache entry that holds `value` in place of `object`.
pub(crate) fn keep<T>(object: Object, value: T) -> Option<Kept<T>> {
    let metadata = object.metadata;
    let key = ObjectKey::new(metadata.namespace.unwrap_or_default(), metadata.name?);
    Some(Kept { key, resource_version: metadata.resource_version.unwrap_or_default(), object: value })
}

impl<const METADATA_ONLY: bool, T: HasMetadata> std::fmt::Debug for Watched<METADATA_ONLY, T> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Object").field("name", &self.0.metadata().name).finish_non_exhaustive()
    }
}

impl<const METADATA_ONLY: bool, T: HasMetadata> kube::Resource for Watched<METADATA_ONLY, T> {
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
        self.0.metadata()
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        self.0.metadata_mut()
    }
}
