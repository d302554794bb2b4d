//! The three methods over gRPC.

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
use super::{Backend, BackendError};

const VERSION: &str = "v2";
const WELL: &str = "ok";
/// Far more than a seed, which is 32 bytes, and what one server has on its way.
const LARGEST_REQUEST: usize = 1 << 20;
/// How many servers may be connected: one plugin serves the server beside it, or a few in a test.
const MOST_CONNECTIONS: usize = 64;
/// The least time between two warnings about rejections of one kind. Servers retry every few seconds.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Answers on `listener` until `stop`.
pub async fn serve(listener: UnixListener, backend: Arc<dyn Backend>, stop: CancellationToken) {
    Plugin::new(backend, Arc::new(SystemClock::new()), &Registry::default())
        .serve(listener, None, stop)
        .await;
}

/// A plugin with health checks and metrics. Clones share them.
#[derive(Clone)]
#[non_exhaustive]
pub struct Plugin {
    backend: Arc<dyn Backend>,
    clock: Arc<dyn Clock>,
    monitor: Arc<Monitor>,
    health: Arc<Health>,
    calls: Arc<Family>,
    rejections: Arc<Family>,
    /// By the reason of a rejection, in monotonic time.
    next_warnings: Arc<Mutex<HashMap<&'static str, Duration>>>,
}

impl Plugin {
    /// Registers its metrics. It is not ready until a check has passed.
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

    /// Serves until `stop`. An abstract socket has no permissions, so it needs `only_uid`.
    pub async fn serve(self, listener: UnixListener, only_uid: Option<u32>, stop: CancellationToken) {
        let backend = self.backend.clone();
        let _maintenance = AbortOnDropHandle::new(tokio::spawn(async move { backend.maintain().await }));
        let monitor = self.monitor.clone();
        let _checks = AbortOnDropHandle::new(tokio::spawn(async move { monitor.run().await }));
        let mut connections = JoinSet::new();
        loop {
            let stream = tokio::select! {
                () = stop.cancelled() => break,
                Some(_) = connections.join_next() => continue,
                accepted = listener.accept() => match accepted {
                    Ok((stream, _)) => stream,
                    Err(error) => {
                        // Out of descriptors, most likely: waiting for one to end is all that helps.
                        tracing::warn!(%error, "a connection could not be accepted");
                        connections.join_next().await;
                        continue;
                    }
                },
            };
            if let Some(Err(message)) = only_uid.map(|uid| check_caller(&stream, uid)) {
                self.note_rejection("uid", &message);
            } else if MOST_CONNECTIONS <= connections.len() {
                self.note_rejection(
                    "connections",
                    &format!("rejected a connection: {MOST_CONNECTIONS} are open"),
                );
            } else {
                connections.spawn(self.clone().serve_connection(stream, stop.clone()));
            }
        }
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
                STATUS_METHOD => answer(request, move |asked| plugin.clone().status(asked)).await,
                ENCRYPT_METHOD => answer(request, move |asked| plugin.clone().encrypt(asked)).await,
                DECRYPT_METHOD => answer(request, move |asked| plugin.clone().decrypt(asked)).await,
                path => Status::unimplemented(format!("unknown method {path}")).into_http(),
            })
        })
    }
}

/// Decodes the question, asks `method`, encodes the answer.
async fn answer<Q, A, F>(
    request: http::Request<Incoming>,
    method: impl Fn(Q) -> F + Clone + Send + 'static,
) -> http::Response<Body>
where
    Q: Message + Default + 'static,
    A: Message + Default + 'static,
    F: Future<Output = Result<A, Status>> + Send + 'static,
{
    let method = service_fn(move |request: Request<Q>| {
        let answered = method(request.into_inner());
        async move { answered.await.map(Response::new) }
    });
    Grpc::new(ProstCodec::<A, Q>::default())
        .max_decoding_message_size(LARGEST_REQUEST)
        .unary(method, request)
        .await
}

impl Plugin {
    /// Always an answer: a server that gets none cannot tell a sick backend from a dead plugin.
    async fn status(self, _: StatusRequest) -> Result<StatusResponse, Status> {
        let (healthz, key_id) = match self.count("Status", self.monitor.status().await) {
            Ok(key_id) => (WELL.to_owned(), key_id),
            Err(error) => (error.to_string(), self.monitor.key_id_while_unhealthy()),
        };
        Ok(StatusResponse { version: VERSION.to_owned(), healthz, key_id })
    }

    async fn encrypt(self, request: EncryptRequest) -> Result<EncryptResponse, Status> {
        let EncryptRequest { plaintext, uid } = request;
        let plaintext = SecretBytes::new(plaintext);
        let encrypted = self
            .count("Encrypt", self.backend.encrypt(&plaintext).await)
            .map_err(|error| refused("Encrypt", &uid, &error))?;
        let KmsEncrypted { ciphertext, key_id, annotations } = encrypted;
        Ok(EncryptResponse { ciphertext, key_id, annotations })
    }

    async fn decrypt(self, request: DecryptRequest) -> Result<DecryptResponse, Status> {
        let DecryptRequest { ciphertext, uid, key_id, annotations } = request;
        let encrypted = KmsEncrypted { ciphertext, key_id, annotations };
        let plaintext = self
            .count("Decrypt", self.backend.decrypt(&encrypted).await)
            .map_err(|error| refused("Decrypt", &uid, &error))?;
        Ok(DecryptResponse { plaintext: plaintext.expose().to_vec() })
    }
}

fn refused(method: &'static str, uid: &str, error: &BackendError) -> Status {
    tracing::warn!(method, uid, %error, "a call failed");
    let code = match error {
        BackendError::Denied(_) => Code::PermissionDenied,
        BackendError::Unavailable(_) => Code::Unavailable,
        BackendError::NoSuchKey(_) => Code::FailedPrecondition,
        BackendError::Invalid(_) => Code::InvalidArgument,
    };
    Status::new(code, error.to_string())
}
