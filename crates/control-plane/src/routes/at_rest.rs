//! `GET /coffer/v1/at-rest?resource=secrets&namespace=NS&name=NAME` reports the provider and key under which a Secret
//! is stored. The response contains no byte of the Secret.
//!
//! The path is authorized as a non-resource URL, which `system:masters` may get.

use std::sync::Arc;

use coffer_keys::at_rest::{AtRestError, Place, StoredCopy, stored_copy};
use coffer_server::api::Route;
use coffer_server::encryption::Encryption;
use coffer_store::kv::Kv;
use coffer_types::Status;
use futures::future::BoxFuture;
use serde::Serialize;

use super::in_use::OnDisk;
use crate::encryption::Watched;

/// The path of the endpoint that reports how one Secret is encrypted in the store.
pub const PATH: &str = "/coffer/v1/at-rest";

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Response {
    #[serde(flatten)]
    copy: StoredCopy,
    /// Whether the configuration file lacks the Secret's key, so that a restart would make the Secret unreadable.
    only_in_memory: bool,
    /// Whether the server has loaded the current configuration file.
    config_loaded: bool,
}

/// Builds the endpoint that reports how one Secret is encrypted in the store. `watched` is the encryption configuration
/// file, if the server has one.
pub(crate) fn route(
    kv: Arc<dyn Kv>,
    prefix: &str,
    encryption: Arc<Encryption>,
    watched: Option<&Watched>,
) -> Route {
    let prefix = prefix.to_owned();
    let file = watched.map(OnDisk::of);
    let handler = move |query: Vec<(String, String)>| -> BoxFuture<'static, _> {
        let kv = kv.clone();
        let prefix = prefix.clone();
        let encryption = encryption.clone();
        let file = file.clone();
        Box::pin(async move { respond(&*kv, &prefix, &encryption, file, &query).await })
    };
    Route::new(PATH, "application/json", Box::new(handler))
}

async fn respond(
    kv: &dyn Kv,
    prefix: &str,
    encryption: &Encryption,
    file: Option<OnDisk>,
    query: &[(String, String)],
) -> Result<Vec<u8>, Status> {
    let parameter = |wanted: &str| {
        query.iter().find(|(name, _)| name == wanted).map(|(_, value)| value.clone()).unwrap_or_default()
    };
    let group = parameter("group");
    let resource = parameter("resource");
    let namespace = parameter("namespace");
    let name = parameter("name");
    if resource != "secrets" || !group.is_empty() {
        return Err(Status::bad_request("resource: only \"secrets\" is supported"));
    }

    let place = Place { prefix, resource: &resource, namespace: &namespace, name: &name };
    let transformers = encryption.current().transformers();
    let copy = stored_copy(kv, &transformers, place).await.map_err(|error| match error {
        AtRestError::Key(error) => Status::bad_request(error.to_string()),
        AtRestError::Store(error) => Status::internal(error),
    })?;
    let copy = copy.ok_or_else(|| Status::not_found("", "secrets", &name))?;

    let mut response = Response { copy, only_in_memory: false, config_loaded: true };
    if let Some(file) = file {
        let drift = file.compare(encryption).await;
        response.only_in_memory = drift.loses(&resource, &response.copy.provider, &response.copy.key);
        response.config_loaded = drift.loaded();
    }

    let mut text = serde_json::to_vec(&response).map_err(Status::internal)?;
    text.push(b'\n');
    Ok(text)
}
