//! The server's side of a WebSocket that only sends, as a watch does.
//!
//! The handshake has the rules of `golang.org/x/net/websocket`, which kube-apiserver uses. These cases differ:
//!
//! | Case | Upstream | Coffer |
//! |---|---|---|
//! | a message from the client | is discarded | ends the watch if it has over 64 KiB |
//! | a rejection | is plain text | is a Status |
//! | a token beside other credentials | counts as a subprotocol | is never passed on |

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use coffer_types::Status;
use coffer_types::time::Clock;
use futures::{SinkExt as _, Stream, StreamExt as _};
use http::header::{
    CONNECTION, ORIGIN, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL,
    SEC_WEBSOCKET_VERSION, UPGRADE,
};
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::io::AsyncWriteExt as _;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_util::sync::CancellationToken;

use crate::body::{self, Body};

/// The start of the subprotocol that carries a bearer token, for clients that cannot set headers.
const TOKEN_PROTOCOL: &str = "base64url.bearer.authorization.k8s.io.";

/// The largest message that a WebSocket client may send. Its messages are discarded.
const MAX_INCOMING: usize = 64 * 1024;

/// The size of the buffer that each connection keeps for pings and the closing handshake.
const READ_BUFFER: usize = 512;

/// How long a client has to read the last messages and to acknowledge the close.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether a request wants to become a WebSocket.
pub(crate) fn is_requested(headers: &HeaderMap) -> bool {
    let is_websocket =
        headers.get(UPGRADE).is_some_and(|it| it.as_bytes().eq_ignore_ascii_case(b"websocket"));
    is_websocket && items(headers, CONNECTION).any(|option| option.eq_ignore_ascii_case("upgrade"))
}

/// The subprotocols that a client offers, without the one that carries its token.
pub(crate) fn protocols(headers: &HeaderMap) -> Vec<&str> {
    items(headers, SEC_WEBSOCKET_PROTOCOL).filter(|protocol| !protocol.starts_with(TOKEN_PROTOCOL)).collect()
}

/// The value of `Sec-WebSocket-Protocol` that names these subprotocols, if there are any.
pub(crate) fn header_value(protocols: &[&str]) -> Option<HeaderValue> {
    HeaderValue::from_str(&protocols.join(", ")).ok().filter(|value| !value.is_empty())
}

/// The items of a header that is a comma-separated list.
fn items(headers: &HeaderMap, name: http::HeaderName) -> impl Iterator<Item = &str> {
    let lines = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    lines.flat_map(|line| line.split(',')).map(str::trim).filter(|item| !item.is_empty())
}

/// Attached to the 101 response of a WebSocket. Its token is cancelled when the WebSocket closes, which ends the
/// request's audit entry.
#[derive(Clone)]
pub(crate) struct Closed(pub(crate) CancellationToken);

/// A valid request for a WebSocket.
pub(crate) struct Handshake {
    upgrade: OnUpgrade,
    response_headers: HeaderMap,
}

impl Handshake {
    /// Validates a request to open a WebSocket. No error quotes a header, because a subprotocol can be a mistyped
    /// token.
    pub(crate) fn new(headers: &HeaderMap, upgrade: Option<OnUpgrade>) -> Result<Self, Status> {
        let upgrade = upgrade.ok_or_else(|| Status::bad_request("a WebSocket needs HTTP/1.1"))?;
        let key = headers.get(SEC_WEBSOCKET_KEY).filter(|key| !key.is_empty());
        let key = key.ok_or_else(|| Status::bad_request("the header Sec-WebSocket-Key is missing"))?;
        if headers.get(SEC_WEBSOCKET_VERSION).is_none_or(|version| version != "13") {
            return Err(Status::bad_request("the header Sec-WebSocket-Version must be 13"));
        }
        if headers.get(ORIGIN).is_none_or(|origin| origin.is_empty() || origin == "null") {
            return Err(Status::new(403, "Forbidden", "a watch over WebSocket needs an Origin header"));
        }

        let protocols = protocols(headers);
        if protocols.len() > 1 {
            return Err(Status::bad_request("a watch over WebSocket takes one subprotocol besides a token"));
        }

        let accept = HeaderValue::from_str(&derive_accept_key(key.as_bytes())).map_err(Status::internal)?;
        let mut response_headers = HeaderMap::new();
        response_headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
        response_headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        response_headers.insert(SEC_WEBSOCKET_ACCEPT, accept);
        if let Some(protocol) = header_value(&protocols) {
            response_headers.insert(SEC_WEBSOCKET_PROTOCOL, protocol);
        }
        Ok(Self { upgrade, response_headers })
    }

    /// Returns the 101 response. A task then sends `messages` until they end, `end` completes or the client leaves.
    pub(crate) fn accept(
        self,
        messages: impl Stream<Item = Message> + Send + 'static,
        end: impl Future<Output = ()> + Send + 'static,
        clock: Arc<dyn Clock>,
    ) -> Response<Body> {
        let Self { upgrade, response_headers } = self;
        let closed = CancellationToken::new();
        let open = closed.clone().drop_guard();
        tokio::spawn(async move {
            serve(upgrade, messages, end, &*clock).await;
            drop(open);
        });

        let mut response = Response::new(body::full(""));
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        *response.headers_mut() = response_headers;
        response.extensions_mut().insert(Closed(closed));
        response
    }
}

/// Sends `messages` over the upgraded connection, and then performs the closing handshake.
///
/// Errors are not logged: each means that the client has left, and some contain the message that was not sent.
async fn serve(
    upgrade: OnUpgrade,
    messages: impl Stream<Item = Message>,
    end: impl Future<Output = ()>,
    clock: &dyn Clock,
) {
    let Ok(connection) = upgrade.await else { return };
    let config = WebSocketConfig::default()
        .read_buffer_size(READ_BUFFER)
        .max_frame_size(Some(MAX_INCOMING))
        .max_message_size(Some(MAX_INCOMING));
    let mut connection = TokioIo::new(connection);
    let socket = WebSocketStream::from_raw_socket(&mut connection, Role::Server, Some(config)).await;
    let (mut outgoing, mut incoming) = socket.split();

    {
        // Send until the messages end, the client leaves or `end` completes.
        let mut messages = pin!(messages.map(Ok));
        tokio::select! {
            _ = outgoing.send_all(&mut messages) => {}
            () = discard(&mut incoming) => {}
            () = end => {}
        }
    }

    // Send a close frame, and wait a limited time for the client's.
    let close = async move {
        let frame = CloseFrame { code: CloseCode::Normal, reason: "".into() };
        if outgoing.send(Message::Close(Some(frame))).await.is_ok() {
            discard(&mut incoming).await;
        }
    };
    tokio::select! {
        () = close => {}
        () = clock.sleep(CLOSE_TIMEOUT) => return,
    }

    // Shut the connection down, which flushes it. The library writes its reply to a client's close without flushing.
    tokio::select! {
        _ = connection.shutdown() => {}
        () = clock.sleep(CLOSE_TIMEOUT) => {}
    }
}

/// Reads until the connection ends. Reading is what makes the library reply to pings and to a close.
async fn discard<E>(incoming: &mut (impl Stream<Item = Result<Message, E>> + Unpin)) {
    while let Some(Ok(_)) = incoming.next().await {}
}
