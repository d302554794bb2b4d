//! The part of the plan that covers PushSecrets.

use coffer_model::Object;
use coffer_resolver::CLUSTER_SECRET_STORES;
use coffer_runtime::api::{ApiError, NAMESPACES, SECRETS};
use coffer_runtime::informer::Informer;
use futures::StreamExt as _;

use super::own_secrets::Demands;
use crate::api::lookup::list;
use crate::api::object::kept;
use crate::context::caches::{keep_namespace, keep_secret, keep_store};
use crate::context::view::View;
use crate::push_record::object::{PUSH_SECRETS, PushSecret};
use crate::push_secret::planned::PushEntry;
use crate::push_secret::rehearse;

pub(super) async fn run(
    view: &View,
    namespace: &str,
    concurrent: usize,
    demands: &mut Demands,
) -> Result<Vec<PushEntry>, ApiError> {
    if !view.settings.push_secrets {
        return Ok(Vec::new());
    }
    let cache = Informer::default();
    let keep = |object: Object| kept(&object.into_json(), PushSecret::parse);
    match list(view, &PUSH_SECRETS, namespace, &cache, keep).await {
        // The CRD is optional.
        Err(error) if error.is_not_found() => return Ok(Vec::new()),
        result => result?,
    }
    let (objects, caches) = (cache.select("", |_, object| Some(object.clone())), &view.caches);
    if caches.namespaces.is_empty()
        && super::has_cluster_stores(view, namespace)
        && objects.iter().any(|object| object.uses_cluster_stores())
    {
        list(view, &CLUSTER_SECRET_STORES, "", &caches.cluster_stores, keep_store).await?;
        list(view, &NAMESPACES, "", &caches.namespaces, keep_namespace).await?;
        list(view, &SECRETS, "", &caches.secrets, keep_secret).await?;
    }
    objects.iter().for_each(|object| demands.add_push_secret(view, object));
    let entries =
        futures::stream::iter(0..objects.len()).map(|index| rehearse(view, &cache, &objects[index]));
    let entries: Vec<PushEntry> = entries.buffered(concurrent).collect().await;
    for entry in entries.iter().filter(|entry| entry.push.iter().any(|it| it.may_copy)) {
        demands.add_copy(&entry.namespace);
    }
    Ok(entries)
}
