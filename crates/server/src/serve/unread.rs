//! Discards the request body that an early error leaves unread.
//!
//! Otherwise hyper closes an HTTP/1.1 connection without announcing it, which fails the client's next request,
//! or resets the HTTP/2 stream, which makes some clients drop the response.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use coffer_types::time::Clock;
use http::header::{CONNECTION, EXPECT};
use http::{HeaderMap, HeaderValue, Request, Version};
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use tokio::sync::oneshot;

use super::linger::{LINGER, LINGER_BYTES};
use crate::body::{self, Body};

/// Receives a request's body if the handler drops it before its end, so that the rest can be discarded and the
/// connection stays usable.
pub(super) struct Unread {
    body: oneshot::Receiver<Incoming>,
    is_http1: bool,
    /// Whether the client waits for `100 Continue`. Reading would send that, and so request a body that is not needed.
    awaits_continue: bool,
}

/// Wraps a request's body, so that whatever the handler leaves unread can be discarded afterwards. Returns no
/// [`Unread`] for a request without a body.
pub(super) fn track(request: Request<Incoming>) -> (Request<Body>, Option<Unread>) {
    if request.body().is_end_stream() {
        return (request.map(body::incoming), None);
    }
    let (sender, receiver) = oneshot::channel();
    let unread = Unread {
        body: receiver,
        is_http1: request.version() != Version::HTTP_2,
        awaits_continue: request.headers().contains_key(EXPECT),
    };
    (request.map(|body| body::incoming(Tracked(Some((body, sender))))), Some(unread))
}

impl Unread {
    /// Discards the part of the request's body that the handler left unread. If it is too long or too slow, adds
    /// `Connection: close` to an HTTP/1.1 `response`.
    pub(super) async fn discard(mut self, response: &mut HeaderMap, clock: &dyn Clock) {
        let Ok(body) = self.body.try_recv() else { return };
        let is_complete = !self.awaits_continue
            && tokio::select! {
                is_complete = read_to_end(body) => is_complete,
                () = clock.sleep(LINGER) => false,
            };
        if self.is_http1 && !is_complete {
            response.insert(CONNECTION, HeaderValue::from_static("close"));
        }
    }
}

async fn read_to_end(body: Incoming) -> bool {
    let mut body = Limited::new(body, LINGER_BYTES);
    while let Some(frame) = body.frame().await {
        if frame.is_err() {
            return false;
        }
    }
    true
}

/// A request body that passes itself to [`Unread`] if it is dropped before its end. It is `None` after its end.
struct Tracked(Option<(Incoming, oneshot::Sender<Incoming>)>);

impl http_body::Body for Tracked {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let Some((body, _)) = &mut self.0 else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(&mut *body).poll_frame(context));
        if !matches!(frame, Some(Ok(_))) || body.is_end_stream() {
            self.0 = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_none()
    }
}

impl Drop for Tracked {
    fn drop(&mut self) {
        if let Some((body, sender)) = self.0.take() {
            // This fails if the response has already started.
            let _ = sender.send(body);
        }
    }
}
