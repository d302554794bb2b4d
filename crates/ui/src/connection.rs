//! Notices within seconds that an API server hangs or is gone, however rarely its reports are read.
//!
//! The pages' requests start the probes, so a console without a visible tab sends none.

use std::sync::Arc;
use std::time::Duration;

use coffer_types::time::Clock;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::{Cause, Reports, Site, Unavailable};

/// The pause between two probes.
const PAUSE: Duration = Duration::from_secs(2);
/// The time within which a server has to respond to a probe.
const TIMEOUT: Duration = Duration::from_secs(7);

/// The connection to the API server of one site.
pub(crate) struct Connection {
    site: Site,
    reports: Arc<dyn Reports>,
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The monotonic time at which the next probe may start.
    due: Duration,
    is_probing: bool,
    /// The error of the last probe.
    failure: Option<Unavailable>,
    /// Is cancelled and replaced when a probe fails.
    lost: CancellationToken,
}

impl Connection {
    pub(crate) fn new(site: Site, reports: Arc<dyn Reports>, clock: Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(Self { site, reports, clock, state: Mutex::default() })
    }

    /// Starts a probe if one is due. Returns the error of the last one, or else a token that the next error cancels.
    pub(crate) fn check(
        self: &Arc<Self>,
        stop: &CancellationToken,
    ) -> Result<CancellationToken, Unavailable> {
        let mut state = self.state.lock();
        if !state.is_probing && state.due <= self.clock.monotonic() {
            state.is_probing = true;
            tokio::spawn(stop.clone().run_until_cancelled_owned(self.clone().probe()));
        }
        state.failure.clone().map_or_else(|| Ok(state.lost.clone()), Err)
    }

    async fn probe(self: Arc<Self>) {
        let failure = tokio::select! {
            biased;
            result = self.reports.probe(self.site) => result.err().filter(|it| it.cause == Cause::Disconnected),
            () = self.clock.sleep(TIMEOUT) => Some(Unavailable {
                cause: Cause::Disconnected,
                message: format!("the API server has not responded within {} s", TIMEOUT.as_secs()),
                hint: String::new(),
            }),
        };

        let mut state = self.state.lock();
        if failure.is_some() {
            std::mem::take(&mut state.lost).cancel();
        }
        state.failure = failure;
        state.is_probing = false;
        state.due = self.clock.monotonic().saturating_add(PAUSE);
    }
}
