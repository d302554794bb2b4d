//! Whether a namespace is being deleted.

use coffer_runtime::api::{NAMESPACES, percent_encode};
use serde::Deserialize;

use crate::shared::Shared;
use crate::wire;

impl Shared {
    /// Whether nothing can be created in `namespace` any more. False if that cannot be determined.
    pub(crate) async fn is_terminating(&self, namespace: &str) -> bool {
        #[derive(Deserialize)]
        struct List {
            items: Vec<wire::Metadata>,
        }
        // The operator's role may list namespaces, but not get one.
        let mut path = NAMESPACES.path("", "", "") + "?fieldSelector=metadata.name%3D";
        percent_encode(namespace, &mut path);
        let Ok(request) = http::Request::get(path).body(Vec::new()) else { return false };
        let items = self.api.request::<List>(request).await.map(|list| list.items).unwrap_or_default();
        let mut named = items.iter().filter(|item| item.metadata.name.as_deref() == Some(namespace));
        named.any(|item| item.metadata.deletion_timestamp.is_some())
    }
}
