//! The slow part of a rotation: restarting workloads and searching for holders. It runs in a task that writes no record
//! and only publishes a [`Report`]. A new leader starts the task again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use coffer_runtime::events::{Recorder, Severity};
use coffer_types::time::Clock;
use futures::FutureExt as _;
use futures::future::OptionFuture;
use parking_lot::Mutex;
use tokio_util::task::AbortOnDropHandle;

use super::copies::CopyRefresher;
use crate::credential::holders::{Inquiry, Inspection, MAX_HOLDERS, Rollout, Sighting};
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
    pub(crate) inspection: Box<dyn Inspection>,
    /// Updates the copies of the Secret. `None` if the value has replaced no earlier one.
    pub(crate) copy_refresher: Option<CopyRefresher>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) settling_time: Duration,
    /// The failure of a workload that has halted the restarts in an earlier task for this rotation, if any.
    pub(crate) halt: Option<String>,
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
    /// Alternates between searching for holders and restarting them, until the task is aborted.
    async fn run(mut self, inquiry: &Inquiry, publish: &(dyn Fn(&Report) + Sync)) {
        let begun = self.clock.monotonic();
        let mut report = Report { halt: self.halt.take(), ..Report::default() };
        let mut rollout = Rollout::Complete;
        // Since when the holders have needed a person, and the first search that found the same holders as now.
        let mut stuck_since = None;
        let mut first_stuck: Option<StuckHolders> = None;

        // A search can be slow, and pods cannot wait for it if their credential has ended or is about to.
        if !inquiry.is_paced() {
            let copies = OptionFuture::from(self.copy_refresher.clone().map(|it| it.catch_up(inquiry)));
            rollout = tokio::select! {
                biased;
                rollout = self.restart(inquiry, &mut report, publish) => rollout,
                never = copies.then(|_| std::future::pending()) => never,
            };
        }

        loop {
            let start = self.clock.monotonic();
            let sighting = self.inspection.search().await;
            let end = self.clock.monotonic();
            let search_time = end.saturating_sub(start);
            let mut pause = (end.saturating_sub(begun) / 10).clamp(MIN_PAUSE, MAX_PAUSE).max(search_time);

            // The rotation is stuck once the holders have needed a person for a whole `--rotation-settling-time`.
            let needs_person = match sighting {
                Sighting::Holders { .. } => matches!(rollout, Rollout::Stuck(_)),
                _ => matches!(sighting, Sighting::Stuck { .. }),
            };
            stuck_since = stuck_since.or(Some(end)).filter(|_| needs_person);
            report.is_stuck = stuck_since.is_some_and(|since| self.settling_time < end.saturating_sub(since));

            // Such holders are reported only if every search of a settling time has found the same ones.
            let stuck = self
                .inspection
                .stale_reads()
                .filter(|_| needs_person)
                .map(|reads| StuckHolders { at: end, reads });
            first_stuck =
                first_stuck.filter(|first| stuck.as_ref().is_some_and(|it| it.reads == first.reads));
            let has_settled = first_stuck.as_ref().is_some_and(|it| it.at + self.settling_time <= start);
            first_stuck = first_stuck.or_else(|| stuck.clone());
            report.stuck_holders = stuck.filter(|_| has_settled);

            // A restart that only waits must not hide an obstacle that needs a person.
            let hides_obstacle = needs_person && matches!(rollout, Rollout::Incomplete(_));
            let hindrance = hindrance(&rollout).filter(|_| !hides_obstacle);
            match sighting {
                // That nobody holds an old value is proven only by a second such search, a settling time later.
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

                Sighting::Holders { obstacle, mut names } | Sighting::Stuck { obstacle, mut names } => {
                    names.truncate(MAX_HOLDERS);
                    report.note_holders(names, hindrance.unwrap_or(&obstacle));
                    publish(&report);

                    // A failed workload halts the restarts, and `restart` decides when they resume. An urgent restart
                    // goes past some failed workloads, so after a halt it continues only for the copies.
                    let has_copies = !self.inspection.stale_copies().is_empty();
                    if report.halt.is_none() || !inquiry.is_urgent || has_copies {
                        let had_rolled = report.has_rolled;
                        rollout = self.restart(inquiry, &mut report, publish).await;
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
    async fn restart(
        &mut self,
        inquiry: &Inquiry,
        report: &mut Report,
        publish: &(dyn Fn(&Report) + Sync),
    ) -> Rollout {
        let copies = self.inspection.stale_copies();
        if let Some(copy_refresher) = &self.copy_refresher {
            self.inspection.include_copies(copy_refresher.restartable(&copies));
        }

        let mut progress = |line: &str| {
            report.has_rolled = false;
            report.obstacle = shortened(line);
            report.has_resumed |= report.halt.take().is_some();
            publish(report);
        };
        let rollout = self.inspection.restart(&mut progress).await;

        report.has_rolled = rollout == Rollout::Complete;
        if let Rollout::Failed(why) = &rollout {
            report.halt = Some(shortened(why));
            report.failed_workload = Some(self.inspection.failed_workload().unwrap_or_default());
        }
        if let Some(why) = hindrance(&rollout).filter(|_| !report.is_stuck) {
            report.obstacle = shortened(why);
            publish(report);
        }

        // While the old credential works, a value that may have broken a workload does not reach the copies.
        let may_spread = match rollout {
            _ if !inquiry.is_paced() => true,
            Rollout::Complete => true,
            Rollout::Stuck(_) => report.halt.is_none(),
            Rollout::Incomplete(_) | Rollout::Failed(_) => false,
        };
        if let Some(copy_refresher) = self.copy_refresher.as_mut().filter(|_| may_spread)
            && copy_refresher.refresh(&copies).await
        {
            report.has_rolled = false;
        }
        rollout
    }
}

/// Why a workload cannot be restarted now.
fn hindrance(rollout: &Rollout) -> Option<&str> {
    match rollout {
        Rollout::Complete => None,
        Rollout::Incomplete(why) | Rollout::Stuck(why) | Rollout::Failed(why) => Some(why),
    }
}
