//! Opens a connection to a name that has several addresses.
//!
//! A machine that is off does not refuse a connection, so an attempt lasts until the caller's deadline. As in RFC
//! 8305, the next address is therefore tried in parallel after a short delay.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use coffer_types::time::Clock;
use tokio::net::TcpStream;

/// The delay that RFC 8305 recommends between two TCP handshakes.
const TCP_DELAY: Duration = Duration::from_millis(250);

/// Connects to the first of `addresses` that accepts. The caller sets the deadline.
///
/// # Errors
/// If every address fails, returns the error of the last one.
pub async fn connect(addresses: &[SocketAddr], clock: &dyn Clock) -> io::Result<TcpStream> {
    let stream = first_to_connect(addresses, TCP_DELAY, clock, TcpStream::connect).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Tries `addresses` in order with the caller's own way of connecting, and returns the first connection that succeeds.
/// The next attempt starts after `delay` or a failure.
pub async fn first_to_connect<T, E, F>(
    addresses: &[SocketAddr],
    delay: Duration,
    clock: &dyn Clock,
    attempt: impl Fn(SocketAddr) -> F,
) -> Result<T, E>
where
    E: From<io::Error>,
    F: Future<Output = Result<T, E>>,
{
    let mut untried = addresses.iter();
    let mut running = Vec::new();
    let mut failure = E::from(io::Error::new(io::ErrorKind::NotFound, "the name has no address"));
    loop {
        if let Some(&address) = untried.next() {
            running.push((address, Box::pin(attempt(address))));
        }
        if running.is_empty() {
            return Err(failure);
        }

        tokio::select! {
            biased;
            (address, result) = next_finished(&mut running) => match result {
                Ok(connection) => return Ok(connection),
                Err(error) if addresses.last() == Some(&address) => failure = error,
                Err(_) => {}
            },
            () = async { clock.sleep(delay).await }, if untried.len() != 0 => {}
        }
    }
}

/// Waits until an attempt ends, and removes it.
async fn next_finished<F: Future>(running: &mut Vec<(SocketAddr, Pin<Box<F>>)>) -> (SocketAddr, F::Output) {
    poll_fn(|context| {
        for (index, (_, attempt)) in running.iter_mut().enumerate() {
            if let Poll::Ready(result) = attempt.as_mut().poll(context) {
                return Poll::Ready((running.remove(index).0, result));
            }
        }
        Poll::Pending
    })
    .await
}
