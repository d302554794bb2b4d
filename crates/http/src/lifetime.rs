//! Decides when a pooled connection stops getting new requests.
//!
//! A busy connection never becomes idle, so it would stay with its server after a DNS name or a load balancer has
//! moved to another one. Requests that are under way finish on the old connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// A connection is replaced at this age. A moved server is then reached, at the price of two handshakes a minute.
const MAX_AGE: Duration = Duration::from_secs(30);

/// Says when a connection is replaced: at the age of 30 seconds, or after a failure. Clones share their state.
#[derive(Clone, Debug)]
pub struct Lifetime {
    pub(crate) start: Duration,
    has_failed: Arc<AtomicBool>,
}

impl Lifetime {
    /// Starts the lifetime of a connection that opens at the monotonic time `now`.
    pub fn starting(now: Duration) -> Self {
        Self { start: now, has_failed: Arc::default() }
    }

    /// Retires the connection after a server error or a broken exchange, so that a load balancer can send the next
    /// connection to a healthy server.
    pub fn end(&self) {
        self.has_failed.store(true, Ordering::Relaxed);
    }

    /// Whether a request at the monotonic time `now` needs a new connection.
    pub fn is_over(&self, now: Duration) -> bool {
        self.has_failed() || MAX_AGE <= now.saturating_sub(self.start)
    }

    /// Whether the connection was retired after a failure, regardless of its age. This is for a connection that must
    /// outlast the maximum age.
    pub fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }
}
