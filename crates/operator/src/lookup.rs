//! Lists that bypass the caches.

use coffer_model::Object;
use coffer_runtime::api::{Api, ApiError, NAMESPACES, ObjectKey, Resource, SECRETS, percent_encode};
use coffer_runtime::pages::Pages;
use serde::Deserialize;

use crate::view::View;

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
        #[derive(Deserialize)]
        struct List {
            items: Vec<Object>,
        }
        let request = http::Request::get(path).body(Vec::new());
        let request = request.map_err(|error| ApiError::unreachable(error.to_string()))?;
        match self.api.request::<List>(request).await {
            Err(error) if error.is_not_found() => Ok(Vec::new()),
            result => Ok(result?.items),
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
