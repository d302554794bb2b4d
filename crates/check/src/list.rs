//! Lists the objects of one kind.

use coffer_runtime::api::{ApiError, Resource};
use coffer_runtime::pages::Pages;
use kube::Client;
use serde::de::DeserializeOwned;

/// Lists `resource` page by page, and keeps only what `reduce` returns for each object. A kind that the server does not
/// have gives an empty list.
pub(super) async fn list<Whole: DeserializeOwned, Reduced>(
    client: &Client,
    resource: &Resource,
    namespace: &str,
    reduce: impl Fn(Whole) -> Option<Reduced>,
) -> Result<Vec<Reduced>, ApiError> {
    let mut pages = Pages::new(client, resource.path(namespace, "", "") + "?limit=500");
    let mut found = Vec::new();
    loop {
        match pages.next().await.map_err(ApiError::from) {
            Ok(Some(object)) => found.extend(reduce(object)),
            Ok(None) => return Ok(found),
            Err(error) if error.is_not_found() && found.is_empty() => return Ok(found),
            Err(error) => return Err(error),
        }
    }
}
