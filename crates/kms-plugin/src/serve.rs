//! Serves the KMS v2 methods `Status`, `Encrypt` and `Decrypt` over gRPC.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use coffer_crypto::kms::KmsEncrypted;
use coffer_crypto::kms::wire::v2::{
    DECRYPT_METHOD, DecryptRequest, DecryptResponse, ENCRYPT_METHOD, EncryptRequest, EncryptResponse,
    STATUS_METHOD, StatusRequest, StatusResponse,
};
use coffer_runtime::clock::SystemClock;
use coffer_runtime::health::Health;
use coffer_runtime::metrics::{Family, Registry};
use coffer_runtime::serve::accept_all;
use coffer_types::SecretBytes;
use coffer_types::time::Clock;
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::service::TowerToHyperService;
use parking_lot::Mutex;
use prost::Message;
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;
use tokio_util::io::InspectWriter;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tonic::body::Body;
use tonic::server::Grpc;
use tonic::{Code, Request, Response, Status};
use tonic_prost::ProstCodec;
use tower::service_fn;

use super::health::Monitor;
use super::resets::Resets;
use crate::backend::{Backend, BackendError};

const VERSION: &str = "v2";
const HEALTHY: &str = "ok";
/// The size limit of a request. It is generous: an API server sends little more than a 32-byte seed.
const MAX_REQUEST_BYTES: usize = 1 << 20;
/// The limit on open connections. A plugin normally serves only the API server on its own machine.
const MAX_CONNECTIONS: usize = 64;
/// The least time between two warnings about rejections of one kind. Servers retry every few seconds.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Serves `backend` on `listener` until `stop` is cancelled.
pub async fn serve(listener: UnixListener, backend: Arc<dyn Backend>, stop: CancellationToken) {
    Plugin::new(backend, Arc::new(SystemClock::new()), &Registry::default())
        .serve(listener, None, stop)
        .await;
}

/// A KMS v2 plugin for API servers, with health checks and metrics. Clones share them.
#[derive(Clone)]
pub struct Plugin {
    backend: Arc<dyn Backend>,
    clock: Arc<dyn Clock>,
    monitor: Arc<Monitor>,
    health: Arc<Health>,
    calls: Arc<Family>,
    rejections: Arc<Family>,
    /// For each reason of a rejection, the monotonic time before which it is not logged again.
    next_warnings: Arc<Mutex<HashMap<&'static str, Duration>>>,
}

impl Plugin {
    /// Creates the plugin and registers its metrics. It is not ready until a check has passed.
    pub fn new(backend: Arc<dyn Backend>, clock: Arc<dyn Clock>, metrics: &Registry) -> Self {
        let monitor = Arc::new(Monitor::new(backend.clone(), clock.clone()));
        Self {
            health: monitor.export(metrics),
            calls: metrics.counter(
                "coffer_kms_calls_total",
                "Completed calls of the plugin.",
                &["method", "result"],
            ),
            rejections: metrics.counter(
                "coffer_kms_rejections_total",
                "Rejected connections and calls.",
                &["reason"],
            ),
            next_warnings: Arc::default(),
            backend,
            clock,
            monitor,
        }
    }

    /// The checks for `/readyz`.
    pub fn health(&self) -> Arc<Health> {
        self.health.clone()
    }

    /// Encrypts and decrypts a value, as `Status` does, and returns the ID of the write key.
    pub async fn check(&self) -> Result<String, BackendError> {
        self.monitor.check().await
    }

    /// Serves until `stop` is cancelled, and waits for the open connections to end.
    ///
    /// With `only_uid`, other users' connections are rejected. An abstract socket needs that, as it has no permissions.
    pub async fn serve(self, listener: UnixListener, only_uid: Option<u32>, stop: CancellationToken) {
        let backend = self.backend.clone();
        let _maintenance = AbortOnDropHandle::new(tokio::spawn(async move { backend.maintain().await }));
        let monitor = self.monitor.clone();
        let _checks = AbortOnDropHandle::new(tokio::spawn(async move { monitor.run().await }));

        let start = |(stream, _), connections: &mut JoinSet<()>| {
            if let Some(Err(message)) = only_uid.map(|uid| check_caller(&stream, uid)) {
                self.note_rejection("uid", &message);
            } else if MAX_CONNECTIONS <= connections.len() {
                self.note_rejection(
                    "connections",
                    &format!("rejected a connection: {MAX_CONNECTIONS} are open"),
                );
            } else {
                connections.spawn(self.clone().serve_connection(stream, stop.clone()));
            }
        };
        // A connection beyond the limit is rejected, and does not wait.
        let mut connections = accept_all(|| listener.accept(), usize::MAX, &*self.clock, &stop, start).await;
        while connections.join_next().await.is_some() {}
    }

