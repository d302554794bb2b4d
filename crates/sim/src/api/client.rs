//! The clients of the simulated server, and the faults that a test injects between the two.

use std::io;
use std::sync::Arc;

use http::Method;
use kube::client::Body;
use serde_json::Value as Json;

use super::response::{self, Response};
use super::{Location, Request, Server};

/// The message of a [`Fault::Reject`].
pub const REJECTION: &str = "the request was rejected";

/// What happens to one request in place of its usual handling.
#[derive(Debug, Clone, PartialEq)]
pub enum Fault {
    /// The server handles the request.
    None,
    /// The request fails with this HTTP status and has no effect.
    Reject(u16),
    /// The connection is reset, and the request has no effect.
    Disconnect,
    /// The request takes effect, but the client gets a timeout.
    LoseResponse,
    /// The request seems to succeed, but has no effect.
    Swallow,
    /// The client gets this response, and the request has no effect. A string is sent as plain text.
    Respond(Json),
    /// The client waits forever.
    Hang {
        /// Whether the request takes effect.
        applied: bool,
    },
}

/// Chooses the fault of each request for a single object, and may change its body.
pub type Interceptor = Arc<dyn Fn(&Method, &Location, &mut Json) -> Fault + Send + Sync>;

impl Server {
    /// Returns a client whose requests are recorded under `name`.
    pub fn client(self: &Arc<Self>, name: &'static str) -> kube::Client {
        self.scripted_client(name, Arc::new(|_, _| Fault::None))
    }

    /// Returns a client whose requests pass through `interceptor` first, except for lists and watches.
    pub fn intercepted_client(
        self: &Arc<Self>,
        name: &'static str,
        interceptor: Interceptor,
    ) -> kube::Client {
        let script = move |request: &Request, body: &mut Json| {
            if request.reads_collection() {
                Fault::None
            } else {
                interceptor(&request.method, &request.location, body)
            }
        };
        self.scripted_client(name, Arc::new(script))
    }

    /// Returns a client for which `script` chooses the fault of every request. The server records only the requests
    /// that reach it.
    pub fn scripted_client(self: &Arc<Self>, name: &'static str, script: Script) -> kube::Client {
        let server = self.clone();
        let send = move |request| server.clone().send(name, script.clone(), request);
        kube::Client::new(tower::service_fn(send), "default")
    }

    async fn send(
        self: Arc<Self>,
        client: &'static str,
        script: Script,
        request: http::Request<Body>,
    ) -> io::Result<Response> {
        let (head, body) = request.into_parts();
        let body = body.collect_bytes().await.map_err(io::Error::other)?;
        let mut body = serde_json::from_slice(&body).unwrap_or_default();
        let request = Request::new(client, self.now(), &head);

        let fault = match script(&request, &mut body) {
            Fault::None => self.state.lock().planted_fault(&request),
            fault => fault,
        };
        let response = match fault {
            Fault::None => self.respond(request, body),
            Fault::Reject(code) => Some(response::failure(code, REJECTION)),
            Fault::Disconnect => return Err(io::ErrorKind::ConnectionReset.into()),
            Fault::LoseResponse => {
                self.respond(request, body).map(|_| response::failure(504, "the request timed out"))
            }
            Fault::Swallow => Some(response::success(&body)),
            Fault::Respond(Json::String(text)) => Some(response::text(200, text)),
            Fault::Respond(object) => Some(response::success(&object)),
            Fault::Hang { applied } => applied.then(|| self.respond(request, body)).and(None),
        };
        match response {
            Some(response) => Ok(response),
            None => std::future::pending().await,
        }
    }
}

/// Chooses the fault of each request, and may change its body.
pub type Script = Arc<dyn Fn(&Request, &mut Json) -> Fault + Send + Sync>;
