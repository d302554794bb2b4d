//! Current reads of objects that the operator's role may list, but not get.

use coffer_model::Object;
use coffer_runtime::api::{ApiError, NAMESPACES, ObjectKey, Resource, percent_encode};
use serde::Deserialize;

use crate::view::View;

impl View {
    /// Reads one object past the cache.
    pub(crate) async fn look_up(
        &self,
        resource: &Resource,
        key: &ObjectKey,
    ) -> Result<Option<Object>, ApiError> {
        #[derive(Deserialize)]
        struct List {
            items: Vec<Object>,
        }
        let mut path = resource.path(&key.namespace, "", "") + "?fieldSelector=metadata.name%3D";
        percent_encode(&key.name, &mut path);
        let request = http::Request::get(path).body(Vec::new());
        let request = request.map_err(|error| ApiError::unreachable(error.to_string()))?;
        let items = match self.api.request::<List>(request).await {
            Err(error) if error.is_not_found() => return Ok(None),
            result => result?.items,
        };
        Ok(items.into_iter().find(|item| item.metadata.name.as_ref() == Some(&key.name)))
    }

    /// Whether nothing can be created in `namespace` any more. False if that cannot be determined.
    pub(crate) async fn is_terminating(&self, namespace: &str) -> bool {
        let found = self.look_up(&NAMESPACES, &ObjectKey::new("", namespace)).await;
        found.ok().flatten().is_some_and(|found| found.metadata.deletion_timestamp.is_some())
    }
}
