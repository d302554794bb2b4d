//! Watches on etcd, each in its own gRPC stream.
//!
//! etcd can multiplex watches in one stream. With a stream for each, HTTP/2's flow control holds back only
//! the watch that is not being read, a progress report applies to exactly one watch, and dropping a stream
//! cancels its watch.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::{StreamExt, stream};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::endpoint::Endpoint;
use super::error::CallError;
use super::wire::{
    self, WatchCreateRequest, WatchKind, WatchProgressRequest, WatchRequest, WatchResponse, revision,
};
use crate::kv::{self, KvError, KvEvent, RangeRequest, RangeResponse, Revision, WatchMessage, WatchStream};

/// The capacity of a watch's request channel, which carries its creation and its progress requests. When it
/// is full, a progress request is already pending.
const REQUEST_CAPACITY: usize = 2;

/// Requests that etcd report the revision that one watch has reached, so that an idle cache learns that it is current.
pub(super) struct ProgressRequester {
    /// The first key of the watched range.
    start: Bytes,
    requests: mpsc::Sender<WatchRequest>,
}

impl ProgressRequester {
    /// Requests a progress report if the watch starts at the key `start`. A full or closed channel is
    /// ignored.
    pub(super) fn request_progress(&self, start: &Bytes) {
        if self.start != start {
            return;
        }
        let request = WatchRequest { request: Some(WatchKind::Progress(WatchProgressRequest {})) };
        let _full_or_gone = self.requests.try_send(request);
    }
}

/// Returns the request stream of a new watch, with the creation already queued, and the handle that adds to
/// it.
pub(super) fn requests(request: &kv::WatchRequest) -> (Arc<ProgressRequester>, ReceiverStream<WatchRequest>) {
    let (sender, receiver) = mpsc::channel(REQUEST_CAPACITY);
    let create = WatchCreateRequest {
        key: request.start.clone(),
        range_end: request.end.clone(),
        start_revision: request.from,
        progress_notify: request.progress,
        prev_kv: request.previous,
    };
    // The channel is empty, so there is room.
    let _room = sender.try_send(WatchRequest { request: Some(WatchKind::Create(create)) });
    let requester = ProgressRequester { start: request.start.clone(), requests: sender };
    (Arc::new(requester), ReceiverStream::new(receiver))
}

/// Interprets the first response of a watch, which confirms or rejects its creation.
pub(super) fn created(first: Option<&WatchResponse>) -> Result<WatchMessage, KvError> {
    match first {
        Some(response) if response.canceled => Err(cancelled(response)),
        Some(response) if response.created => Ok(WatchMessage::Created(revision(response.header))),
        Some(_) => Err(KvError::Other("etcd returned an unexpected watch response".into())),
        None => Err(ended()),
    }
}

/// Returns the messages of a created watch, starting with `first`. The stream owns `requester`, which keeps
/// the request stream open.
pub(super) fn run(
    first: WatchMessage,
    responses: Streaming<WatchResponse>,
    endpoint: Arc<Endpoint>,
    &kv::WatchRequest { from, progress, previous, .. }: &kv::WatchRequest,
    requester: Arc<ProgressRequester>,
) -> WatchStream {
    // etcd can send changes that precede the watch's starting point. Those before `first_wanted` are dropped.
    let first_wanted = first_revision(from, &first);
    let state = Some((responses, requester, endpoint));

    let rest = stream::unfold(state, move |state| async move {
        let (mut responses, requester, endpoint) = state?;
        loop {
            let error = match responses.message().await {
                Ok(Some(response)) if response.canceled => cancelled(&response),
                Ok(Some(response)) if !response.events.is_empty() => {
                    let mut events = Vec::from_iter(response.events.into_iter().map(KvEvent::from));
                    events.retain(|event| first_wanted <= event.kv.mod_revision);
                    if events.is_empty() {
                        continue;
                    }

                    // The first events can lack the previous values that were asked for, so those are read separately.
                    let read = |request| range(&endpoint, request);
                    if previous && let Err(error) = add_previous(&mut events, read).await {
                        return Some((Err(error), None));
                    }
                    return Some((Ok(WatchMessage::Events(events)), Some((responses, requester, endpoint))));
                }
                // A response without events reports the revision that the watch has reached.
                Ok(Some(response)) if progress && !response.created => {
                    let reached = WatchMessage::Progress(revision(response.header));
                    return Some((Ok(reached), Some((responses, requester, endpoint))));
                }
                Ok(Some(_)) => continue,
                Ok(None) => ended(),
                Err(status) => CallError::Status(status).to_kv_error(&endpoint.url),
            };

            // The error is the last item of the stream.
            return Some((Err(error), None));
        }
    });

    Box::pin(stream::iter([Ok(first)]).chain(rest).fuse())
}

