//! Slows down all requests of a store when its server throttles one of them.
//!
//! Requests wait in line inside their calls, so a sync keeps what it has already read. A throttled request widens the
//! gap between them, and time narrows it, so the rate settles near a limit that the server need not announce.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::Rejections;
use super::outage::Outage;
use super::retry::{MAX_DELAY, QUOTA_PERIOD, jitter};
use crate::contract::Services;

/// The longest `Retry-After` that is honored, so that one wrong header cannot disable a store for days.
const MAX_PAUSE: Duration = Duration::from_secs(600);
/// The gap between a store's requests after its server first throttles one, which allows about 25 requests a second.
const FIRST_GAP: Duration = Duration::from_millis(50);
/// The widest gap between the requests to a server that throttles. It is below [`MAX_DELAY`], so the first request in
/// line is always sent.
const MAX_GAP: Duration = Duration::from_secs(5);
/// The gap between requests below which a server that has throttled is no longer paced. Timers cannot keep a narrower
/// one.
const MIN_GAP: Duration = Duration::from_millis(1);
/// The factor by which a throttled request widens the gap between a store's requests. With [`HALF_LIFE`], a busy store
/// has one request throttled about every three seconds.
const WIDENING: f64 = 1.5;
/// The time in which the gap between a store's requests halves, once its server has stopped throttling.
const HALF_LIFE: Duration = Duration::from_secs(5);

/// How long one store's requests have to wait because a server is down, has throttled them or has rejected its login.
/// Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Pauses(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    servers: Mutex<HashMap<String, Arc<Server>>>,
    rejections: Rejections,
}

impl Pauses {
    /// Whether this record of a store's throttling can be dropped: no client uses it, and every delay has ended at the
    /// monotonic time `now`.
    pub fn is_idle(&self, now: Duration) -> bool {
        Arc::strong_count(&self.0) == 1
            && self.0.rejections.is_idle(now)
            && self.0.servers.lock().values().all(|server| server.is_idle(now))
    }

    pub(crate) fn rejections(&self) -> &Rejections {
        &self.0.rejections
    }

    pub(super) fn of(&self, origin: String, now: Duration) -> Arc<Server> {
        let mut servers = self.0.servers.lock();
        if !servers.contains_key(&origin) {
            servers.retain(|_, server| 1 < Arc::strong_count(server) || !server.is_idle(now));
        }
        servers.entry(origin).or_default().clone()
    }
}

#[derive(Debug, Default)]
pub(super) struct Server {
    /// The queue of the requests to a server that throttles. The next one to be sent holds the lock, and the others get
    /// it in the order of their arrival.
    line: tokio::sync::Mutex<()>,
    pace: Mutex<Pace>,
    pub(super) outage: Outage,
}

/// How fast requests may be sent to one server. All times are monotonic.
#[derive(Debug, Default)]
struct Pace {
    /// The earliest start of the next request.
    next: Duration,
    /// When requests may resume: the time of the last throttled response, plus its `Retry-After`.
    resumes: Duration,
    /// The gap between requests at the time `resumes`, from which it narrows.
    gap: Duration,
    slowdowns: u64,
    last_served: Option<Duration>,
}

/// The permission to send one request to a server. It has the number of slowdowns so far, so that requests which are
/// throttled together cause only one more.
pub(super) struct Turn(u64);

/// Why a request was not sent: its server throttles, and the wait would be too long.
#[derive(Debug, thiserror::Error)]
pub(super) enum NotSent {
    #[error("not sent, because the server's Retry-After has not passed")]
    Paused,
    #[error("not sent, because the server throttles this store")]
    Throttled,
}

impl Server {
    /// Waits until a request may be sent to this server, which may have throttled earlier ones. A wait that is long or
    /// ends after `last_start` is an error, so that it occupies no worker.
    pub(super) async fn turn(&self, context: &Services, last_start: Duration) -> Result<Turn, NotSent> {
        let arrived = context.clock.monotonic();
        let _first = self.line.lock().await;
        loop {
            let now = context.clock.monotonic();
            let longest = if self.is_serving(now) { QUOTA_PERIOD } else { MAX_DELAY };
            let wait = {
                let mut pace = self.pace.lock();
                if pace.next <= now {
                    pace.next = now + jitter(context, pace.gap_at(now));
                    return Ok(Turn(pace.slowdowns));
                }
                if last_start.min(arrived + longest) < pace.next {
                    return Err(if now < pace.resumes { NotSent::Paused } else { NotSent::Throttled });
                }
                pace.next - now
            };
            context.clock.sleep(wait).await;
        }
    }

    /// Records that the server has throttled a request, which widens the gap between the next ones. Requests that were
    /// in flight together widen it only once.
    pub(super) fn slow_down(&self, turn: Turn, now: Duration, retry_after: Duration) {
        let mut pace = self.pace.lock();
        pace.gap = pace.gap_at(now);
        if turn.0 == pace.slowdowns {
            pace.slowdowns += 1;
            pace.gap = pace.gap.mul_f64(WIDENING).clamp(FIRST_GAP, MAX_GAP);
        }
        pace.resumes = pace.resumes.max(now + retry_after.min(MAX_PAUSE));
        pace.next = pace.next.max(pace.resumes);
    }

    pub(super) fn record_served(&self, now: Duration) {
        self.pace.lock().last_served = Some(now);
    }

    /// Whether the server has served a request lately. Its throttling is then a rate limit and not an outage, so
    /// waiting helps.
    pub(super) fn is_serving(&self, now: Duration) -> bool {
        self.pace.lock().last_served.is_some_and(|served| now < served + QUOTA_PERIOD)
    }

    fn is_idle(&self, now: Duration) -> bool {
        let is_serving = self.is_serving(now);
        let pace = self.pace.lock();
        !is_serving && pace.next <= now && pace.gap_at(now).is_zero()
    }
}

impl Pace {
    fn gap_at(&self, now: Duration) -> Duration {
        let halvings = now.saturating_sub(self.resumes).div_duration_f64(HALF_LIFE);
        let gap = self.gap.mul_f64(0.5_f64.powf(halvings));
        if gap < MIN_GAP { Duration::ZERO } else { gap }
    }
}
