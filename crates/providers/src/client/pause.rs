//! `Retry-After` for all requests of a store, not only for the one that received it.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

/// The longest pause, so that one wrong header cannot disable a store for days.
const MAX_PAUSE: Duration = Duration::from_secs(600);

/// The servers that asked one store to wait. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Pauses(Arc<Mutex<HashMap<String, Duration>>>);

impl Pauses {
    /// Whether no client holds these pauses and all have ended at the monotonic time `now`.
    pub fn is_idle(&self, now: Duration) -> bool {
        Arc::strong_count(&self.0) == 1 && self.0.lock().values().all(|end| *end <= now)
    }

    /// Starts or extends the pause of `server`.
    pub(super) fn start(&self, server: &str, now: Duration, requested: Duration) {
        let mut ends = self.0.lock();
        ends.retain(|_, end| now < *end);
        let end = ends.entry(server.to_owned()).or_default();
        *end = now.saturating_add(requested.min(MAX_PAUSE)).max(*end);
    }

    /// The monotonic time at which the pause of `server` ends, if that is after `now`.
    pub(super) fn end(&self, server: &str, now: Duration) -> Option<Duration> {
        self.0.lock().get(server).copied().filter(|end| now < *end)
    }
}