/// Returns the revision of the first change to report. etcd starts a watch before it reads the revision for
/// its response, so a watch from the present can receive changes that this revision already includes.
fn first_revision(from: Revision, first: &WatchMessage) -> Revision {
    match first {
        WatchMessage::Created(revision) if from == 0 => revision + 1,
        _ => from,
    }
}

async fn range(endpoint: &Endpoint, request: RangeRequest) -> Result<RangeResponse, KvError> {
    let read = endpoint.unary("/etcdserverpb.KV/Range", wire::RangeRequest::from(&request)).await;
    let response: wire::RangeResponse =
        read.map_err(|status| CallError::Status(status).to_kv_error(&endpoint.url))?;
    Ok(response.into())
}

/// Reads the previous values that etcd has left out. etcd starts a watch before it records the request for
/// them, so the first events can lack theirs. A value that has been compacted stays absent.
async fn add_previous<F: Future<Output = Result<RangeResponse, KvError>>>(
    events: &mut [KvEvent],
    read: impl Fn(RangeRequest) -> F,
) -> Result<(), KvError> {
    for event in events {
        let had_previous = event.deleted || 1 < event.kv.version;
        if event.previous.is_some() || !had_previous {
            continue;
        }

        let start = event.kv.key.clone();
        let revision = event.kv.mod_revision - 1;
        match read(RangeRequest { start, revision, serializable: true, ..RangeRequest::default() }).await {
            Ok(mut found) => event.previous = found.items.pop(),
            Err(KvError::Compacted(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn cancelled(response: &WatchResponse) -> KvError {
    match &*response.cancel_reason {
        _ if response.compact_revision != 0 => KvError::Compacted(response.compact_revision),
        "" => ended(),
        reason => KvError::Unavailable(reason.to_owned()),
    }
}

fn ended() -> KvError {
    KvError::Unavailable("the server ended the watch".into())
}

/// Removes the watches that have ended from `requesters`, and returns the rest.
pub(super) fn running(requesters: &mut Vec<Weak<ProgressRequester>>) -> Vec<Arc<ProgressRequester>> {
    requesters.retain(|requester| 0 < requester.strong_count());
    requesters.iter().filter_map(Weak::upgrade).collect()
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;
    use crate::kv::KeyValue;

    fn at(mod_revision: i64, version: i64) -> KeyValue {
        KeyValue {
            key: "/a".into(),
            value: Bytes::new(),
            create_revision: 1,
            mod_revision,
            version,
            lease: 0,
        }
    }

    #[test]
    fn a_watch_from_the_present_starts_after_the_revision_of_its_creation() {
        assert_eq!([0, 2, 9].map(|from| first_revision(from, &WatchMessage::Created(4))), [5, 2, 9]);
    }

    #[tokio::test]
    async fn a_previous_value_that_etcd_left_out_is_read() {
        let event = |kv, previous, deleted| KvEvent { kv, previous, deleted };
        let read = |request: RangeRequest| {
            ready(match request.revision {
                2 => Err(KvError::Compacted(3)),
                3 | 5 => Ok(RangeResponse { items: vec![at(request.revision, 9)], ..Default::default() }),
                _ => Err(ended()),
            })
        };
        let mut events = [
            event(at(2, 1), None, false),
            event(at(3, 2), None, false),
            event(at(4, 3), None, false),
            event(at(5, 4), Some(at(4, 3)), false),
            event(at(6, 0), None, true),
        ];
        add_previous(&mut events, read).await.expect("only three are read");
        assert_eq!(
            events.map(|it| it.previous),
            [None, None, Some(at(3, 9)), Some(at(4, 3)), Some(at(5, 9))]
        );
        assert!(add_previous(&mut [event(at(9, 2), None, false)], read).await.is_err());
    }
}
