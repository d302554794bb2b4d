//! The slow part of a rotation: restarting workloads and searching for holders. It runs in a task that writes no record
//! and only publishes a [`Report`]. A new leader starts the task again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use coffer_runtime::events::{Recorder, Severity};
use coffer_trace::holders::{Held, Inquiry, Inspection, Rollout, Sighting};
use coffer_types::time::Clock;
use futures::FutureExt as _;
use futures::future::OptionFuture;
use parking_lot::Mutex;
use tokio_util::task::AbortOnDropHandle;

use super::copies::CopyRefresher;
use crate::credential::holders::MAX_HOLDERS;
use crate::credential::plan::findings::{NoHolderProof, Report, StuckHolders, shortened};

/// The shortest pause between two searches for holders. The pause grows as a tenth of the task's age.
const MIN_PAUSE: Duration = Duration::from_secs(2);
/// The limit to which the pause between two searches grows. Only a slower search causes a longer one.
const MAX_PAUSE: Duration = Duration::from_secs(300);
/// A search result that is older than this no longer justifies a revocation.
const PROOF_LIFETIME: Duration = Duration::from_secs(30);

/// The handle of the task that restarts and searches for one rotation. Dropping it aborts the task.
pub(crate) struct RestartTask {
    /// The number of the current generation, and what the task searches for.
    pub(crate) subject: (u64, Inquiry),
    report: Arc<Mutex<Report>>,
    /// The UIDs of the workloads that the task has restarted.
    pub(crate) restarted: Arc<Mutex<BTreeSet<String>>>,
    task: AbortOnDropHandle<()>,
}

/// What a [`RestartTask`] works with.
pub(crate) struct Restarter {
    pub(crate) inspection: Inspection,
    /// Updates the copies of the Secret. `None` if the value has replaced no earlier one.
    pub(crate) copy_refresher: Option<CopyRefresher>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) settling_time: Duration,
    /// The failure of a workload that has halted the restarts in an earlier task for this rotation, if any.
    pub(crate) halt: Option<String>,
}

/// Tracks, from one search to the next, for how long the holders have needed a person.
#[derive(Default)]
struct StuckWatch {
    /// The monotonic time since which every search has found holders that need a person.
    since: Option<Duration>,
    /// The first search that has found the same such holders as the latest one.
    first: Option<StuckHolders>,
}

impl StuckWatch {
    /// Notes a search that has ended at `end`. Returns whether a person has been needed for more than `settling_time`.
    fn note_search(&mut self, needs_person: bool, end: Duration, settling_time: Duration) -> bool {
        self.since = self.since.or(Some(end)).filter(|_| needs_person);
        self.since.is_some_and(|since| settling_time < end.saturating_sub(since))
    }

    /// Notes what the search that began at `start` has `found`. Returns those holders if every search of a
    /// `settling_time` has found the same ones.
    fn note_holders(
        &mut self,
        found: Option<StuckHolders>,
        start: Duration,
        settling_time: Duration,
    ) -> Option<StuckHolders> {
        let first =
            self.first.take().filter(|first| found.as_ref().is_some_and(|it| it.reads == first.reads));
        let has_settled = first.as_ref().is_some_and(|it| it.at + settling_time <= start);
        self.first = first.or_else(|| found.clone());
        found.filter(|_| has_settled)
    }
}

impl RestartTask {
    /// Spawns the task. It calls `changed` after each change of its report, and ends when `interruption` completes.
    pub(crate) fn start(
        subject: (u64, Inquiry),
        mut restarter: Restarter,
        recorder: Recorder,
        changed: impl Fn() + Send + Sync + 'static,
        interruption: impl Future<Output = ()> + Send + 'static,
    ) -> Self {
        let restarted = Arc::new(Mutex::new(BTreeSet::new()));
        let uids = restarted.clone();
        restarter.inspection.on_restart(Arc::new(move |workload, reason| {
            uids.lock().insert(workload.uid.clone());
            recorder.record(workload, Severity::Normal, "Restarted", reason);
        }));

        let report = Arc::new(Mutex::new(Report::waiting()));
        let shared = report.clone();
        let inquiry = subject.1.clone();
        let task = tokio::spawn(coffer_runtime::lease::within_term(async move {
            let publish = |new: &Report| {
                if std::mem::replace(&mut *shared.lock(), new.clone()) != *new {
                    changed();
                }
            };
            tokio::select! {
                biased;
                () = interruption => changed(),
                () = restarter.run(&inquiry, &publish) => {}
            }
        }));
        Self { subject, report, restarted, task: AbortOnDropHandle::new(task) }
    }

