//! The timers of one controller. They start over after a time in which the store was out of reach.
//!
//! A timer usually waits for a change that does not come, such as a node's heartbeat. That proves nothing while no
//! change can be written or received, as when the store is down, this process is suspended, or the controller is busy
//! with one long action.

use std::sync::Arc;
use std::time::Duration;

use coffer_types::time::Clock;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;

use super::Event;

/// How often the store is queried while a timer runs.
pub(super) const PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// A longer time without a response from the store is an outage. A shorter one leaves a node half of its grace period.
const LONGEST_GAP: Duration = Duration::from_secs(25);

pub(super) struct Timers {
    clock: Arc<dyn Clock>,
    running: FuturesUnordered<BoxFuture<'static, Timer>>,
    /// When the store last responded, or the first running timer started, on the monotonic clock.
    reached_at: Duration,
    /// The number of outages so far.
    outages: u64,
}

struct Timer {
    delay: Duration,
    event: Event,
    /// The number of outages before the timer started.
    outages: u64,
}

impl Timers {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, running: FuturesUnordered::new(), reached_at: Duration::ZERO, outages: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    pub(super) fn start(&mut self, delay: Duration, event: Event) {
        if self.is_empty() {
            self.reached_at = self.clock.monotonic();
        }
        self.run(delay, event);
    }

    fn run(&mut self, delay: Duration, event: Event) {
        let sleep = self.clock.sleep(delay);
        let timer = Timer { delay, event, outages: self.outages };
        self.running.push(Box::pin(async move {
            sleep.await;
            timer
        }));
    }

    /// Records that the store has responded.
    pub(super) fn note_reached(&mut self) {
        self.outages += u64::from(self.is_out_of_reach());
        self.reached_at = self.clock.monotonic();
    }

    fn is_out_of_reach(&self) -> bool {
        self.reached_at + LONGEST_GAP < self.clock.monotonic()
    }

    /// Waits for the event of the next timer that has run without an outage. Returns `None` if none is running.
    pub(super) async fn next(&mut self) -> Option<Event> {
        loop {
            let Timer { delay, event, outages } = self.running.next().await?;
            if outages == self.outages && !self.is_out_of_reach() {
                return Some(event);
            }
            self.run(delay, event);
        }
    }
}
