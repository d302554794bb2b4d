//! Closes a connection so that the client can still read the last response.
//!
//! A response may be sent before the request's body has been read, such as a 413, a 401 or a timeout. Closing a
//! socket with unread bytes resets the connection, and the client may then lose the response. So the writing side is
//! closed first, and incoming bytes are discarded up to a limit of time and size.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use coffer_types::time::{Clock, Sleep};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

/// How long a closing connection discards incoming bytes. Closing a socket with unread bytes resets it, and the client
/// may then lose the last response.
pub const LINGER: Duration = Duration::from_secs(1);

/// The limit on the bytes of an unread request body that are discarded. A client that sends more may miss the response.
pub(super) const LINGER_BYTES: usize = 16 * 1024 * 1024;

/// A TLS stream whose shutdown discards incoming bytes for a while. Closing with unread bytes would reset the
/// connection, and the client could lose the last response.
pub(super) struct Lingering {
    stream: TlsStream<TcpStream>,
    clock: Arc<dyn Clock>,
    /// The timer that ends the discarding of incoming bytes. It starts when the writing side is closed.
    until: Option<Sleep>,
    /// How many more bytes may be discarded.
    left: usize,
}

impl Lingering {
    pub(super) fn new(stream: TlsStream<TcpStream>, clock: Arc<dyn Clock>) -> Self {
        Self { stream, clock, until: None, left: LINGER_BYTES }
    }
}

impl AsyncRead for Lingering {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Lingering {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        let until = match &mut this.until {
            Some(until) => until,
            none => {
                ready!(Pin::new(&mut this.stream).poll_shutdown(context))?;
                none.insert(this.clock.sleep(LINGER))
            }
        };

        let mut bytes = [0_u8; 16 * 1024];
        while 0 < this.left && until.as_mut().poll(context).is_pending() {
            // Read from the TCP socket, because the bytes need not be decrypted.
            let mut buffer = ReadBuf::new(&mut bytes);
            match Pin::new(&mut *this.stream.get_mut().0).poll_read(context, &mut buffer) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Ok(())) if !buffer.filled().is_empty() => {
                    this.left = this.left.saturating_sub(buffer.filled().len());
                }
                // The client has closed its side, or the connection has failed.
                Poll::Ready(_) => break,
            }
        }
        Poll::Ready(Ok(()))
    }
}
