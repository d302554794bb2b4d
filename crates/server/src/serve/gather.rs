//! Buffers the writes of a connection, so that responses that are ready together are sent together.
//!
//! HTTP/2 flushes after nearly every response, and over TLS each flush costs a record and a system call. Here a flush
//! does nothing, and the buffer is written once the connection's future has returned `Pending`. If more requests are
//! open, the task first yields once, because other tasks may be about to finish their responses.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The initial capacity of a connection's write buffer, which is the size of one TLS record.
const RECORD: usize = 16 * 1024;

/// The largest size of a connection's write buffer: four full HTTP/2 frames with their headers of nine bytes. Written
/// one by one, each frame would end in a record of nine bytes. A larger write bypasses the buffer.
pub(super) const MAX_BUFFERED: usize = 4 * (RECORD + 9);

/// The half of a buffered stream that hyper reads and writes.
pub(super) struct Gathering<S>(Arc<Mutex<Gathered<S>>>);

/// The half of a buffered stream with which the connection's task sends the buffer.
pub(super) struct Sending<S>(Arc<Mutex<Gathered<S>>>);

struct Gathered<S> {
    stream: S,
    bytes: Vec<u8>,
    /// How many of `bytes` have been written to the stream.
    written: usize,
    /// Whether the task has already yielded once before sending the buffered bytes, to let other responses join them.
    waited: bool,
    /// Whether something has been written since the last flush.
    unflushed: bool,
    /// Whether a flush sends the buffer at once, in which case [`Sending`] does nothing.
    direct: bool,
    /// The error of a failed write, until it is returned to hyper.
    failed: Option<io::Error>,
}

/// Adds a write buffer to a stream, so that responses that are ready together are sent together. Returns the half for
/// hyper and the half that sends the buffer. Both must be used by the same task.
pub(super) fn gather<S>(stream: S) -> (Gathering<S>, Sending<S>) {
    let bytes = Vec::new();
    let gathered =
        Gathered { stream, bytes, written: 0, waited: false, unflushed: false, direct: false, failed: None };
    let gathered = Arc::new(Mutex::new(gathered));
    (Gathering(Arc::clone(&gathered)), Sending(gathered))
}

impl<S: AsyncWrite + Unpin> Sending<S> {
    /// Makes each flush send the buffer, so that hyper's half may move to another task. This is for HTTP/1.1, which
    /// has one response at a time, and whose stream outlives the connection after a protocol upgrade.
    pub(super) fn flush_directly(&self) {
        self.0.lock().direct = true;
    }

    /// Sends the buffer. Call it whenever the connection's future has returned `Pending`. If `more` responses may
    /// follow soon, it first yields once.
    pub(super) fn poll(&self, context: &mut Context<'_>, more: bool) {
        let mut gathered = self.0.lock();
        let gathered = &mut *gathered;
        if gathered.direct || (gathered.bytes.is_empty() && !gathered.unflushed) {
            return;
        }
        if more && !gathered.bytes.is_empty() && !std::mem::replace(&mut gathered.waited, true) {
            context.waker().wake_by_ref();
            return;
        }

        match gathered.poll_send(context) {
            Poll::Pending => {}
            Poll::Ready(Ok(())) => gathered.waited = false,
            Poll::Ready(Err(error)) => {
                gathered.bytes = Vec::new();
                gathered.unflushed = false;
                gathered.failed = Some(error);
                // Wake the connection, which gets the error from its next read or write.
                context.waker().wake_by_ref();
            }
        }
    }

    /// Sends what is still buffered after the connection's future has ended, which may happen without a shutdown.
    pub(super) async fn send_rest(&self) {
        if self.0.lock().direct {
            return;
        }
        // A failure means that the client is gone.
        let _ = poll_fn(|context| self.0.lock().poll_send(context)).await;
    }
}

