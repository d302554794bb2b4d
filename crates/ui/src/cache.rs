//! Keeps the latest reports, and limits how often they are read, however many pages poll.
//!
//! A report is read only when a page requests it. The read continues in the background, so no request waits
//! for a slow cluster.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use coffer_types::time::Clock;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

use crate::page::Table;
use crate::{Cause, Reports, Settings, Site, Unavailable};

/// The most reports that are cached or being read.
const ENTRIES: usize = 16;
/// The number of reads that run at once.
const CONCURRENT: usize = 4;
/// The least time for which the read of a report occupies one of the [`CONCURRENT`] slots, which limits the rate of
/// reads.
const TURN: Duration = Duration::from_secs(1);
/// The pause after a read is at least this multiple of its duration.
const REST: u32 = 4;
/// The time for which a request waits for the read that it has started.
const WAIT: Duration = Duration::from_secs(1);
/// How much later than expected the next report may be, before the page marks the present one as outdated.
const GRACE: Duration = Duration::from_secs(10);

/// Which report a page requests. It is the key of the cache.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Subject {
    Overview { namespace: String },
    Secret { namespace: String, name: String },
    Rotations { namespace: String },
    Installation { namespace: String },
    Operator,
    Keys(Site),
    Audit,
}

pub(crate) enum Document {
    Overview(Table),
    Whole(Json),
}

/// The state of one report. Times are monotonic.
#[derive(Clone, Default)]
pub(crate) struct Snapshot {
    /// The last report. It outlives an outage, but not a denial.
    pub(crate) document: Option<Arc<Document>>,
    /// A number that differs for every document of this process.
    pub(crate) version: u64,
    /// The error of the last read.
    pub(crate) failure: Option<Unavailable>,
    read_at: Duration,
    took: Duration,
    /// When the next read may start.
    due: Duration,
    /// The earliest time of the next read if the document is `superseded`, and so is read before it is `due`.
    rested: Duration,
    /// Whether another report shows a change that makes this document out of date.
    superseded: bool,
    requested_at: Duration,
    reading: bool,
}

impl Snapshot {
    pub(crate) fn age(&self, now: Duration) -> Duration {
        now.saturating_sub(self.read_at)
    }

    /// The phase and the revision in a report on keys. A change of either supersedes the audit.
    fn key_state(&self) -> Option<[Json; 2]> {
        let Document::Whole(json) = self.document.as_deref()? else { return None };
        Some(["phase", "revision"].map(|field| json["report"][field].clone()))
    }

    /// Whether the document may no longer describe the cluster.
    pub(crate) fn is_outdated(&self, now: Duration) -> bool {
        let late = self.due.saturating_add(self.took * 2 + GRACE) < now;
        self.document.is_some() && (self.failure.is_some() || late)
    }
}

pub(crate) struct Cache {
    reports: Arc<dyn Reports>,
    clock: Arc<dyn Clock>,
    refresh: Duration,
    entries: Mutex<HashMap<Subject, watch::Sender<Snapshot>>>,
    turns: Semaphore,
    versions: AtomicU64,
    stop: CancellationToken,
}

impl Cache {
    pub(crate) fn new(settings: &Settings, stop: CancellationToken) -> Arc<Self> {
        Arc::new(Self {
            reports: settings.reports.clone(),
            clock: settings.clock.clone(),
            refresh: settings.refresh,
            entries: Mutex::default(),
            turns: Semaphore::new(CONCURRENT),
            versions: AtomicU64::new(1),
            stop,
        })
    }

    /// Returns the state of a report. If a read is due, it starts one, and waits for at most [`WAIT`]. Returns
    /// `None` if too many other reports are being read.
    pub(crate) async fn get(self: &Arc<Self>, subject: Subject) -> Option<Snapshot> {
        let (entry, starts) = self.claim(&subject)?;
        let mut receiver = entry.subscribe();
        if starts {
            let update = self.clone().update(subject, entry.clone());
            tokio::spawn(self.stop.clone().run_until_cancelled_owned(update));
            tokio::select! {
                _ = receiver.wait_for(|snapshot| !snapshot.reading) => {}
                () = self.clock.sleep(WAIT) => {}
            }
        }
        Some(receiver.borrow().clone())
    }

