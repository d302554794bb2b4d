//! The body of a large list: encoded and compressed piece by piece, as fast as the client takes it.
//!
//! So a list of any size takes the memory of a few pieces, and no request holds a thread for the time
//! that all of it takes.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use coffer_types::Status;
use http_body::Frame;

use crate::body::BoxError;
use crate::gzip::Encoder;
use crate::list_batches::Batches;
use crate::wire::Pieces;

/// Bytes of a piece. Larger ones would come from the system and go back to it each time.
const PIECE: usize = 64 * 1024;

/// What produces the bytes of a large list.
pub(crate) enum ListWriter {
    /// Transcodes stored bytes.
    Transcoded(Pieces),
    /// Renders any other list in JSON or YAML.
    Batched(Batches),
}

impl ListWriter {
    /// Appends about one piece to `out`, and returns whether anything is left.
    pub(crate) fn write(&mut self, out: &mut Vec<u8>) -> Result<bool, Status> {
        match self {
            Self::Transcoded(pieces) => pieces.write(out.len() + PIECE, out),
            Self::Batched(batches) => batches.write(out),
        }
    }

    /// Whether a piece can take so long that other requests should get their turn after each.
    pub(crate) fn is_expensive(&self) -> bool {
        match self {
            Self::Transcoded(pieces) => pieces.decodes(),
            Self::Batched(_) => true,
        }
    }
}

/// A list on its way out.
pub(crate) struct ListBody {
    writer: ListWriter,
    /// What has been written already.
    ready: Vec<u8>,
    gzip: Option<Encoder>,
    /// Whether other tasks get their turn before the next piece.
    must_yield: bool,
    done: bool,
}

impl ListBody {
    /// The rest of what `writer` produces, after what is `ready`.
    pub(crate) fn new(writer: ListWriter, ready: Vec<u8>, compressed: bool) -> Self {
        let gzip = compressed.then(Encoder::new);
        Self { writer, ready, gzip, must_yield: false, done: false }
    }

    /// Writes one piece. Returns `None` while its compressed form is too small to be sent.
    fn next_piece(&mut self) -> Result<Option<Vec<u8>>, Status> {
        let mut piece = std::mem::take(&mut self.ready);
        if piece.is_empty() {
            piece.reserve(PIECE + PIECE / 8);
            self.done = !self.writer.write(&mut piece)?;
        }

        let Some(gzip) = &mut self.gzip else { return Ok(Some(piece)) };
        gzip.write(&piece);
        if self.done {
            gzip.finish();
        }
        let is_sendable = self.done || PIECE / 2 <= gzip.ready();
        Ok(is_sendable.then(|| gzip.take(Vec::with_capacity(PIECE))))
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
            match self.next_piece() {
                Ok(Some(piece)) => return Poll::Ready(Some(Ok(Frame::data(Bytes::from(piece))))),
                Ok(None) => {}
                Err(status) => {
                    // The connection tells the client that the answer is not whole.
                    self.done = true;
                    return Poll::Ready(Some(Err(status.into())));
                }
            }
        }
        Poll::Ready(None)
    }
}
