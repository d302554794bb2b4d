//! Keeps the latest reports, and limits how often they are read, however many pages poll.
//!
//! A report is read only when a page requests it. The read continues in the background, so no request waits
//! for a slow cluster. During an outage nothing is read, and after it every report is due at once.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use coffer_types::time::Clock;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

use crate::connection::Connection;
use crate::page::Table;
use crate::{Cause, Reports, Settings, Site, Unavailable, view};

/// The most reports that are cached or being read.
const ENTRIES: usize = 16;
/// The number of reads that run at once.
const CONCURRENT: usize = 4;
/// The least time for which the read of a report occupies one of the [`CONCURRENT`] slots, which limits the rate of
/// reads.
const TURN: Duration = Duration::from_secs(1);
/// The pause after a read is at least this multiple of the usual duration of one.
const REST: u32 = 4;
/// The time for which a request waits for the read that it has started.
const WAIT: Duration = Duration::from_secs(1);
/// How much later than expected the next report may be, before the page marks the present one as outdated.
const GRACE: Duration = Duration::from_secs(5);

/// Which report a page requests. It is the key of the cache.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Subject {
    Overview { namespace: String },
    Secret { namespace: String, name: String },
    Credentials { namespace: String },
    Rotations { namespace: String },
    Installation { namespace: String },
    Operator { namespace: String },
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
    /// When the read of the document began.
    read_at: Duration,
    /// The duration of the last successful read.
    took: Duration,
    /// When the document stops counting as live, because its successor should have arrived.
    expires: Duration,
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
        self.document.is_some() && (self.failure.is_some() || self.expires < now)
    }
}

pub(crate) struct Cache {
    reports: Arc<dyn Reports>,
    clock: Arc<dyn Clock>,
    refresh: Duration,
    local: Arc<Connection>,
    peer: Arc<Connection>,
    /// Whether the audit reads etcd itself, and so needs no API server.
    audits_etcd: bool,
    entries: Mutex<HashMap<Subject, watch::Sender<Snapshot>>>,
    turns: Semaphore,
    versions: AtomicU64,
    stop: CancellationToken,
}

impl Cache {
    pub(crate) fn new(settings: &Settings, stop: CancellationToken) -> Arc<Self> {
        let connect = |site| Connection::new(site, settings.reports.clone(), settings.clock.clone());
        Arc::new(Self {
            local: connect(Site::Local),
            peer: connect(Site::Peer),
            audits_etcd: !settings.session.store_flags.is_empty(),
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
        let connection = match subject {
            Subject::Audit if self.audits_etcd => Ok(CancellationToken::new()),
            Subject::Keys(Site::Peer) => self.peer.check(&self.stop),
            _ => self.local.check(&self.stop),
        };
        let (entry, starts) = self.claim(&subject, connection.as_ref().err())?;
        let mut receiver = entry.subscribe();
        if starts && let Ok(lost) = connection {
            let update = self.clone().update(subject, entry.clone(), lost);
            tokio::spawn(self.stop.clone().run_until_cancelled_owned(update));
            tokio::select! {
                _ = receiver.wait_for(|snapshot| !snapshot.reading) => {}
                () = self.clock.sleep(WAIT) => {}
            }
        }
        Some(receiver.borrow().clone())
    }

    /// Finds or adds the entry, and returns whether the caller has to start its read. `outage` is the error of the
    /// connection that the read needs.
    fn claim(
        &self,
        subject: &Subject,
        outage: Option<&Unavailable>,
    ) -> Option<(watch::Sender<Snapshot>, bool)> {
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
            if outage.is_some() {
                snapshot.failure = outage.cloned();
                snapshot.due = now;
            }
            let is_due = snapshot.due <= now || (snapshot.superseded && snapshot.rested <= now);
            starts = is_due && !snapshot.reading && outage.is_none();
            snapshot.superseded &= !starts;
            snapshot.reading |= starts;
            snapshot.requested_at = now;
        });
        Some((entry.clone(), starts))
    }

    /// Reads the console's report on `subject` once one of the concurrent slots (`turns`) is free, stores the result in
    /// `entry`, and sets the time of the next read. It gives up once the connection is `lost`.
    async fn update(
        self: Arc<Self>,
        subject: Subject,
        entry: watch::Sender<Snapshot>,
        lost: CancellationToken,
    ) {
        let _turn = self.turns.acquire().await;
        let started = self.clock.monotonic();
        // The usual time between two reads, which is longer for the more expensive reports.
        let pause = self.refresh.saturating_mul(match subject {
            Subject::Secret { .. } | Subject::Rotations { .. } | Subject::Keys(_) => 1,
            Subject::Overview { .. } | Subject::Installation { .. } => 2,
            Subject::Credentials { .. } | Subject::Operator { .. } => 5,
            Subject::Audit => 10,
        });
        let Some(result) = lost.run_until_cancelled(read(&*self.reports, &subject)).await else {
            return entry.send_modify(|snapshot| snapshot.reading = false);
        };
        let now = self.clock.monotonic();
        let took = now.saturating_sub(started);
        // A single slow read has met a hang, and says nothing about the next.
        let usual = took.min(entry.borrow().took);
        // The least time until the next read. It grows with the usual duration, so that a slow report is read
        // less often, even if it is `superseded`: known from another report to be out of date.
        let rest = self.refresh.max(usual * REST);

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
                    snapshot.read_at = started;
                    snapshot.took = took;
                    snapshot.expires = started.saturating_add(pause.max(rest) + usual * 3 + GRACE);
                    snapshot.due = snapshot.due.min(snapshot.expires);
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
            Document::Whole(view::secret::of(&reports.trace(namespace, name).await?))
        }
        Subject::Credentials { namespace } => {
            Document::Whole(view::credentials::of(&reports.credentials(namespace).await?))
        }
        Subject::Rotations { namespace } => Document::Whole(reports.rotations(namespace).await?),
        Subject::Installation { namespace } => Document::Whole(json!(reports.installation(namespace).await?)),
        Subject::Operator { namespace } => {
            Document::Whole(json!({"warning": reports.operator_warning(namespace).await}))
        }
        Subject::Keys(site) => Document::Whole(json!(reports.keys(*site).await?)),
        Subject::Audit => Document::Whole(json!(reports.audit().await?)),
    })
}