    /// Finds or adds the entry, and returns whether the caller has to start its read.
    fn claim(&self, subject: &Subject) -> Option<(watch::Sender<Snapshot>, bool)> {
        let mut entries = self.entries.lock();
        let now = self.clock.monotonic();
        if ENTRIES <= entries.len() && !entries.contains_key(subject) {
            let idle = entries.iter().filter(|(_, entry)| !entry.borrow().reading);
            let oldest = idle.min_by_key(|(_, entry)| entry.borrow().requested_at)?.0.clone();
            entries.remove(&oldest);
        }

        let entry = entries.entry(subject.clone()).or_default();
        let mut starts = false;
        entry.send_modify(|snapshot| {
            starts =
                !snapshot.reading && (snapshot.due <= now || (snapshot.superseded && snapshot.rested <= now));
            snapshot.superseded &= !starts;
            snapshot.reading |= starts;
            snapshot.requested_at = now;
        });
        Some((entry.clone(), starts))
    }

    /// Reads the console's report on `subject` once one of the concurrent slots (`turns`) is free, stores the result in
    /// `entry`, and sets the time of the next read.
    async fn update(self: Arc<Self>, subject: Subject, entry: watch::Sender<Snapshot>) {
        let _turn = self.turns.acquire().await;
        let started = self.clock.monotonic();
        // The usual time between two reads, which is longer for the more expensive reports.
        let pause = self.refresh.saturating_mul(match subject {
            Subject::Secret { .. } | Subject::Rotations { .. } | Subject::Keys(_) => 1,
            Subject::Overview { .. } | Subject::Installation { .. } => 2,
            Subject::Operator => 5,
            Subject::Audit => 10,
        });
        let result = read(&*self.reports, &subject).await;
        let now = self.clock.monotonic();
        let took = now.saturating_sub(started);
        // The least time until the next read. It grows with the duration of this one, so that a slow report is read
        // less often, even if it is `superseded`: known from another report to be out of date.
        let rest = self.refresh.max(took * REST);

        // Store the result. The next read is at `due`, or already at `rested` if the report gets superseded. The last
        // document stays after a failure, unless the report is now forbidden or absent.
        let before = entry.borrow().key_state();
        entry.send_modify(|snapshot| {
            snapshot.reading = false;
            snapshot.rested = now.saturating_add(rest);
            snapshot.due = now.saturating_add(pause.max(rest));
            match result {
                Ok(document) => {
                    snapshot.document = Some(Arc::new(document));
                    snapshot.failure = None;
                    snapshot.version = self.versions.fetch_add(1, Ordering::Relaxed);
                    snapshot.read_at = now;
                    snapshot.took = took;
                }
                Err(failure) => {
                    match failure.cause {
                        // Retry at the base interval: the duration of a timeout is no reason to delay the recovery.
                        Cause::Disconnected => snapshot.due = now.saturating_add(self.refresh),
                        Cause::Forbidden | Cause::Absent => snapshot.document = None,
                        Cause::Failed => {}
                    }
                    snapshot.failure = Some(failure);
                }
            }
        });

        // If this report shows a change of the encryption keys, have the audit of encryption repeated early.
        let after = entry.borrow().key_state();
        if subject == Subject::Keys(Site::Local)
            && before != after
            && let Some(audit) = self.entries.lock().get(&Subject::Audit)
        {
            audit.send_modify(|snapshot| snapshot.superseded = true);
        }

        // Keep the slot for a minimum time, to limit the rate of reads.
        self.clock.sleep(TURN.saturating_sub(took)).await;
    }
}

async fn read(reports: &dyn Reports, subject: &Subject) -> Result<Document, Unavailable> {
    Ok(match subject {
        Subject::Overview { namespace } => Document::Overview(Table::new(reports.listing(namespace).await?)),
        Subject::Secret { namespace, name } => {
            let trace = reports.trace(namespace, name).await?;
            Document::Whole(json!({"links": trace.links(), "report": trace}))
        }
        Subject::Rotations { namespace } => Document::Whole(reports.rotations(namespace).await?),
        Subject::Installation { namespace } => Document::Whole(json!(reports.installation(namespace).await?)),
        Subject::Operator => Document::Whole(json!({"problem": reports.operator_problem().await})),
        Subject::Keys(site) => Document::Whole(json!(reports.keys(*site).await?)),
        Subject::Audit => Document::Whole(json!(reports.audit().await?)),
    })
}
