//! Removes the finalizers that ESO 2 and Coffer 0.2 have put on the namespaces of a ClusterExternalSecret. Nothing
//! depends on them, and they keep a deleted namespace for as long as no operator runs.

use coffer_runtime::api::NAMESPACES;
use coffer_runtime::informer::Informer;
use coffer_runtime::queue::Outcome;
use serde::de::IgnoredAny;
use serde_json::json;

use crate::api::object::Meta;
use crate::context::caches::is_parent_finalizer;
use crate::context::shared::{FIELD_MANAGER, Shared};

/// Returns only if the first list of namespaces has one of these finalizers.
pub(super) async fn wait_for_any(shared: &Shared) {
    let namespaces = &shared.caches.namespaces;
    namespaces.wait_synced().await;
    if namespaces.select("", |_, namespace| namespace.has_parent_finalizer.then_some(())).is_empty() {
        std::future::pending().await
    }
}

/// Removes the finalizers from all `namespaces`, and keeps those of other controllers.
pub(super) async fn remove_all(shared: &Shared, namespaces: &Informer<Meta>) -> Outcome {
    let mut outcome = Outcome::Done;
    for namespace in
        namespaces.select("", |_, it| it.finalizers.iter().any(is_parent_finalizer).then(|| it.clone()))
    {
        let others = Vec::from_iter(namespace.finalizers.iter().filter(|name| !is_parent_finalizer(name)));
        let patch =
            json!({"metadata": {"resourceVersion": namespace.resource_version, "finalizers": others}});
        let key = namespace.key();
        match shared.api.merge_patch::<IgnoredAny>(&NAMESPACES, &key, "", &patch, FIELD_MANAGER).await {
            Ok(_) => {}
            // The watch delivers the change that caused a conflict, which queues this again.
            Err(error) if matches!(error.code, 404 | 409) => {}
            Err(error) => {
                tracing::warn!(namespace = namespace.name, %error, "could not remove a namespace's finalizer");
                outcome = Outcome::Retry;
            }
        }
    }
    outcome
}
