//! Lists and watches of [`Object`]s, for the caches.

use std::borrow::Cow;

use coffer_model::Object;
use coffer_model::secret::Secret;
use coffer_runtime::api::{ObjectKey, Resource};
use coffer_runtime::informer::{Kept, Source};
use coffer_runtime::list_watch::{self, ListWatch};
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::core::{ApiResource, DynamicResourceScope};
use kube::runtime::watcher::{self, Event};
use serde::Deserialize;

/// Objects per list response. One page is in memory at a time, and annotations alone can be 256 KiB each.
const PAGE_SIZE: u32 = 50;

/// An object that kube's client can list and watch.
#[derive(Clone, Deserialize)]
pub(crate) struct Watched<const METADATA_ONLY: bool = false, T = Object>(pub(crate) T);

/// What can be [`Watched`].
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

/// The list and watch of one resource.
pub(crate) type Events<K> = Source<BoxStream<'static, watcher::Result<Event<K>>>>;

/// How the list that precedes a watch is sent.
#[derive(Clone, Copy)]
pub(crate) enum Listing {
    /// For a caller that stops after the list, and may lack the permission to watch.
    Paged,
    /// With pages as the fallback.
    Streamed,
}

/// Lists and then watches `resource` in `namespace`, or in all namespaces if that is empty.
pub(crate) fn watch(
    client: &kube::Client,
    resource: &Resource,
    namespace: &str,
    detail: Detail,
    listing: Listing,
) -> Events<Object> {
    let config = watcher::Config::default().page_size(PAGE_SIZE);
    let source = ListWatch::new(client.clone(), resource, namespace, config);
    let events = match detail {
        Detail::Whole => objects::<false>(source, listing),
        Detail::Metadata => objects::<true>(source, listing),
    };
    Source { plural: resource.plural, events }
}

fn objects<const METADATA_ONLY: bool>(source: ListWatch, listing: Listing) -> list_watch::Events<Object> {
    let events: list_watch::Events<Watched<METADATA_ONLY>> = match listing {
        Listing::Paged => source.paged(),
        Listing::Streamed => source.events(),
    };
    let unwrap = |event| match event {
        Event::Init => Event::Init,
        Event::InitApply(Watched(object)) => Event::InitApply(object),
        Event::InitDone => Event::InitDone,
        Event::Apply(Watched(object)) => Event::Apply(object),
        Event::Delete(Watched(object)) => Event::Delete(object),
    };
    events.map_ok(unwrap).boxed()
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
