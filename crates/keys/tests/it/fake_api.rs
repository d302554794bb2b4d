//! An API server that responds from a table, and records the requests that are not reads.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

use coffer_runtime::api::Api;
use kube::client::Body;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

pub(crate) const CONFIG: &str = "/apis/cluster.alauda.io/v1alpha1/etcdencryptionconfigs/default";
pub(crate) const SECRETS: &str = "/api/v1/namespaces/kube-system/secrets";

#[derive(Clone, Default)]
pub(crate) struct FakeApi {
    /// The responses by path, with or without a query. A number is the status of an error, and a string is plain
    /// text. A path without an entry gets a 404.
    pub(crate) pages: BTreeMap<String, Json>,
    /// A path whose requests never end, as when the client keeps repeating a throttled request.
    pub(crate) throttled: Option<&'static str>,
    /// Notified when such a request arrives.
    pub(crate) stalled: Arc<tokio::sync::Notify>,
    /// The statuses of the next patches, the last one first.
    pub(crate) patch_errors: Arc<Mutex<Vec<u16>>>,
    /// The path and body of each POST, PATCH, PUT and DELETE.
    pub(crate) sent: Arc<Mutex<Vec<(String, Json)>>>,
}

impl FakeApi {
    pub(crate) fn page(&mut self, path: &str) -> &mut Json {
        self.pages.entry(path.to_owned()).or_default()
    }

    pub(crate) fn api(&self) -> Api {
        let fake = self.clone();
        let service = tower::service_fn(move |request| {
            let fake = fake.clone();
            async move { Ok::<_, Infallible>(fake.respond(request).await) }
        });
        Api::new(kube::Client::new(service, "default"))
    }

    async fn respond(&self, request: http::Request<Body>) -> http::Response<Body> {
        let (head, body) = request.into_parts();
        if self.throttled == Some(head.uri.path()) {
            self.stalled.notify_one();
            std::future::pending::<()>().await;
        }

        let page = self.pages.get(&head.uri.to_string()).or(self.pages.get(head.uri.path()));
        let mut page = page.filter(|page| !page.is_null()).cloned();
        if head.method != "GET" {
            let body = serde_json::from_slice(&body.collect_bytes().await.expect("a body")).expect("JSON");
            self.sent.lock().push((head.uri.path().to_owned(), body));
            page = self.patch_errors.lock().pop().map(Json::from).or(page);
        }

        let (code, text) = match page.unwrap_or(json!(404)) {
            Json::Number(code) => {
                let reason = if code.as_u64() == Some(409) { "Conflict" } else { "Rejected" };
                let status = json!({"kind": "Status", "status": "Failure", "code": code, "reason": reason, "message": reason});
                (code.as_u64().expect("a status") as u16, status.to_string())
            }
            Json::String(text) => (200, text),
            object => (200, object.to_string()),
        };
        http::Response::builder().status(code).body(Body::from(text.into_bytes())).expect("a response")
    }
}
