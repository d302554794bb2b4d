//! The slow part of a rotation: restarts and searches, in a task that only reports. A new leader starts it again.

use std::sync::Arc;
use std::time::Duration;

use coffer_types::time::Clock;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio_util::task::AbortOnDropHandle;

use crate::holders::{Inquiry, Inspection, Rollout, Sighting};

/// The pause between two searches is a tenth of the time so far, within these limits.
const PAUSE: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(300));
/// An older proof is not used.
const PROOF_LIFETIME: Duration = Duration::from_secs(30);
/// The holders that a record names.
const MAX_HOLDERS: usize = 20;
/// The characters of a message in a record.
const MAX_MESSAGE: usize = 1000;

/// Two searches, a settling time apart, have found nobody, and so has every one between them.
#[derive(Clone, PartialEq)]
pub(super) struct Unheld {
    /// The monotonic time at which the last one ended.
    at: Duration,
    /// Whether a pod runs with the current value.
    pub(super) is_in_use: bool,
    /// Whether a workload will need it, and no pod has worked with it.
    pub(super) is_untried: bool,
}

#[cfg(test)]
impl Unheld {
    pub(super) fn untried() -> Self {
        Self { at: Duration::ZERO, is_in_use: false, is_untried: true }
    }
}

#[derive(Clone, Default, PartialEq)]
pub(super) struct Report {
    /// Whether no workload needs a restart.
    pub(super) has_rolled: bool,
    /// Whether the last search has found nobody.
    pub(super) is_clear: bool,
    pub(super) obstacle: String,
    /// `None` until a search has named them or found nobody.
    pub(super) holders: Option<Vec<String>>,
    /// Why a restart has failed.
    pub(super) halt: Option<String>,
    pub(super) proof: Option<Unheld>,
}

impl Report {
    /// The report before the first search.
    pub(super) fn waiting() -> Self {
        Self {
            obstacle: "the holders of earlier values are being searched for".to_owned(),
            ..Self::default()
        }
    }
}

/// A running task. Dropping this ends it.
pub(crate) struct Visit {
    /// With the number of the generation.
    pub(super) subject: (u64, Inquiry),
    report: Arc<Mutex<Report>>,
    task: AbortOnDropHandle<()>,
}

pub(super) struct Visitor {
    pub(super) inspection: Box<dyn Inspection>,
    pub(super) clock: Arc<dyn Clock>,
    /// Each search lists much of the cluster.
    pub(super) searches: Arc<Semaphore>,
    pub(super) settling_time: Duration,
    /// The halt that an earlier task has found.
    pub(super) halt: Option<String>,
}

impl Visit {
    /// `changed` is called after each change of the report. The task ends with `interruption`.
    pub(super) fn start(
        subject: (u64, Inquiry),
        visitor: Visitor,
        changed: impl Fn() + Send + Sync + 'static,
        interruption: impl Future<Output = ()> + Send + 'static,
    ) -> Self {
        let report = Arc::new(Mutex::new(Report::waiting()));
        let (shared, is_urgent) = (report.clone(), subject.1.is_urgent);
        let task = tokio::spawn(async move {
            let publish = |new: &Report| {
                if std::mem::replace(&mut *shared.lock(), new.clone()) != *new {
                    changed();
                }
            };
            tokio::select! {
                biased;
                () = interruption => changed(),
                () = visitor.run(is_urgent, &publish) => {}
            }
        });
        Self { subject, report, task: AbortOnDropHandle::new(task) }
    }

    /// `None` if the task has ended. A proof that is too old is left out.
    pub(super) fn report(&self, now: Duration) -> Option<Report> {
        let mut report = self.report.lock().clone();
        report.proof.take_if(|proof| PROOF_LIFETIME < now.saturating_sub(proof.at));
        (!self.task.is_finished()).then_some(report)
    }
}

impl Visitor {
    async fn run(mut self, is_urgent: bool, publish: &(dyn Fn(&Report) + Sync)) {
        let (begun, mut clear_since) = (self.clock.monotonic(), None);
        let mut report = Report { halt: self.halt.take(), ..Report::default() };
        let mut hindrance: Option<String> = None;
        loop {
            let Ok(turn) = self.searches.acquire().await else { return };
            let start = self.clock.monotonic();
            let sighting = self.inspection.search().await;
            drop(turn);
            let end = self.clock.monotonic();
            let mut pause =
                (end.saturating_sub(begun) / 10).clamp(PAUSE.0, PAUSE.1).max(end.saturating_sub(start));
            match sighting {
                Sighting::Nobody { .. } | Sighting::Untried => {
                    let (is_in_use, is_untried) =
                        (sighting == Sighting::Nobody { is_in_use: true }, sighting == Sighting::Untried);
                    let settled = clear_since.get_or_insert(end).saturating_add(self.settling_time);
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
                    (clear_since, report.proof, report.is_clear) = (None, None, false);
                    report.holders = Some(names).filter(|names| !names.is_empty()).or(report.holders);
                    report.obstacle = shortened(hindrance.as_ref().unwrap_or(&obstacle));
                    publish(&report);
                    // The restart engine decides when a halt ends. An urgent restart goes past some failed
                    // workloads, so repeating it would give a bad value to all.
                    if report.halt.is_none() || !is_urgent {
                        let had_rolled = report.has_rolled;
                        hindrance = self.restart(&mut report, publish).await;
                        pause = if report.has_rolled && !had_rolled { Duration::ZERO } else { pause };
                    }
                }
            }
            self.clock.sleep(pause).await;
        }
    }

    /// Returns why a workload cannot be restarted now.
    async fn restart(&mut self, report: &mut Report, publish: &(dyn Fn(&Report) + Sync)) -> Option<String> {
        let mut progress = |line: &str| {
            (report.has_rolled, report.obstacle) = (false, shortened(line));
            publish(report);
        };
        let rollout = self.inspection.restart(&mut progress).await;
        report.has_rolled = rollout == Rollout::Complete;
        let hindrance = match rollout {
            Rollout::Complete => return None,
            Rollout::Incomplete(why) | Rollout::Stuck(why) => why,
            Rollout::Failed(why) => report.halt.insert(shortened(&why)).clone(),
        };
        report.obstacle = shortened(&hindrance);
        publish(report);
        Some(hindrance)
    }
}

fn shortened(message: &str) -> String {
    message.chars().take(MAX_MESSAGE).collect()
}
