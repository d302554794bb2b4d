//! A script for the simulated API server, which responds from a table and records the requests that are not reads.

use std::collections::BTreeMap;
use std::sync::Arc;

use coffer_runtime::api::Api;
use coffer_sim::api::{Fault, Request, Server};
use coffer_sim::clock::SimClock;
use parking_lot::Mutex;
use serde_json::Value as Json;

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
        let script = Arc::new(move |request: &Request, body: &mut Json| fake.respond(request, body));
        Api::new(Server::new(SimClock::default()).scripted_client("keys", script))
    }

    fn respond(&self, request: &Request, body: &Json) -> Fault {
        let path = &request.path;
        if self.throttled == Some(path) {
            self.stalled.notify_one();
            return Fault::Hang { applied: false };
        }
        if request.method != "GET" {
            self.sent.lock().push((path.clone(), body.clone()));
            if let Some(code) = self.patch_errors.lock().pop() {
                return Fault::Reject(code);
            }
        }

        match self.pages.get(&format!("{path}?{}", request.query)).or(self.pages.get(path)) {
            None | Some(Json::Null) => Fault::Reject(404),
            Some(Json::Number(code)) => Fault::Reject(code.as_u64().expect("a status") as u16),
            Some(page) => Fault::Respond(page.clone()),
        }
    }
}
