//! Keeps a request's slot and deadline in force while its response is being sent.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use coffer_types::time::Clock;
use http::Response;
use http_body::{Body as _, Frame, SizeHint};
use http_body_util::BodyExt as _;
use tokio::sync::OwnedSemaphorePermit;

use crate::body::{Body, BoxError};
use crate::respond::Unlimited;

/// The size into which larger frames of a response body are split, because the connection would buffer a frame of any
/// size.
const FRAME: usize = 64 * 1024;

/// An extension of a response: the monotonic time at which the connection stops sending its body.
#[derive(Clone, Copy)]
pub(super) struct SendDeadline(pub(super) Duration);

/// Makes the body of `response` hold `slot`, its permit under the limit on requests in flight, until it has been sent,
/// and fail at `deadline`.
///
/// A body that fits into one frame goes straight into the connection's buffer, and needs neither.
pub(super) fn limit(
    mut response: Response<Body>,
    slot: Option<OwnedSemaphorePermit>,
    deadline: Duration,
    clock: &Arc<dyn Clock>,
) -> Response<Body> {
    let is_small = response.body().size_hint().upper().is_some_and(|size| size <= FRAME as u64);
    if is_small || response.extensions().get::<Unlimited>().is_some() {
        return response;
    }

    response.extensions_mut().insert(SendDeadline(deadline));
    let clock = Arc::clone(clock);
    response.map(|body| LimitedBody { body, rest: Bytes::new(), deadline, clock, _slot: slot }.boxed_unsync())
}

struct LimitedBody {
    body: Body,
    /// What is left of the last frame of `body`.
    rest: Bytes,
    deadline: Duration,
    clock: Arc<dyn Clock>,
    _slot: Option<OwnedSemaphorePermit>,
}

impl http_body::Body for LimitedBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        if self.deadline <= self.clock.monotonic() {
            return Poll::Ready(Some(Err("the response was not sent within the request's timeout".into())));
        }

        if self.rest.is_empty() {
            let Some(frame) = ready!(Pin::new(&mut self.body).poll_frame(context)?) else {
                return Poll::Ready(None);
            };
            match frame.into_data() {
                Ok(data) => self.rest = data,
                Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
            }
        }
        // Cutting a frame that is only a little too large would leave a tiny one.
        let length = if self.rest.len() < 2 * FRAME { self.rest.len() } else { FRAME };
        Poll::Ready(Some(Ok(Frame::data(self.rest.split_to(length)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        match self.body.size_hint().exact() {
            Some(size) => SizeHint::with_exact(size + self.rest.len() as u64),
            None => SizeHint::default(),
        }
    }
}
