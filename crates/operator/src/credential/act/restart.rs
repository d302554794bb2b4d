//! The slow part of a rotation: restarts and searches, in a task that only reports. A new leader starts it again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use coffer_runtime::events::{Recorder, Severity};
use coffer_types::time::Clock;
use futures::FutureExt as _;
use futures::future::OptionFuture;
use parking_lot::Mutex;
use tokio_util::task::AbortOnDropHandle;

use super::copies::Follower;
use crate::credential::holders::{Inquiry, Inspection, MAX_HOLDERS, Rollout, Sighting};
use crate::credential::plan::findings::{Pinned, Report, Unheld, shortened};

/// The pause between two searches is a tenth of the time so far, within these limits.
const PAUSE: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(300));
/// An older proof is not used.
const PROOF_LIFETIME: Duration = Duration::from_secs(30);

/// A running task. Dropping this ends it.
pub(crate) struct Visit {
    /// With the number of the generation.
    pub(crate) subject: (u64, Inquiry),
    report: Arc<Mutex<Report>>,
    /// The UIDs of the workloads that it has restarted.
    pub(crate) restarted: Arc<Mutex<BTreeSet<String>>>,
    task: AbortOnDropHandle<()>,
}

pub(crate) struct Visitor {
    pub(crate) inspection: Box<dyn Inspection>,
    /// `None` if the value has replaced none.
    pub(crate) follower: Option<Follower>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) settling_time: Duration,
    /// The halt that an earlier task has found.
    pub(crate) halt: Option<String>,
}

impl Visit {
    /// `changed` is called after each change of the report. The task ends with `interruption`.
    pub(crate) fn start(
        subject: (u64, Inquiry),
        mut visitor: Visitor,
        recorder: Recorder,
        changed: impl Fn() + Send + Sync + 'static,
        interruption: impl Future<Output = ()> + Send + 'static,
    ) -> Self {
        let restarted = Arc::new(Mutex::new(BTreeSet::new()));
        let uids = restarted.clone();
        visitor.inspection.on_restart(Arc::new(move |workload, reason| {
            uids.lock().insert(workload.uid.clone());
            recorder.record(workload, Severity::Normal, "Restarted", reason);
        }));

        let report = Arc::new(Mutex::new(Report::waiting()));
        let (shared, inquiry) = (report.clone(), subject.1.clone());
        let task = tokio::spawn(coffer_runtime::lease::within_term(async move {
            let publish = |new: &Report| {
                if std::mem::replace(&mut *shared.lock(), new.clone()) != *new {
                    changed();
                }
            };
            tokio::select! {
                biased;
                () = interruption => changed(),
                () = visitor.run(&inquiry, &publish) => {}
            }
        }));
        Self { subject, report, restarted, task: AbortOnDropHandle::new(task) }
    }

    /// `None` if the task has ended. A proof that is too old is left out.
    pub(crate) fn report(&self, now: Duration) -> Option<Report> {
        let mut report = self.report.lock().clone();
        report.proof.take_if(|proof| PROOF_LIFETIME < now.saturating_sub(proof.at));
        report.pinned.take_if(|pinned| PROOF_LIFETIME < now.saturating_sub(pinned.at));
        (!self.task.is_finished()).then_some(report)
    }
}

impl Visitor {
    async fn run(mut self, inquiry: &Inquiry, publish: &(dyn Fn(&Report) + Sync)) {
        let begun = self.clock.monotonic();
        let mut report = Report { halt: self.halt.take(), ..Report::default() };
        let (mut rollout, mut stuck_since) = (Rollout::Complete, None);
        let mut first_pinned: Option<Pinned> = None;
        // A search can be slow, and pods cannot wait for it if their credential has ended or is about to.
        if !inquiry.is_paced() {
            let copies = OptionFuture::from(self.follower.clone().map(|it| it.hurry(inquiry)));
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
            let mut pause =
                (end.saturating_sub(begun) / 10).clamp(PAUSE.0, PAUSE.1).max(end.saturating_sub(start));
            let needs_person = match sighting {
                Sighting::Holders { .. } => matches!(rollout, Rollout::Stuck(_)),
                _ => matches!(sighting, Sighting::Stuck { .. }),
            };
            stuck_since = stuck_since.or(Some(end)).filter(|_| needs_person);
            report.is_stuck = stuck_since.is_some_and(|since| self.settling_time < end.saturating_sub(since));

            let pinned =
                self.inspection.stale_reads().filter(|_| needs_person).map(|reads| Pinned { at: end, reads });
            first_pinned =
                first_pinned.filter(|first| pinned.as_ref().is_some_and(|it| it.reads == first.reads));
            let has_settled = first_pinned.as_ref().is_some_and(|it| it.at + self.settling_time <= start);
            first_pinned = first_pinned.or_else(|| pinned.clone());
            report.pinned = pinned.filter(|_| has_settled);

            // A restart that only waits must not hide what needs a person.
            let hindrance =
                hindrance(&rollout).filter(|_| !(needs_person && matches!(rollout, Rollout::Incomplete(_))));
            match sighting {
                Sighting::Nobody { .. } | Sighting::Untried => {
                    let (is_in_use, is_untried) =
                        (sighting == Sighting::Nobody { is_in_use: true }, sighting == Sighting::Untried);
                    let settled = report.clear_since.get_or_insert(end).saturating_add(self.settling_time);
                    report.proof = (report.is_clear && settled <= start).then_some(Unheld {
                        at: end,
                        is_in_use,
                        is_untried,
                    });
                    (report.is_clear, report.has_rolled, report.holders) = (true, true, Some(Vec::new()));
                    "nobody holds an earlier value; a second search will confirm that"
                        .clone_into(&mut report.obstacle);
                    pause =
                        if report.proof.is_some() { pause } else { settled.saturating_sub(end).max(PAUSE.0) };
                    publish(&report);
                }
                Sighting::Holders { obstacle, mut names } | Sighting::Stuck { obstacle, mut names } => {
                    names.truncate(MAX_HOLDERS);
                    (report.clear_since, report.proof, report.is_clear) = (None, None, false);
                    report.holders = Some(names).filter(|names| !names.is_empty()).or(report.holders);
                    report.obstacle = shortened(hindrance.unwrap_or(&obstacle));
                    publish(&report);
                    // The restart engine decides when a halt ends. An urgent restart goes past some failed
                    // workloads, so after a halt it continues only for the copies.
                    let has_copies = !self.inspection.stale_copies().is_empty();
                    if report.halt.is_none() || !inquiry.is_urgent || has_copies {
                        let had_rolled = report.has_rolled;
                        rollout = self.restart(inquiry, &mut report, publish).await;
                        pause = if report.has_rolled && !had_rolled { Duration::ZERO } else { pause };
                    }
                }
            }
            self.clock.sleep(pause).await;
        }
    }

    async fn restart(
        &mut self,
        inquiry: &Inquiry,
        report: &mut Report,
        publish: &(dyn Fn(&Report) + Sync),
    ) -> Rollout {
        let copies = self.inspection.stale_copies();
        if let Some(follower) = &self.follower {
            self.inspection.include_copies(follower.restartable(&copies));
        }

        let mut progress = |line: &str| {
            (report.has_rolled, report.obstacle) = (false, shortened(line));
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

        let may_spread = match rollout {
            _ if !inquiry.is_paced() => true,
            Rollout::Complete => true,
            Rollout::Stuck(_) => report.halt.is_none(),
            Rollout::Incomplete(_) | Rollout::Failed(_) => false,
        };
        if let Some(follower) = self.follower.as_mut().filter(|_| may_spread)
            && follower.refresh(&copies).await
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