    /// The latest findings, without those that are too old at the monotonic time `now`. `None` if the task has ended.
    pub(crate) fn report(&self, now: Duration) -> Option<Report> {
        let mut report = self.report.lock().clone();
        report.proof.take_if(|proof| PROOF_LIFETIME < now.saturating_sub(proof.at));
        report.stuck_holders.take_if(|stuck| PROOF_LIFETIME < now.saturating_sub(stuck.at));
        (!self.task.is_finished()).then_some(report)
    }
}

impl Restarter {
    /// Alternates between searching for holders and restarting them, until the task is aborted. Each finding goes
    /// into a [`Report`], which is passed to `publish`.
    ///
    /// That nobody holds an old value, or that a person is needed, counts only once it has lasted for the settling time
    /// (`--rotation-settling-time`).
    async fn run(mut self, inquiry: &Inquiry, publish: &(dyn Fn(&Report) + Sync)) {
        let begun = self.clock.monotonic();
        let mut report = Report { halt: self.halt.take(), ..Report::default() };
        let mut rollout = Rollout::Complete;
        let mut stuck_watch = StuckWatch::default();

        // No other holder may get values that their server has yet to accept, so there is nothing to search for.
        while inquiry.awaited_server.is_some() {
            self.copy_refresher = None;
            self.restart(inquiry, &mut report, publish).await;
            let age = self.clock.monotonic().saturating_sub(begun);
            self.clock.sleep((age / 10).clamp(MIN_PAUSE, MAX_PAUSE)).await;
        }

        // Restart before the first search if the old credential has ended or is about to, because a search can be slow.
        // The Secret's copies are updated alongside, for as long as these restarts take.
        if !inquiry.is_paced() {
            let copies = OptionFuture::from(self.copy_refresher.clone().map(|it| it.catch_up(inquiry)));
            rollout = tokio::select! {
                biased;
                rollout = self.restart(inquiry, &mut report, publish) => rollout,
                never = copies.then(|_| std::future::pending()) => never,
            };
        }

        loop {
            // Search. The next pause is a tenth of the task's age, within limits, and at least as long as the search.
            let start = self.clock.monotonic();
            let sighting = self.inspection.search().await;
            let end = self.clock.monotonic();
            let search_time = end.saturating_sub(start);
            let mut pause = (end.saturating_sub(begun) / 10).clamp(MIN_PAUSE, MAX_PAUSE).max(search_time);

            // Report the rotation as stuck once its holders have needed a person for a whole settling time.
            let held = if let Sighting::Held(held) = &sighting { Some(held) } else { None };
            let needs_person = held.is_some_and(|it| it.needs_person || matches!(rollout, Rollout::Stuck(_)));
            report.is_stuck = stuck_watch.note_search(needs_person, end, self.settling_time);
            let reads = held.filter(|_| needs_person).and_then(|it| it.reads.clone());
            let stuck_holders = reads.map(|reads| StuckHolders { at: end, reads });
            report.stuck_holders = stuck_watch.note_holders(stuck_holders, start, self.settling_time);

            // Show why the restarts cannot go on in place of the search's obstacle, unless they only wait and the
            // obstacle needs a person.
            let hides_obstacle = needs_person && matches!(rollout, Rollout::Incomplete(_));
            let restart_obstacle = hindrance(&rollout).filter(|_| !hides_obstacle);
            match sighting {
                // Nobody holds an old value (`Untried`: and no pod has worked with the new one yet). Only a second such
                // search, a settling time later, proves that.
                Sighting::Nobody { .. } | Sighting::Untried => {
                    let settled_at = report.clear_since.get_or_insert(end).saturating_add(self.settling_time);
                    let is_proven = report.is_clear && settled_at <= start;
                    report.note_nobody(is_proven.then_some(NoHolderProof {
                        at: end,
                        is_in_use: sighting == Sighting::Nobody { is_in_use: true },
                        is_untried: sighting == Sighting::Untried,
                    }));
                    if !is_proven {
                        pause = settled_at.saturating_sub(end).max(MIN_PAUSE);
                    }
                    publish(&report);
                }

                // Somebody may hold an old value: report who, and restart the stale workloads.
                Sighting::Held(Held { first, mut names, .. }) => {
                    names.truncate(MAX_HOLDERS);
                    report.note_holders(names, restart_obstacle.unwrap_or(&first.to_string()));
                    publish(&report);

                    // A failed workload halts the restarts, and `restart` decides when they resume. An urgent restart
                    // goes past some failed workloads, so after a halt it continues only for the copies.
                    let has_copies = !self.inspection.stale_copies().is_empty();
                    if report.halt.is_none() || !inquiry.is_urgent || has_copies {
                        let had_rolled = report.has_rolled;
                        rollout = self.restart(inquiry, &mut report, publish).await;
                        // Search again at once if the restarts have just become complete.
                        if report.has_rolled && !had_rolled {
                            pause = Duration::ZERO;
                        }
                    }
                }
            }
            self.clock.sleep(pause).await;
        }
    }