impl<S: AsyncWrite + Unpin> Gathered<S> {
    /// Writes the whole buffer to the stream, without flushing it.
    fn poll_write_out(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.written < self.bytes.len() {
            let rest = &self.bytes[self.written..];
            let count = ready!(Pin::new(&mut self.stream).poll_write(context, rest))?;
            if count == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.written += count;
            self.unflushed = true;
        }
        self.bytes.clear();
        self.written = 0;
        Poll::Ready(Ok(()))
    }

    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_write_out(context))?;
        // Free the buffer, so that an idle connection holds no memory.
        self.bytes = Vec::new();
        ready!(Pin::new(&mut self.stream).poll_flush(context))?;
        self.unflushed = false;
        Poll::Ready(Ok(()))
    }

    /// Appends `slices` to the buffer, after writing it out if they do not fit.
    fn poll_gather(&mut self, context: &mut Context<'_>, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        if let Some(error) = self.failed.take() {
            return Poll::Ready(Err(error));
        }

        let total: usize = slices.iter().map(|slice| slice.len()).sum();
        if MAX_BUFFERED < self.bytes.len() + total {
            ready!(self.poll_write_out(context))?;
            if MAX_BUFFERED < total {
                self.unflushed = true;
                return Pin::new(&mut self.stream).poll_write_vectored(context, slices);
            }
        }

        if self.bytes.capacity() < self.bytes.len() + total {
            let capacity = if self.bytes.len() + total <= RECORD { RECORD } else { MAX_BUFFERED };
            self.bytes.reserve_exact(capacity - self.bytes.len());
        }
        for slice in slices {
            self.bytes.extend_from_slice(slice);
        }
        Poll::Ready(Ok(total))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Gathering<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut gathered = self.0.lock();
        if let Some(error) = gathered.failed.take() {
            return Poll::Ready(Err(error));
        }
        Pin::new(&mut gathered.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Gathering<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.0.lock().poll_gather(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.0.lock().poll_gather(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Leaves the buffer for [`Sending`] to send, so that more responses can join it. Only after
    /// [`Sending::flush_directly`] does a flush send it.
    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut gathered = self.0.lock();
        match gathered.failed.take() {
            Some(error) => Poll::Ready(Err(error)),
            None if gathered.direct => gathered.poll_send(context),
            None => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut gathered = self.0.lock();
        let gathered = &mut *gathered;
        ready!(gathered.poll_send(context))?;
        Pin::new(&mut gathered.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Wake, Waker};

    use super::*;

    /// A stream that records its writes and flushes.
    #[derive(Default)]
    struct Recorder {
        writes: Vec<Vec<u8>>,
        flushes: usize,
        /// The bytes that it accepts before it blocks.
        capacity: usize,
        broken: bool,
    }

    impl AsyncRead for Recorder {
        fn poll_read(self: Pin<&mut Self>, _: &mut Context<'_>, _: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
            Poll::Pending
        }
    }

    impl AsyncWrite for Recorder {
        fn poll_write(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            if self.broken {
                return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
            }
            let count = bytes.len().min(self.capacity);
            if count == 0 {
                return Poll::Pending;
            }
            self.capacity -= count;
            self.writes.push(bytes[..count].to_vec());
            Poll::Ready(Ok(count))
        }

        fn poll_flush(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            self.flushes += 1;
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    /// Counts how often the task was woken.
    #[derive(Default)]
    struct Woken(Mutex<usize>);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            *self.0.lock() += 1;
        }
    }

    struct Fixture {
        connection: Gathering<Recorder>,
        sending: Sending<Recorder>,
        woken: Arc<Woken>,
    }

    impl Fixture {
        fn new(capacity: usize) -> Self {
            let (connection, sending) = gather(Recorder { capacity, ..Recorder::default() });
            Self { connection, sending, woken: Arc::default() }
        }

        /// Writes and flushes, as a connection does for each response. Returns the number of bytes accepted.
        fn write(&mut self, bytes: &[u8]) -> Poll<io::Result<usize>> {
            let waker = Waker::from(Arc::clone(&self.woken));
            let mut context = Context::from_waker(&waker);
            let written = ready!(Pin::new(&mut self.connection).poll_write(&mut context, bytes))?;
            ready!(Pin::new(&mut self.connection).poll_flush(&mut context))?;
            Poll::Ready(Ok(written))
        }

        fn turn(&self, more: bool) {
            let waker = Waker::from(Arc::clone(&self.woken));
            self.sending.poll(&mut Context::from_waker(&waker), more);
        }

        /// Returns the length of each write, the number of flushes, and the number of times that the task was woken.
        fn seen(&self) -> (Vec<usize>, usize, usize) {
            let gathered = self.sending.0.lock();
            let lengths = gathered.stream.writes.iter().map(Vec::len).collect();
            (lengths, gathered.stream.flushes, *self.woken.0.lock())
        }
    }

    fn taken(written: Poll<io::Result<usize>>) -> usize {
        match written {
            Poll::Ready(Ok(count)) => count,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn responses_of_one_poll_are_one_write() {
        let mut fixture = Fixture::new(usize::MAX);
        for _ in 0..3 {
            assert_eq!(taken(fixture.write(b"answer")), 6);
        }
        assert_eq!(fixture.seen(), (vec![], 0, 0));
        fixture.turn(false);
        assert_eq!(fixture.seen(), (vec![18], 1, 0));
        fixture.turn(false);
        assert_eq!(fixture.seen(), (vec![18], 1, 0), "nothing is left");
    }

    #[test]
    fn open_requests_get_one_turn_and_no_more() {
        let mut fixture = Fixture::new(usize::MAX);
        taken(fixture.write(b"one"));
        fixture.turn(true);
        assert_eq!(fixture.seen(), (vec![], 0, 1), "the task comes again");
        taken(fixture.write(b"two"));
        fixture.turn(true);
        assert_eq!(fixture.seen(), (vec![6], 1, 1));
        // The next response gets its own yield.
        taken(fixture.write(b"three"));
        fixture.turn(true);
        assert_eq!(fixture.seen(), (vec![6], 1, 2));
    }

    #[test]
    fn a_write_larger_than_the_buffer_is_not_copied_and_keeps_its_order() {
        let mut fixture = Fixture::new(usize::MAX);
        taken(fixture.write(b"head"));
        assert_eq!(taken(fixture.write(&[7; MAX_BUFFERED + 1])), MAX_BUFFERED + 1);
        assert_eq!(fixture.seen(), (vec![4, MAX_BUFFERED + 1], 0, 0));
        fixture.turn(true);
        assert_eq!(fixture.seen(), (vec![4, MAX_BUFFERED + 1], 1, 0), "flushed without a turn");
        // Many small writes fill the buffer.
        for _ in 0..MAX_BUFFERED / 1000 + 1 {
            taken(fixture.write(&[7; 1000]));
        }
        assert_eq!(fixture.seen().0, [4, MAX_BUFFERED + 1, MAX_BUFFERED / 1000 * 1000]);
    }

    #[test]
    fn four_frames_are_one_write() {
        let mut fixture = Fixture::new(usize::MAX);
        for _ in 0..8 {
            taken(fixture.write(&[7; 9]));
            taken(fixture.write(&[7; RECORD]));
        }
        assert_eq!(fixture.seen().0, [MAX_BUFFERED]);
        fixture.turn(false);
        assert_eq!(fixture.seen().0, [MAX_BUFFERED, MAX_BUFFERED]);
        assert_eq!(fixture.sending.0.lock().bytes.capacity(), 0, "nothing is kept");
    }

    #[test]
    fn a_full_socket_holds_the_connection_back() {
        let mut fixture = Fixture::new(MAX_BUFFERED + 10);
        for _ in 0..8 {
            taken(fixture.write(&[7; RECORD]));
        }
        assert!(fixture.write(&[7; RECORD]).is_pending());
        fixture.turn(false);
        fixture.sending.0.lock().stream.capacity = usize::MAX;
        fixture.turn(false);
        let (lengths, flushes, _) = fixture.seen();
        assert_eq!((lengths.iter().sum::<usize>(), flushes), (8 * RECORD, 1));
    }

    #[test]
    fn a_broken_socket_is_reported_to_the_connection() {
        let mut fixture = Fixture::new(usize::MAX);
        taken(fixture.write(b"answer"));
        fixture.sending.0.lock().stream.broken = true;
        fixture.turn(false);
        assert_eq!(*fixture.woken.0.lock(), 1);
        assert!(matches!(fixture.write(b"more"), Poll::Ready(Err(_))));
    }

    #[tokio::test]
    async fn the_rest_goes_out_when_the_connection_ended_early() {
        let mut fixture = Fixture::new(usize::MAX);
        taken(fixture.write(b"answer"));
        fixture.sending.send_rest().await;
        assert_eq!(fixture.seen(), (vec![6], 1, 0));
    }

    #[tokio::test]
    async fn what_is_gathered_goes_out_before_the_end() {
        let mut fixture = Fixture::new(usize::MAX);
        taken(fixture.write(b"goodbye"));
        poll_fn(|context| Pin::new(&mut fixture.connection).poll_shutdown(context)).await.expect("closed");
        assert_eq!(fixture.seen(), (vec![7], 1, 0));
    }
}
