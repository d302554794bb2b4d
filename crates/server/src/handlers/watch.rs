//! WATCH: streams events as frames. An event is encoded once for all watchers of the same format.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use coffer_store::registry::{Event, EventStream, EventType, WatchOptions};
use coffer_types::Status;
use coffer_types::time::Sleep;
use futures::stream::FuturesUnordered;
use futures::{Stream, StreamExt as _};
use http::Response;
use http::header::{CONTENT_TYPE, HeaderValue};
use http_body::Frame;
use http_body_util::BodyExt as _;
use tokio_tungstenite::tungstenite::{Message, Utf8Bytes};

use super::call::Call;
use super::options::{ListOptions, revision};
use super::selection::Selection;
use super::table;
use crate::body::{Body, BoxError};
use crate::negotiate::{self, Accepted, Media, MetaVersion, Offers, Shape};
use crate::resources::Resource;
use crate::websocket::{self, Handshake};
use crate::wire;

/// The shortest duration of a watch without a timeout. As upstream, each gets a random one between this and twice
/// this.
const MIN_WATCH: Duration = Duration::from_secs(1800);

/// The size up to which frames that are ready together are sent as one chunk.
const BATCH_BYTES: usize = 64 * 1024;

/// Starts a watch, and streams its events over HTTP or a WebSocket.
pub(super) async fn handle(call: &mut Call, resource: &Arc<Resource>) -> Result<Response<Body>, Status> {
    let accepted = negotiate::accept_stream(&call.headers, resource.info.behaviour.offers)?;
    let options = ListOptions::parse(&call.query, true)?;

    // For a Table, the client chooses how much of its object each row carries.
    let include = match accepted.shape {
        Shape::Table(_) => table::Include::parse(&call.query)?,
        _ => table::Include::Metadata,
    };
    let selection = Selection::parse(&options, resource)?;
    let from = revision(&options.resource_version).map_err(Status::plain)?;
    // `/watch/…/NAME` is a watch of one object.
    let name_in_path = call.info.parts.get(1).filter(|_| call.info.path.contains("/watch/")).cloned();

    // The default timeout is random, so that clients do not all reconnect at once.
    let timeout = match options.timeout {
        Some(timeout) => timeout,
        None => MIN_WATCH + MIN_WATCH.mul_f64(random_fraction(call)?),
    };
    let handshake = if websocket::is_requested(&call.headers) {
        Some(Handshake::new(&call.headers, call.upgrade.take())?)
    } else {
        None
    };

    let from_now = from.is_none_or(|from| from == 0);
    // Without a `resourceVersion`, the existing objects are sent first, as with `sendInitialEvents`.
    let initial = options.send_initial_events.or(from_now.then_some(true));
    let stream = resource
        .registry()?
        .watch(WatchOptions {
            namespace: call.storage_namespace(resource),
            name: name_in_path.or_else(|| selection.name()),
            from,
            send_initial_events: initial,
            bookmarks: options.bookmarks,
            timeout: Some(timeout),
            is_read_on_demand: false,
            predicate: selection.into_predicate(),
        })
        .await?;

    // `frames` is the stream of encoded events. Its gauge counts the watch in the metrics while it lasts.
    let clock = &call.server.clock;
    let encoder = Encoder {
        resource: Arc::clone(resource),
        accepted,
        include,
        columns_sent: false,
        clock: Arc::clone(clock),
    };
    let frames =
        EventFrames { stream, encoder, closed: false, _gauge: call.server.metrics.watcher(resource) };
    // The watch ends at its timeout or at shutdown. That of a custom resource also ends when its CRD is removed or gets
    // a new spec.
    let retired = resource.retired.as_ref().unwrap_or(&call.server.stop);
    let mut ends =
        FuturesUnordered::from_iter([clock.sleep(timeout), Box::pin(retired.clone().cancelled_owned())]);

    if let Some(handshake) = handshake {
        let messages = frames.map(move |frame| message(accepted.media, frame));
        let end = async move {
            ends.next().await;
        };
        return Ok(handshake.accept(messages, end, Arc::clone(clock)));
    }
    let mut response = Response::new(WatchBody { frames, ends }.boxed_unsync());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(accepted.media.stream_name()));
    Ok(response)
}

/// One event as a WebSocket message: text for JSON, and binary without the length prefix for protobuf.
fn message(media: Media, frame: Bytes) -> Message {
    if media == Media::Protobuf {
        return Message::Binary(frame.slice(size_of::<u32>()..));
    }
    // Stored JSON that another program has written may be invalid UTF-8, which a text message must not be.
    let text = Utf8Bytes::try_from(frame.clone());
    Message::Text(text.unwrap_or_else(|_| String::from_utf8_lossy(&frame).into_owned().into()))
}

/// Returns a random number in [0, 1), with which the timeouts of watches are spread.
fn random_fraction(call: &Call) -> Result<f64, Status> {
    let mut bytes = [0_u8; 2];
    call.server.random.fill(&mut bytes).map_err(Status::internal)?;
    Ok(f64::from(u16::from_be_bytes(bytes)) / 65_536.0)
}