    async fn serve_connection(self, stream: UnixStream, stop: CancellationToken) {
        let service = TowerToHyperService::new(Service(self.clone()));
        let mut resets = Resets::default();
        let stream = InspectWriter::new(stream, move |written: &[u8]| {
            if resets.found_in(written) {
                self.note_rejection(
                    "malformed",
                    "rejected a malformed call. kube-apiserver 1.29 to 1.31 needs an abstract socket: use \
                     unix:///@coffer-kms both for --listen and as the provider's endpoint",
                );
            }
        });

        let connection = hyper::server::conn::http2::Builder::new(TokioExecutor::new())
            .serve_connection(TokioIo::new(stream), service);
        let mut connection = std::pin::pin!(connection);
        let ended = tokio::select! {
            ended = connection.as_mut() => ended,
            () = stop.cancelled() => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        };

        if let Err(error) = ended {
            tracing::debug!(%error, "a connection ended");
        }
    }

    /// Counts a rejected connection or call, and logs `message` unless one for this reason was logged recently.
    fn note_rejection(&self, reason: &'static str, message: &str) {
        self.rejections.increment(&[reason]);
        let now = self.clock.monotonic();
        let mut next_warnings = self.next_warnings.lock();
        let next = next_warnings.entry(reason).or_default();
        if *next <= now {
            *next = now + WARNING_INTERVAL;
            tracing::warn!("{message}");
        }
    }

    fn count<T>(&self, method: &str, result: Result<T, BackendError>) -> Result<T, BackendError> {
        self.calls.increment(&[method, if result.is_ok() { "success" } else { "failure" }]);
        result
    }
}

fn check_caller(stream: &UnixStream, allowed: u32) -> Result<(), String> {
    match stream.peer_cred().map(|caller| caller.uid()) {
        Ok(uid) if uid == allowed => Ok(()),
        Ok(uid) => Err(format!(
            "rejected a caller with UID {uid}: an abstract socket serves only the plugin's UID, {allowed}"
        )),
        Err(error) => Err(format!("rejected a caller whose UID is unknown: {error}")),
    }
}

#[derive(Clone)]
struct Service(Plugin);

impl tower::Service<http::Request<Incoming>> for Service {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Incoming>) -> Self::Future {
        let plugin = self.0.clone();
        Box::pin(async move {
            Ok(match request.uri().path() {
                STATUS_METHOD => unary(request, move |message| plugin.clone().status(message)).await,
                ENCRYPT_METHOD => unary(request, move |message| plugin.clone().encrypt(message)).await,
                DECRYPT_METHOD => unary(request, move |message| plugin.clone().decrypt(message)).await,
                path => Status::unimplemented(format!("unknown method {path}")).into_http(),
            })
        })
    }
}

/// Handles a unary gRPC call: decodes the request, passes it to `method`, and encodes the response.
async fn unary<In, Out, F>(
    request: http::Request<Incoming>,
    method: impl Fn(In) -> F + Clone + Send + 'static,
) -> http::Response<Body>
where
    In: Message + Default + 'static,
    Out: Message + Default + 'static,
    F: Future<Output = Result<Out, Status>> + Send + 'static,
{
    let method = service_fn(move |request: Request<In>| {
        let response = method(request.into_inner());
        async move { response.await.map(Response::new) }
    });
    Grpc::new(ProstCodec::<Out, In>::default())
        .max_decoding_message_size(MAX_REQUEST_BYTES)
        .unary(method, request)
        .await
}

impl Plugin {
    /// Reports a failure in `healthz` and never as an error, so that a server can tell an unhealthy backend from a
    /// plugin that is down.
    async fn status(self, _: StatusRequest) -> Result<StatusResponse, Status> {
        let (healthz, key_id) = match self.count("Status", self.monitor.status().await) {
            Ok(key_id) => (HEALTHY.to_owned(), key_id),
            Err(error) => (error.to_string(), self.monitor.key_id_while_unhealthy()),
        };
        Ok(StatusResponse { version: VERSION.to_owned(), healthz, key_id })
    }

    async fn encrypt(self, request: EncryptRequest) -> Result<EncryptResponse, Status> {
        let EncryptRequest { plaintext, uid } = request;
        let plaintext = SecretBytes::new(plaintext);
        let encrypted = self
            .count("Encrypt", self.backend.encrypt(&plaintext).await)
            .map_err(|error| failure_status("Encrypt", &uid, &error))?;
        let KmsEncrypted { ciphertext, key_id, annotations } = encrypted;
        Ok(EncryptResponse { ciphertext, key_id, annotations })
    }

    async fn decrypt(self, request: DecryptRequest) -> Result<DecryptResponse, Status> {
        let DecryptRequest { ciphertext, uid, key_id, annotations } = request;
        let encrypted = KmsEncrypted { ciphertext, key_id, annotations };
        let plaintext = self
            .count("Decrypt", self.backend.decrypt(&encrypted).await)
            .map_err(|error| failure_status("Decrypt", &uid, &error))?;
        Ok(DecryptResponse { plaintext: plaintext.expose().to_vec() })
    }
}

/// Logs a failed call, and converts its error to a gRPC status.
fn failure_status(method: &'static str, uid: &str, error: &BackendError) -> Status {
    tracing::warn!(method, uid, %error, "a call failed");
    let code = match error {
        BackendError::Denied(_) => Code::PermissionDenied,
        BackendError::Unavailable(_) => Code::Unavailable,
        BackendError::NoSuchKey(_) => Code::FailedPrecondition,
        BackendError::Invalid(_) => Code::InvalidArgument,
    };
    Status::new(code, error.to_string())
}
