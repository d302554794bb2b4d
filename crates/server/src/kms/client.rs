//! The gRPC clients for both versions of the KMS plugin protocol, over a Unix socket.
//!
//! A call retries the connection until its timeout, so a plugin may start after the server or restart.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use coffer_crypto::kms::wire::{v1, v2};
use coffer_crypto::kms::{CallError, KmsEncrypted, KmsStatus, KmsV1Service, KmsV2Service};
use coffer_store::platform::{self, UnixStream};
use coffer_types::SecretBytes;
use coffer_types::time::Clock;
use http::Uri;
use http::uri::PathAndQuery;
use hyper_util::rt::TokioIo;
use prost::Message;
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};
use tonic_prost::ProstCodec;
use tower::service_fn;

use super::calls::CallThread;
use super::endpoint::socket_name;
use super::metrics::Metrics;

/// The delay between two attempts to connect to a KMS plugin.
const RETRY: Duration = Duration::from_millis(50);

/// The connection to a KMS plugin's socket, which is established at its first use.
#[derive(Clone)]
pub(super) struct Connection {
    provider: Arc<str>,
    channel: Channel,
    timeout: Duration,
    clock: Arc<dyn Clock>,
    calls: Arc<CallThread>,
}

impl Connection {
    pub(super) fn new(
        provider: &str,
        endpoint: &str,
        timeout: Duration,
        clock: &Arc<dyn Clock>,
        calls: &Arc<CallThread>,
    ) -> Result<Self, String> {
        let socket: Arc<str> = socket_name(endpoint)?.into();
        let connect = service_fn(move |_: Uri| {
            let socket = Arc::clone(&socket);
            async move { connect(&socket).await.map(TokioIo::new) }
        });
        let runtime = calls.handle().ok_or("the client is closed")?;
        // The channel spawns its tasks on the runtime in which it is created.
        let _entered = runtime.enter();
        Ok(Self {
            provider: provider.into(),
            // Only the authority is used. Go's clients send `localhost` for a Unix socket too.
            channel: Endpoint::from_static("http://localhost").connect_with_connector_lazy(connect),
            timeout,
            clock: Arc::clone(clock),
            calls: Arc::clone(calls),
        })
    }