/// Encodes the events of one watch as frames.
struct Encoder {
    resource: Arc<Resource>,
    accepted: Accepted,
    include: table::Include,
    /// Whether an event has been sent. In a watch of Tables, only the first carries the column definitions.
    columns_sent: bool,
    clock: Arc<dyn coffer_types::time::Clock>,
}

impl Encoder {
    /// Returns the slot in which an event caches its encoding in this watch's format, so that watchers share it.
    /// Returns `None` if this format is not cached.
    fn format(&self) -> Option<usize> {
        if !self.resource.wire.shares_events() {
            return None;
        }
        let media = match self.accepted.media {
            Media::Json => 0,
            Media::Protobuf => 1,
            Media::Yaml => return None,
        };
        match self.accepted.shape {
            Shape::Object => Some(media),
            Shape::Partial(MetaVersion::V1) | Shape::PartialList(MetaVersion::V1) => Some(2 + media),
            Shape::Table(MetaVersion::V1)
                if self.columns_sent && self.include == table::Include::Metadata && media == 0 =>
            {
                Some(4)
            }
            _ => None,
        }
    }

    fn frame(&mut self, event: &Event) -> Bytes {
        let frame = match self.format() {
            Some(format) => event.frames.get_or_encode(format, || self.encode(event)),
            None => self.encode(event),
        };
        self.columns_sent = true;
        frame
    }

    fn encode(&self, event: &Event) -> Bytes {
        let object = match &event.object {
            None => self.bookmark(event),
            Some(stored) => match self.accepted.shape {
                Shape::Object => self.resource.wire.event_object(stored, self.accepted.media),
                Shape::Partial(version) | Shape::PartialList(version) => {
                    self.resource.wire.partial(stored, version, self.accepted.media)
                }
                Shape::Table(version) => table::of_event(
                    &self.resource,
                    stored,
                    version,
                    self.include,
                    self.accepted.media,
                    !self.columns_sent,
                    self.clock.now(),
                ),
            },
        };
        match object {
            Ok(object) => wire::event_frame(self.accepted.media, event_name(event.event_type), &object),
            Err(status) => self.error(&status),
        }
    }

    fn bookmark(&self, event: &Event) -> Result<Vec<u8>, Status> {
        let info = &self.resource.info;
        match self.accepted.shape {
            Shape::Table(version) => table::bookmark(
                &self.resource,
                event,
                version,
                self.accepted.media,
                !self.columns_sent,
                self.clock.now(),
            ),
            Shape::Partial(version) | Shape::PartialList(version) => wire::bookmark(
                version.api_version(),
                "PartialObjectMetadata",
                event.revision,
                event.initial_events_end,
                None,
                self.accepted.media,
            ),
            Shape::Object => wire::bookmark(
                &info.api_version(),
                &info.kind,
                event.revision,
                event.initial_events_end,
                (info.behaviour.offers != Offers::Custom).then_some(&self.resource.wire),
                self.accepted.media,
            ),
        }
    }

    fn error(&self, status: &Status) -> Bytes {
        let object = wire::encode_status(&status.to_value(), self.accepted.media);
        wire::event_frame(self.accepted.media, "ERROR", &object)
    }
}

fn event_name(event_type: EventType) -> &'static str {
    match event_type {
        EventType::Added => "ADDED",
        EventType::Modified => "MODIFIED",
        EventType::Deleted => "DELETED",
        EventType::Bookmark => "BOOKMARK",
    }
}

/// The frames of a watch, one for each event. An error event is the last.
struct EventFrames {
    stream: EventStream,
    encoder: Encoder,
    closed: bool,
    /// Counts this watch as long as it is open.
    _gauge: crate::metrics::WatcherGauge,
}

impl Stream for EventFrames {
    type Item = Bytes;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Bytes>> {
        if self.closed {
            return Poll::Ready(None);
        }
        let next = ready!(self.stream.as_mut().poll_next(context));
        self.closed = !matches!(next, Some(Ok(_)));
        Poll::Ready(next.map(|event| match event {
            Ok(event) => self.encoder.frame(&event),
            Err(status) => self.encoder.error(&status),
        }))
    }
}

/// The body of a watch over plain HTTP.
struct WatchBody {
    frames: EventFrames,
    /// The futures that end the watch: its timeout, and the server's shutdown or a change of the CRD's spec. In this
    /// set they are polled only when they are woken. Polling them after every event would make all watches contend
    /// for the same two locks.
    ends: FuturesUnordered<Sleep>,
}

impl http_body::Body for WatchBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let first = match self.frames.poll_next_unpin(context) {
            Poll::Ready(Some(frame)) => frame,
            Poll::Ready(None) => return Poll::Ready(None),
            Poll::Pending => return self.ends.poll_next_unpin(context).map(|_| None),
        };

        // A lone event, the usual case, is not copied.
        let mut batch = BytesMut::new();
        while batch.len() < BATCH_BYTES
            && let Poll::Ready(Some(frame)) = self.frames.poll_next_unpin(context)
        {
            if batch.is_empty() {
                batch.extend_from_slice(&first);
            }
            batch.extend_from_slice(&frame);
        }
        Poll::Ready(Some(Ok(Frame::data(if batch.is_empty() { first } else { batch.freeze() }))))
    }
}
