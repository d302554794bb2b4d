//! Lets a few probes stand for all requests to a server that is down.
//!
//! During an outage, a request waits for the next probe, or becomes that probe. It fails only if a probe that began after
//! its arrival has failed, so it never fails against a server that had recovered by then. Any response but the failure
//! ends the outage, and releases the requests that wait.

use std::collections::HashSet;
use std::time::Duration;

use coffer_types::time::{Clock, backoff};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::contract::{Cause, ProviderError};

/// So many different requests have to fail in a row, so that a few broken secrets are no outage.
const THRESHOLD: usize = 4;
/// The most failed requests that are remembered.
const MAX_REMEMBERED: usize = 10_000;
/// The time between probes doubles from the first to the longest. A work queue's back-off is never shorter, so a store
/// with one user does not wait.
const FIRST_GAP: Duration = Duration::from_secs(1);
const LONGEST_GAP: Duration = Duration::from_secs(4);
/// After this wait a request is sent anyway, because the probes before it may hang.
const LONGEST_WAIT: Duration = Duration::from_secs(10);

/// A failure that suggests an outage.
pub(super) struct Symptom {
    /// Describes it without anything of the request, because the requests of other namespaces get it too.
    pub(super) why: String,
    /// Whether it cannot depend on the request. If it can, a request is held back only after it has failed itself.
    pub(super) is_general: bool,
}

/// The number of a probe, or 0 for an ordinary request.
#[derive(Clone, Copy, Default)]
pub(super) struct Probe(u64);

/// What is known about the failures of one server.
#[derive(Debug, Default)]
pub(super) struct Outage {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// The digests of the requests that have failed since the last response of a working server.
    failed: HashSet<u64>,
    down: Option<Down>,
    started_probes: u64,
    last_failed_probe: u64,
}

#[derive(Debug)]
struct Down {
    error: ProviderError,
    is_general: bool,
    /// The monotonic time from which the next probe may start.
    next_probe: Duration,
    probes: u32,
}

impl Outage {
    /// Waits until the request with this `digest` may be sent, or a probe has failed in its place.
    pub(super) async fn admit(
        &self,
        digest: impl Fn() -> u64,
        clock: &dyn Clock,
    ) -> Result<Probe, ProviderError> {
        let arrived = clock.monotonic();
        let earlier_probes = self.state.lock().started_probes;
        loop {
            let changed = self.changed.notified();
            let wait = {
                let State { failed, down, started_probes, last_failed_probe } = &mut *self.state.lock();
                let Some(down) = down.as_mut().filter(|it| it.is_general || failed.contains(&digest()))
                else {
                    return Ok(Probe::default());
                };
                if earlier_probes < *last_failed_probe {
                    return Err(down.error.clone());
                }
                let now = clock.monotonic();
                let start = down.next_probe.min(arrived + LONGEST_WAIT);
                if start <= now {
                    down.probes = down.probes.saturating_add(1);
                    down.next_probe = now + backoff(FIRST_GAP, LONGEST_GAP, down.probes);
                    *started_probes += 1;
                    return Ok(Probe(*started_probes));
                }
                start - now
            };
            tokio::select! {
                biased;
                () = changed => {}
                () = clock.sleep(wait) => {}
            }
        }
    }

    /// Records a response of a working server, whatever its status.
    pub(super) fn end(&self) {
        let state = &mut *self.state.lock();
        state.failed = HashSet::new();
        if state.down.take().is_some() {
            self.changed.notify_waiters();
        }
    }

    /// Records the failure of the request with this `digest`. Returns the error of all requests if the server now counts
    /// as down.
    pub(super) fn record(
        &self,
        probe: Probe,
        digest: u64,
        symptom: Symptom,
        now: Duration,
    ) -> Option<ProviderError> {
        let state = &mut *self.state.lock();
        if state.failed.len() < MAX_REMEMBERED {
            state.failed.insert(digest);
        }
        if state.failed.len() < THRESHOLD {
            return None;
        }

        let error = ProviderError::retryable(format!("the server is unavailable: {}", symptom.why))
            .caused_by(Cause::Outage);
        let (next_probe, probes) =
            state.down.as_ref().map_or((now + FIRST_GAP, 0), |it| (it.next_probe, it.probes));
        state.down = Some(Down { error: error.clone(), is_general: symptom.is_general, next_probe, probes });
        state.last_failed_probe = state.last_failed_probe.max(probe.0);
        self.changed.notify_waiters();
        Some(error)
    }
}
