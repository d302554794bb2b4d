//! Unary gRPC calls over the HTTP client.

use coffer_http::Answer;
use coffer_types::SecretBytes;
use http::HeaderMap;
use percent_encoding::percent_decode;
use prost::Message;

use super::{HttpClient, Options, Request, Response, Tls};
use crate::contract::{ProviderContext, ProviderError, Result, config};
use crate::credentials::TokenCache;
use crate::credentials::oauth::{Grant, is_host_label};

const OK: usize = 0;
const INVALID_ARGUMENT: usize = 3;
const NOT_FOUND: usize = 5;
const PERMISSION_DENIED: usize = 7;
const RESOURCE_EXHAUSTED: usize = 8;
const UNAVAILABLE: usize = 14;
const UNAUTHENTICATED: usize = 16;
const CODE_NAMES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

/// The address of a gRPC server: a host and an optional port.
pub(crate) struct Address(String);

impl Address {
    pub(crate) fn parse(address: &str) -> Result<Self> {
        let (host, port) = address.split_once(':').unwrap_or((address, "443"));
        if host.split('.').all(is_host_label) && port.parse::<u16>().is_ok() {
            Ok(Self(address.to_owned()))
        } else {
            Err(config("an API address must have the form HOST or HOST:PORT"))
        }
    }
}

/// Calls methods over TLS. Calls are retried, so every method must be idempotent.
pub(crate) struct GrpcClient(HttpClient);

impl GrpcClient {
    /// Creates a gRPC client whose calls are counted under `provider`. `authority` is a PEM bundle that replaces the
    /// system's roots.
    pub(crate) fn new(
        context: &ProviderContext,
        provider: &'static str,
        authority: Option<Vec<u8>>,
    ) -> Result<Self> {
        let mut options = Options::from(Tls { authority, identity: None });
        options.grpc = true;
        Ok(Self(HttpClient {
            is_success: |answer| answer_code(answer) == Some(OK),
            is_transient: |answer| answer_code(answer) == Some(UNAVAILABLE),
            is_throttled: |answer| answer_code(answer) == Some(RESOURCE_EXHAUSTED),
            ..context.http(provider, options)?
        }))
    }

    /// Calls `method`, such as `package.Service/Get`, without a token.
    /// Errors omit the server's message, which could repeat a credential in the request.
    pub(crate) async fn call<M: Message + Default>(
        &self,
        address: &Address,
        method: &'static str,
        message: &impl Message,
    ) -> Result<M> {
        let mut reply = self.send(method, request(address, method, message)?).await?;
        reply.0.headers.remove("grpc-message");
        reply.message()
    }

    /// Calls `method` with the cached token, and once more if it is rejected and a login gives another.
    pub(crate) async fn call_with_token<L: Future<Output = Result<Grant>>>(
        &self,
        address: &Address,
        method: &'static str,
        message: &impl Message,
        cache: &TokenCache,
        login: impl Fn() -> L,
    ) -> Result<Reply> {
        let request = request(address, method, message)?;
        let send = |token: &SecretBytes| self.send(method, request.clone().bearer(token));
        let token = cache.get(login()).await?;
        let reply = send(&token).await?;
        if reply.code() != Some(UNAUTHENTICATED) {
            return Ok(reply);
        }
        cache.invalidate(&token).await;
        let fresh = cache.get(login()).await?;
        if fresh == token { Ok(reply) } else { send(&fresh).await }
    }

    async fn send(&self, method: &'static str, request: Request) -> Result<Reply> {
        let call = method.rsplit('.').next().unwrap_or(method);
        self.0.send(call, request).await.map(Reply)
    }
}

/// The outcome of a call, with any status.
pub(crate) struct Reply(Response);

impl Reply {
    /// Whether the service itself reported that the resource does not exist.
    pub(crate) fn is_not_found(&self) -> bool {
        self.code() == Some(NOT_FOUND) && self.0.body.is_empty()
    }

    /// The message of a successful call. The error is never [`FailureKind::NotFound`](crate::contract::FailureKind::NotFound).
    pub(crate) fn message<M: Message + Default>(&self) -> Result<M> {
        let response = &self.0;
        match self.code() {
            Some(OK) => unframe(response.body.expose())
                .and_then(|message| M::decode(message).ok())
                .ok_or_else(|| response.malformed()),
            Some(code) => Err(self.error(code)),
            None => Err(response.error("the response has no valid gRPC status")),
        }
    }

    fn code(&self) -> Option<usize> {
        status_code(self.0.status, &self.0.headers)
    }

    fn error(&self, code: usize) -> ProviderError {
        let mut text = format!("{}: {}", self.0.describe(), CODE_NAMES[code]);
        if let Some(message) = self.0.headers.get("grpc-message") {
            text =
                format!("{text}: {}", self.0.redact(&percent_decode(message.as_bytes()).decode_utf8_lossy()));
        }
        match code {
            PERMISSION_DENIED | UNAUTHENTICATED => ProviderError::auth(text),
            INVALID_ARGUMENT => ProviderError::config(text),
            _ => ProviderError::retryable(text),
        }
    }
}

fn request(Address(address): &Address, method: &str, message: &impl Message) -> Result<Request> {
    let message = SecretBytes::new(message.encode_to_vec());
    let length = u32::try_from(message.len()).map_err(|_| config("the request is too large"))?;
    let request = Request::post(format!("https://{address}/{method}")).idempotent(true);
    let request = request.header("content-type", "application/grpc").header("te", "trailers");
    Ok(request.body([&[0], &length.to_be_bytes()[..], message.expose()].concat()))
}

/// Strips gRPC's five-byte header from a response body. Returns `None` unless the body holds exactly one uncompressed
/// message.
fn unframe(body: &[u8]) -> Option<&[u8]> {
    let ([0, length @ ..], message) = body.split_first_chunk::<5>()? else { return None };
    (u32::try_from(message.len()) == Ok(u32::from_be_bytes(*length))).then_some(message)
}

fn answer_code(answer: &Answer) -> Option<usize> {
    status_code(answer.status, &answer.headers)
}

/// Returns the gRPC status of a response, if it has exactly one and that is a known code.
fn status_code(http_status: u16, headers: &HeaderMap) -> Option<usize> {
    let is_grpc =
        http_status == 200 && headers.get("content-type")?.as_bytes().starts_with(b"application/grpc");
    let mut statuses = headers.get_all("grpc-status").iter();
    let code = statuses.next()?.to_str().ok()?.parse().ok()?;
    (is_grpc && statuses.next().is_none() && code < CODE_NAMES.len()).then_some(code)
}
