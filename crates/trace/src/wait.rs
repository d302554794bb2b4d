//! Repeats a trace or an overview until everything is current.

use std::time::Duration;

use coffer_inventory::verdict::Verdict;
use coffer_types::time::Clock;

use crate::evaluate::facts::Traces;
use crate::report::row::Listing;

/// The longest regular pause between two traces of a wait. The pause grows by a second after each.
const LONGEST_PAUSE: Duration = Duration::from_secs(10);

/// The longest pause after a slow trace, which is followed by a pause of twice its duration to spare the API server.
const LONGEST_REST: Duration = Duration::from_secs(60);

/// The result of one of the traces that [`until_current`] repeats.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Progress {
    /// The report's verdict.
    pub verdict: Verdict,
    /// A description of the first thing that is not current.
    pub obstacle: String,
}

impl From<&Traces> for Progress {
    fn from(traces: &Traces) -> Self {
        let obstacle = traces.items.iter().find_map(|trace| trace.obstacle());
        let mount = traces.csi_mounts.iter().find(|mount| mount.verdict != Verdict::Current);
        let obstacle = obstacle.map(ToString::to_string).or(mount.map(ToString::to_string));
        Self { verdict: traces.verdict, obstacle: obstacle.unwrap_or_default() }
    }
}

impl From<&Listing> for Progress {
    fn from(listing: &Listing) -> Self {
        Self { verdict: listing.verdict, obstacle: listing.summary.clone() }
    }
}

/// Runs `attempt` until its verdict is current, and passes each new obstacle to `notify`. It has no deadline:
/// drop the future to end it.
///
/// # Errors
/// If the first attempt fails. A later error is an obstacle, whose text comes from `describe`.
pub async fn until_current<E>(
    clock: &dyn Clock,
    mut attempt: impl AsyncFnMut() -> Result<Progress, E>,
    describe: impl Fn(E) -> String,
    mut notify: impl FnMut(&str),
) -> Result<(), E> {
    let mut pause = Duration::ZERO;
    let mut notified = String::new();
    loop {
        let started = clock.monotonic();
        let obstacle = match attempt().await {
            Ok(progress) if progress.verdict == Verdict::Current => return Ok(()),
            Ok(progress) => progress.obstacle,
            Err(error) if pause.is_zero() => return Err(error),
            Err(error) => describe(error),
        };
        if obstacle != notified {
            notify(&obstacle);
            notified = obstacle;
        }

        pause = LONGEST_PAUSE.min(pause + Duration::from_secs(1));
        // An attempt lists much of the cluster, so a slow one is followed by a longer pause.
        let rest = clock.monotonic().saturating_sub(started) * 2;
        clock.sleep(pause.max(rest.min(LONGEST_REST))).await;
    }
}
