//! The part of the plan that covers PushSecrets.

use coffer_model::Object;
use coffer_resolver::CLUSTER_SECRET_STORES;
use coffer_runtime::api::{ApiError, NAMESPACES, ObjectKey, SECRETS};
use coffer_runtime::informer::Informer;
use futures::StreamExt as _;

use super::own_secrets::Demands;
use super::{Warning, generators};
use crate::api::lookup::list;
use crate::api::object::kept;
use crate::context::caches::{keep_namespace, keep_secret, keep_store};
use crate::context::view::View;
use crate::extensions::{Extension, User};
use crate::generator::CLUSTER_GENERATORS;
use crate::push_record::object::{PUSH_SECRETS, PushSecret};
use crate::push_secret::planned::PushEntry;
use crate::push_secret::rehearse;

/// Works out what the operator would do for the PushSecrets in `namespace`. Adds the Secrets that it would create for
/// them to `demands`, their features that ESO lacks to `extensions`, and changes of their generators to `warnings`.
pub(super) async fn run(
    view: &View,
    namespace: &str,
    concurrent: usize,
    demands: &mut Demands,
    (extensions, warnings): (&mut Vec<Extension>, &mut Vec<Warning>),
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

    let objects = cache.select("", |_, object| Some(object.clone()));
    // If only PushSecrets use ClusterSecretStores, those are not cached yet. List them, with the namespaces and Secrets
    // that they may refer to.
    let caches = &view.caches;
    if caches.cluster_stores.is_empty()
        && super::has_cluster_stores(view, namespace)
        && objects.iter().any(|object| object.uses_cluster_stores())
    {
        list(view, &CLUSTER_SECRET_STORES, "", &caches.cluster_stores, keep_store).await?;
        list(view, &NAMESPACES, "", &caches.namespaces, keep_namespace).await?;
        list(view, &SECRETS, "", &caches.secrets, keep_secret).await?;
    }

    // Collect the features that ESO lacks from each PushSecret's generator.
    for object in &objects {
        let Some(generator) = object.spec.as_ref().ok().and_then(|it| it.selector.generator_ref.as_ref())
        else {
            continue;
        };
        if generator.kind == CLUSTER_GENERATORS.kind && caches.namespaces.is_empty() {
            super::list_namespaces_for_generators(view).await?;
        }
        warnings.extend(Box::pin(generators::of_push_secret(view, object)).await);
        let user =
            User { kind: PUSH_SECRETS.kind, key: &ObjectKey::new(&object.meta.namespace, &object.meta.name) };
        // The rehearsal names a generator that cannot be read.
        extensions.extend(
            user.through_generator(&view.api, &generator.kind, &generator.name).await.unwrap_or_default(),
        );
    }

    // Rehearse each PushSecret. A push that may back up the value that it replaces needs one more Secret.
    objects.iter().for_each(|object| demands.add_push_secret(view, object));
    let entries =
        futures::stream::iter(0..objects.len()).map(|index| rehearse(view, &cache, &objects[index]));
    let entries: Vec<PushEntry> = entries.buffered(concurrent).collect().await;
    for entry in entries.iter().filter(|entry| entry.push.iter().any(|it| it.may_copy)) {
        demands.add_copy(&entry.namespace);
    }
    Ok(entries)
}
