//! The body of a large list, which is encoded and compressed in chunks, as fast as the client reads it.
//!
//! A list of any size therefore needs the memory of only a few chunks, and no request occupies a thread for the whole
//! encoding.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use coffer_types::Status;
use http_body::Frame;

use crate::body::BoxError;
use crate::gzip::Encoder;
use crate::list_batches::Batches;
use crate::wire::TranscodedList;

/// The size of a chunk of a streamed list. The allocator would request each larger one from the operating system and
/// return it again.
const CHUNK: usize = 64 * 1024;

/// Produces the bytes of a large list.
pub(crate) enum ListWriter {
    /// Converts the stored bytes directly to the response's format, without decoding the objects.
    Transcoded(TranscodedList),
    /// Renders a few items at a time in JSON or YAML, for a list that cannot be converted directly from its stored
    /// bytes.
    Batched(Batches),
}

impl ListWriter {
    /// Appends about one chunk to `out`, and returns whether anything is left.
    pub(crate) fn write(&mut self, out: &mut Vec<u8>) -> Result<bool, Status> {
        match self {
            Self::Transcoded(list) => list.write(out.len() + CHUNK, out),
            Self::Batched(batches) => batches.write(out),
        }
    }

    /// Whether a chunk can take so long that the task should yield after each.
    pub(crate) fn is_expensive(&self) -> bool {
        match self {
            Self::Transcoded(list) => list.decodes(),
            Self::Batched(_) => true,
        }
    }
}

/// The response body that streams a large list.
pub(crate) struct ListBody {
    writer: ListWriter,
    /// The bytes that were encoded before the response started. They are sent first.
    ready: Vec<u8>,
    gzip: Option<Encoder>,
    /// Whether the task yields before it writes the next chunk.
    must_yield: bool,
    done: bool,
}

impl ListBody {
    /// Creates a body that sends `ready`, followed by the rest of what `writer` produces.
    pub(crate) fn new(writer: ListWriter, ready: Vec<u8>, compressed: bool) -> Self {
        let gzip = compressed.then(Encoder::new);
        Self { writer, ready, gzip, must_yield: false, done: false }
    }

    /// Writes one chunk. Returns `None` while the compressed output is too small to be sent.
    fn next_chunk(&mut self) -> Result<Option<Vec<u8>>, Status> {
        let mut chunk = std::mem::take(&mut self.ready);
        if chunk.is_empty() {
            chunk.reserve(CHUNK + CHUNK / 8);
            self.done = !self.writer.write(&mut chunk)?;
        }

        let Some(gzip) = &mut self.gzip else { return Ok(Some(chunk)) };
        gzip.write(&chunk);
        if self.done {
            gzip.finish();
        }
        let is_sendable = self.done || CHUNK / 2 <= gzip.ready();
        Ok(is_sendable.then(|| gzip.take(Vec::with_capacity(CHUNK))))
    }
}

impl http_body::Body for ListBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        while !self.done {
            if std::mem::take(&mut self.must_yield) {
                context.waker().wake_by_ref();
                return Poll::Pending;
            }

            self.must_yield = self.writer.is_expensive();
            match self.next_chunk() {
                Ok(Some(chunk)) => return Poll::Ready(Some(Ok(Frame::data(Bytes::from(chunk))))),
                Ok(None) => {}
                Err(status) => {
                    // The error aborts the response, so the client sees that it is incomplete.
                    self.done = true;
                    return Poll::Ready(Some(Err(status.into())));
                }
            }
        }
        Poll::Ready(None)
    }
}
