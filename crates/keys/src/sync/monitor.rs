//! The replicator's HTTP endpoints: probes, metrics and `/check`.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use coffer_runtime::metrics::{CONTENT_TYPE, Registry};
use coffer_runtime::serve::{Handler, Reply, reply, status_reply};
use http::{Method, Request, StatusCode};

use super::{Replicator, Side};

const TEXT: &str = "text/plain; charset=utf-8";

/// Serves `/healthz`, `/livez`, `/readyz`, `/metrics` and `/check`.
pub struct Monitor {
    replicator: Arc<Replicator>,
    registry: Arc<Registry>,
    /// A check reads both stores in full, so only one runs at a time.
    checking: tokio::sync::Mutex<()>,
}

impl Monitor {
    /// Creates the handler. `registry` must be the one that the replicator was created with.
    pub fn new(replicator: Arc<Replicator>, registry: Arc<Registry>) -> Self {
        Self { replicator, registry, checking: tokio::sync::Mutex::default() }
    }

    async fn ready(&self) -> Reply {
        let link = &self.replicator.link;
        match futures::try_join!(link.source_revision(0), link.get(Side::Target, link.key(""))) {
            Ok(_) => reply(StatusCode::OK, TEXT, "ok"),
            Err(error) => reply(StatusCode::SERVICE_UNAVAILABLE, TEXT, format!("{error}\n")),
        }
    }

    async fn check(&self, json: bool) -> Reply {
        let Ok(_checking) = self.checking.try_lock() else {
            return status_reply(StatusCode::TOO_MANY_REQUESTS);
        };
        match self.replicator.check().await {
            Ok(found) if json => {
                reply(StatusCode::OK, "application/json", serde_json::json!(found).to_string())
            }
            Ok(found) => reply(StatusCode::OK, TEXT, found.to_string()),
            Err(error) => reply(StatusCode::SERVICE_UNAVAILABLE, TEXT, format!("{error}\n")),
        }
    }
}

#[async_trait]
impl Handler for Monitor {
    async fn handle(&self, request: Request<Bytes>) -> Reply {
        match request.uri().path() {
            _ if request.method() != Method::GET => status_reply(StatusCode::METHOD_NOT_ALLOWED),
            "/healthz" | "/livez" => reply(StatusCode::OK, TEXT, "ok"),
            "/readyz" => self.ready().await,
            "/metrics" => reply(StatusCode::OK, CONTENT_TYPE, self.registry.render()),
            "/check" => self.check(request.uri().query() == Some("format=json")).await,
            _ => status_reply(StatusCode::NOT_FOUND),
        }
    }
}
