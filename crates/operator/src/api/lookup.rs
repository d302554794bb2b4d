//! Lists that bypass the caches.

use coffer_model::Object;
use coffer_runtime::api::{Api, ApiError, NAMESPACES, ObjectKey, Resource, SECRETS, percent_encode};
use coffer_runtime::informer::{Informer, Kept};
use coffer_runtime::pages::Pages;

use super::wire;
use crate::context::view::View;

impl View {
    /// Reads one object that the operator's role may list, but not get.
    pub(crate) async fn look_up(
        &self,
        resource: &Resource,
        key: &ObjectKey,
    ) -> Result<Option<Object>, ApiError> {
        let mut path = resource.path(&key.namespace, "", "") + "?fieldSelector=metadata.name%3D";
        percent_encode(&key.name, &mut path);
        Ok(self.list(path).await?.into_iter().find(|item| item.metadata.name.as_ref() == Some(&key.name)))
    }

    /// The objects of the list at `path`. A kind that is not installed has none.
    pub(crate) async fn list(&self, path: String) -> Result<Vec<Object>, ApiError> {
        match self.api.list(&path).await {
            Err(error) if error.is_not_found() => Ok(Vec::new()),
            result => result,
        }
    }

    /// Whether nothing can be created in `namespace` any more. False if that cannot be determined.
    pub(crate) async fn is_terminating(&self, namespace: &str) -> bool {
        let found = self.look_up(&NAMESPACES, &ObjectKey::new("", namespace)).await;
        found.ok().flatten().is_some_and(|found| found.metadata.deletion_timestamp.is_some())
    }
}

/// The Secrets that a label selector matches, with their values. Each may have 1 MiB, so the pages are short.
pub(crate) fn secret_pages(api: &Api, namespace: &str, selector: &str) -> Pages {
    let mut path = format!("{}?labelSelector=", SECRETS.path(namespace, "", ""));
    percent_encode(selector, &mut path);
    Pages::new(api.client(), path + "&limit=10")
}

/// Lists `resource` once and fills `cache` with what `keep` returns for each object. It neither retries nor
/// watches.
pub(crate) async fn list<T>(
    view: &View,
    resource: &Resource,
    namespace: &str,
    cache: &Informer<T>,
    keep: impl Fn(Object) -> Option<Kept<T>>,
) -> Result<(), ApiError> {
    let metadata_only = [SECRETS, NAMESPACES].contains(resource);
    let mut pages = wire::source(view.api.client(), resource, namespace).pages().metadata_only(metadata_only);
    let explain = |error: kube::Error| {
        let error = ApiError::from(error);
        ApiError { message: format!("cannot list {}: {error}", resource.plural), ..error }
    };
    let mut listed = Vec::new();
    while let Some(object) = pages.next().await.map_err(explain)? {
        view.note_unknown_fields(resource, &object);
        view.note_mistakes(resource, &object);
        listed.extend(keep(object));
    }
    cache.fill(listed);
    view.unknown_fields.forget_defaults().await;
    Ok(())
}