    /// Restarts the stale workloads and publishes the progress. If the new value may spread, this then has the copies
    /// of the Secret refreshed.
    ///
    /// In `report`, `has_rolled` says that no restart is left to do, `obstacle` is the message about what the rotation
    /// waits for, and `halt` is the failure of a workload with the new value.
    async fn restart(
        &mut self,
        inquiry: &Inquiry,
        report: &mut Report,
        publish: &(dyn Fn(&Report) + Sync),
    ) -> Rollout {
        // Also restart the consumers of the copies that already have the new value, where that is allowed.
        let copies = self.inspection.stale_copies().to_vec();
        let restartable = self.copy_refresher.as_ref().map(|it| it.restartable(&copies)).unwrap_or_default();

        // Restart, and publish each step. A step shows that the restarts have resumed after any earlier failure.
        let mut progress = |line: &str| {
            report.has_rolled = false;
            report.obstacle = shortened(line);
            report.has_resumed |= report.halt.take().is_some();
            publish(report);
        };
        let rollout = self.inspection.restart(&restartable, &mut progress).await;

        // Report how the restarts have ended. A rotation that needs a person (`is_stuck`) keeps its message.
        report.has_rolled = rollout == Rollout::Complete;
        if let Rollout::Failed { why, workload } = &rollout {
            report.halt = Some(shortened(why));
            report.failed_workload = Some(workload.clone().unwrap_or_default());
        }
        if let Some(why) = hindrance(&rollout).filter(|_| !report.is_stuck) {
            report.obstacle = shortened(why);
            publish(report);
        }

        // Refresh the copies that lack the new value. While the old credential works, a value that may have broken a
        // workload does not reach them.
        let old_credential_works = inquiry.is_paced();
        let may_spread = match rollout {
            _ if !old_credential_works => true,
            Rollout::Complete => true,
            Rollout::Stuck(_) => report.halt.is_none(),
            Rollout::Incomplete(_) | Rollout::Failed { .. } => false,
        };
        if let Some(copy_refresher) = self.copy_refresher.as_mut().filter(|_| may_spread) {
            let has_requested_refresh = copy_refresher.refresh(&copies).await;
            // The consumers of those copies have yet to restart.
            if has_requested_refresh {
                report.has_rolled = false;
            }
        }
        rollout
    }
}

/// Why a workload cannot be restarted now.
fn hindrance(rollout: &Rollout) -> Option<&str> {
    match rollout {
        Rollout::Complete => None,
        Rollout::Incomplete(why) | Rollout::Stuck(why) | Rollout::Failed { why, .. } => Some(why),
    }
}
