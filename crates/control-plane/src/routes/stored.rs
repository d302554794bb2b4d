//! `GET /coffer/v1/inspect?key=KEY` explains one stored value with the server's encryption keys. It serves `coffer
//! inspect` for a store that only this server can open.
//!
//! The response contains no byte of the value. The path is authorized as a non-resource URL, which `system:masters` may
//! get.

use std::sync::Arc;

use coffer_keys::inspect::{Stored, explain};
use coffer_server::api::Route;
use coffer_server::encryption::Encryption;
use coffer_store::clusters::Clusters;
use coffer_store::kv::RangeRequest;
use coffer_types::Status;
use futures::future::BoxFuture;
use serde::Serialize;
use tokio::runtime::Handle;

/// The path of the endpoint that explains one stored value.
pub const INSPECT: &str = "/coffer/v1/inspect";

/// Builds the endpoint that explains one stored value for `coffer inspect`, without revealing it.
pub(crate) fn route(clusters: &Clusters, prefix: &str, encryption: &Arc<Encryption>) -> Route {
    let inspector = Arc::new(Inspector {
        clusters: clusters.clone(),
        prefix: prefix.to_owned(),
        encryption: encryption.clone(),
    });
    let inspect = move |query: Vec<(String, String)>| -> BoxFuture<'static, _> {
        Box::pin(on_blocking_thread(inspector.clone().inspect(query)))
    };
    Route::new(INSPECT, "application/json", Box::new(inspect))
}

struct Inspector {
    clusters: Clusters,
    prefix: String,
    encryption: Arc<Encryption>,
}

impl Inspector {
    /// Explains the value of the store key in the query parameter `key`, as JSON. The result is `null` if there is no
    /// such key.
    async fn inspect(self: Arc<Self>, query: Vec<(String, String)>) -> Result<Vec<u8>, Status> {
        let key = query.into_iter().find(|(name, _)| name == "key").map(|(_, value)| value);
        let key = key.filter(|key| !key.is_empty());
        let key = key
            .ok_or_else(|| Status::bad_request("key: required, such as /registry/secrets/NAMESPACE/NAME"))?;

        let request = RangeRequest { start: key.clone().into(), ..RangeRequest::default() };
        let found =
            self.clusters.of_key(&self.prefix, &key).range(request).await.map_err(Status::internal)?;
        let Some(item) = found.items.first() else { return json_line(&None::<()>) };

        let transformers = self.encryption.current().afresh().await.map_err(Status::internal)?.transformers();
        let stored = Stored {
            etcd_key: &key,
            value: &item.value,
            prefix: &self.prefix,
            transformers: Some(&transformers),
        };
        // The second part of the result is the plaintext, which is wiped as it is dropped here.
        let (explained, _) = explain(&stored).map_err(Status::internal)?;
        json_line(&explained)
    }
}

/// Runs `response` outside the runtime's worker threads, because decryption may block on a KMS plugin.
async fn on_blocking_thread(
    response: impl Future<Output = Result<Vec<u8>, Status>> + Send + 'static,
) -> Result<Vec<u8>, Status> {
    let runtime = Handle::current();
    let response = tokio::task::spawn_blocking(move || runtime.block_on(response)).await;
    response.unwrap_or_else(|_| Err(Status::internal("reading the store stopped")))
}

fn json_line(response: &impl Serialize) -> Result<Vec<u8>, Status> {
    let mut text = serde_json::to_vec(response).map_err(Status::internal)?;
    text.push(b'\n');
    Ok(text)
}