    /// Calls the gRPC method `path`, and blocks until it returns or the plugin's timeout passes.
    fn call<Q, R>(&self, path: &'static str, request: Q) -> Result<R, (Code, CallError)>
    where
        Q: Message + Clone + 'static,
        R: Message + Default + 'static,
    {
        let this = self.clone();
        let call = async move {
            let result = this.call_with_timeout(path, request).await;
            Ok(result.map_err(|status| (status.code(), call_error(&status))))
        };
        match self.calls.wait(call) {
            Ok(result) => result,
            Err(error) => Err((Code::Cancelled, error)),
        }
    }

    async fn call_with_timeout<Q, R>(&self, path: &'static str, request: Q) -> Result<R, Status>
    where
        Q: Message + Clone + 'static,
        R: Message + Default + 'static,
    {
        tokio::select! {
            result = self.until_connected(path, request) => result,
            () = self.clock.sleep(self.timeout) => Err(Status::deadline_exceeded("context deadline exceeded")),
        }
    }

    async fn until_connected<Q, R>(&self, path: &'static str, request: Q) -> Result<R, Status>
    where
        Q: Message + Clone + 'static,
        R: Message + Default + 'static,
    {
        loop {
            match self.call_once(path, request.clone()).await {
                // A status with a source is a transport error, not a response of the plugin. Retrying is safe,
                // because no method changes the plugin's state.
                Err(status) if std::error::Error::source(&status).is_some() => {
                    tracing::debug!(provider = %self.provider, %status, "the KMS plugin is not reached");
                    self.clock.sleep(RETRY).await;
                }
                result => return result,
            }
        }
    }

    async fn call_once<Q, R>(&self, path: &'static str, request: Q) -> Result<R, Status>
    where
        Q: Message + 'static,
        R: Message + Default + 'static,
    {
        let mut client = Grpc::new(self.channel.clone());
        client.ready().await.map_err(|error| Status::from_error(error.into()))?;
        let codec = ProstCodec::<Q, R>::default();
        let response = client.unary(Request::new(request), PathAndQuery::from_static(path), codec).await?;
        Ok(response.into_inner())
    }
}

async fn connect(socket: &str) -> std::io::Result<UnixStream> {
    #[cfg(target_os = "linux")]
    if let Some(name) = socket.strip_prefix('@') {
        use std::os::linux::net::SocketAddrExt as _;
        let address = std::os::unix::net::SocketAddr::from_abstract_name(name)?;
        let stream = std::os::unix::net::UnixStream::connect_addr(&address)?;
        stream.set_nonblocking(true)?;
        return UnixStream::from_std(stream);
    }
    platform::connect(socket.as_ref()).await
}

/// Converts a gRPC status into the error that Go's client would report.
fn call_error(status: &Status) -> CallError {
    CallError::new(code_name(status.code()), status.message())
}

fn code_name(code: Code) -> &'static str {
    match code {
        Code::Ok => "OK",
        Code::Cancelled => "Canceled",
        Code::Unknown => "Unknown",
        Code::InvalidArgument => "InvalidArgument",
        Code::DeadlineExceeded => "DeadlineExceeded",
        Code::NotFound => "NotFound",
        Code::AlreadyExists => "AlreadyExists",
        Code::PermissionDenied => "PermissionDenied",
        Code::ResourceExhausted => "ResourceExhausted",
        Code::FailedPrecondition => "FailedPrecondition",
        Code::Aborted => "Aborted",
        Code::OutOfRange => "OutOfRange",
        Code::Unimplemented => "Unimplemented",
        Code::Internal => "Internal",
        Code::Unavailable => "Unavailable",
        Code::DataLoss => "DataLoss",
        Code::Unauthenticated => "Unauthenticated",
    }
}

/// The client of a KMS v2 plugin, which records the duration of each call.
pub(super) struct ClientV2 {
    connection: Connection,
    metrics: Arc<Metrics>,
}

impl ClientV2 {
    pub(super) fn new(connection: Connection, metrics: Arc<Metrics>) -> Self {
        Self { connection, metrics }
    }

    fn call<Q, R>(&self, path: &'static str, request: Q) -> Result<R, CallError>
    where
        Q: Message + Clone + 'static,
        R: Message + Default + 'static,
    {
        let started = self.connection.clock.monotonic();
        let result = self.connection.call(path, request);
        let took = self.connection.clock.monotonic().saturating_sub(started);
        let code = result.as_ref().map_or_else(|(code, _)| *code, |_| Code::Ok);
        self.metrics.called(&self.connection.provider, path, code_name(code), took);
        result.map_err(|(_, error)| error)
    }
}

impl KmsV2Service for ClientV2 {
    fn status(&self) -> Result<KmsStatus, CallError> {
        let response: v2::StatusResponse = self.call(v2::STATUS_METHOD, v2::StatusRequest {})?;
        let v2::StatusResponse { version, healthz, key_id } = response;
        Ok(KmsStatus { version, healthz, key_id })
    }

    fn encrypt(&self, uid: &str, plaintext: &SecretBytes) -> Result<KmsEncrypted, CallError> {
        let request = v2::EncryptRequest { plaintext: plaintext.expose().to_vec(), uid: uid.to_owned() };
        let response: v2::EncryptResponse = self.call(v2::ENCRYPT_METHOD, request)?;
        let v2::EncryptResponse { ciphertext, key_id, annotations } = response;
        Ok(KmsEncrypted { ciphertext, key_id, annotations })
    }

    fn decrypt(&self, uid: &str, encrypted: &KmsEncrypted) -> Result<SecretBytes, CallError> {
        let KmsEncrypted { ciphertext, key_id, annotations } = encrypted.clone();
        let request = v2::DecryptRequest { ciphertext, uid: uid.to_owned(), key_id, annotations };
        let response: v2::DecryptResponse = self.call(v2::DECRYPT_METHOD, request)?;
        Ok(SecretBytes::new(response.plaintext))
    }
}

/// The client of a KMS v1 plugin.
pub(super) struct ClientV1 {
    connection: Connection,
    /// Whether the plugin has confirmed that it implements this version of the protocol.
    is_version_checked: AtomicBool,
}

impl ClientV1 {
    pub(super) fn new(connection: Connection) -> Self {
        Self { connection, is_version_checked: AtomicBool::new(false) }
    }

    /// Checks the plugin's protocol version, unless an earlier check has succeeded.
    fn check_version(&self) -> Result<(), CallError> {
        if self.is_version_checked.load(Ordering::Acquire) {
            return Ok(());
        }
        let request = v1::VersionRequest { version: v1::VERSION.to_owned() };
        let response: v1::VersionResponse =
            self.connection.call(v1::VERSION_METHOD, request).map_err(|(_, error)| CallError {
                text: format!("failed get version from remote KMS provider: {error}"),
            })?;
        if response.version != v1::VERSION {
            let text = format!(
                "KMS provider api version {} is not supported, only {} is supported now",
                response.version,
                v1::VERSION
            );
            return Err(CallError { text });
        }
        self.is_version_checked.store(true, Ordering::Release);
        Ok(())
    }
}

impl KmsV1Service for ClientV1 {
    fn encrypt(&self, plaintext: &SecretBytes) -> Result<Vec<u8>, CallError> {
        self.check_version()?;
        let request =
            v1::EncryptRequest { version: v1::VERSION.to_owned(), plain: plaintext.expose().to_vec() };
        let response: Result<v1::EncryptResponse, _> = self.connection.call(v1::ENCRYPT_METHOD, request);
        response.map(|response| response.cipher).map_err(|(_, error)| error)
    }

    fn decrypt(&self, ciphertext: &[u8]) -> Result<SecretBytes, CallError> {
        self.check_version()?;
        let request = v1::DecryptRequest { version: v1::VERSION.to_owned(), cipher: ciphertext.to_vec() };
        let response: Result<v1::DecryptResponse, _> = self.connection.call(v1::DECRYPT_METHOD, request);
        response.map(|response| SecretBytes::new(response.plain)).map_err(|(_, error)| error)
    }
}
