//! `GET /coffer/v1/audit` evaluates every stored object with the server's encryption keys. It serves `coffer audit` for
//! a store that only this server can open.
//!
//! The response consists of JSON lines: progress while the audit runs, and the report at the end. An audit may
//! therefore take as long as it needs, but it ends if the store stalls or the client disconnects. Only one runs at a
//! time, because it reads and decrypts everything.
//!
//! No line contains a byte of a value. The path is authorized as a non-resource URL, which `system:masters` may get.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coffer_config::encryption::Transformers;
use coffer_keys::audit::{Auditor, Report, live};
use coffer_server::api::Route;
use coffer_server::encryption::Encryption;
use coffer_store::clusters::Clusters;
use coffer_store::kv::{Kv, KvError};
use coffer_types::Status;
use coffer_types::time::Clock;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::task::JoinHandle;

/// The path of the endpoint that audits all stored objects.
pub const PATH: &str = "/coffer/v1/audit";

/// How long an audit of encryption at rest may make no progress before it fails.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// The least time between two progress lines in the response of an audit of encryption at rest.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);
/// The `Retry-After` for a request that arrives while another audit runs. Most audits take less time.
const RETRY_AFTER_SECONDS: i32 = 5;

/// One JSON line of an audit's response.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Line {
    /// The audit is still running, and has come this far.
    Progress {
        /// The number of stored objects that have been evaluated.
        done: u64,
        /// The number of stored objects in all.
        total: u64,
    },
    /// The audit's findings. This is the last line.
    Report(Report),
    /// The audit failed with this message. This is the last line.
    Failed(String),
}

/// Builds the endpoint that audits the encryption of all stored objects for `coffer audit`, and streams its progress
/// and report.
pub(crate) fn route(
    clusters: &Clusters,
    prefix: &str,
    encryption: &Arc<Encryption>,
    clock: &Arc<dyn Clock>,
) -> Route {
    let audits = Arc::new(Audits {
        clusters: clusters.clone(),
        prefix: prefix.to_owned(),
        encryption: encryption.clone(),
        clock: clock.clone(),
        slot: Arc::new(Semaphore::new(1)),
    });
    let respond = move |_| -> futures::future::BoxFuture<'static, _> {
        let audits = audits.clone();
        Box::pin(async move { audits.start().await })
    };
    Route::streamed(PATH, "application/x-ndjson", Box::new(respond))
}

/// Starts the audits of one server's encryption at rest, one at a time.
struct Audits {
    clusters: Clusters,
    prefix: String,
    encryption: Arc<Encryption>,
    clock: Arc<dyn Clock>,
    /// The single permit, which an audit holds until it has stopped reading, even if its client has disconnected.
    slot: Arc<Semaphore>,
}

impl Audits {
    /// Starts an audit and returns the lines of its response, or a 429 if another audit is running.
    async fn start(&self) -> Result<BoxStream<'static, Bytes>, Status> {
        let permit = self.slot.clone().try_acquire_owned().map_err(|_| busy())?;

        let keys = self.encryption.current().afresh().await.map_err(Status::internal)?;
        keys.check_plugins().await.map_err(|why| Status::new(503, "ServiceUnavailable", why))?;
        let transformers = Transformers::clone(&keys.transformers());
        let auditor = Auditor::new(&self.prefix, Some(transformers)).map_err(Status::internal)?;

        let (progress_sender, progress) = watch::channel((0, 0));
        let audit = tokio::task::spawn_blocking({
            let clusters = self.clusters.clone();
            let runtime = Handle::current();
            // Decryption takes long and may block on a KMS plugin, so it must not run on the server's worker threads.
            move || runtime.block_on(read(clusters, auditor, progress_sender, permit))
        });

        let running = Running { audit, progress, clock: self.clock.clone(), next_line: Duration::ZERO };
        let lines = stream::unfold(Some(running), |running| async { running?.next().await });
        Ok(lines.map(|line| Bytes::from(json_line(&line))).boxed())
    }
}

fn busy() -> Status {
    Status::new(429, "TooManyRequests", "an audit is already running; only one can run at a time")
        .retry_after(RETRY_AFTER_SECONDS)
}

/// Audits all stores and publishes the counts of evaluated and total objects. Returns `None` if the client disconnects
/// first.
async fn read(
    clusters: Clusters,
    auditor: Auditor,
    progress_sender: watch::Sender<(u64, u64)>,
    _permit: OwnedSemaphorePermit,
) -> Option<Result<Report, KvError>> {
    let mut progress = |done, total| {
        progress_sender.send_replace((done, total));
    };
    let stores: Vec<&dyn Kv> = clusters.all().iter().map(|kv| &**kv).collect();
    tokio::select! {
        biased;
        () = progress_sender.closed() => None,
        report = live::audit(&stores, &auditor, &mut progress) => Some(report),
    }
}

/// A running audit, from which the lines of its response are produced.
struct Running {
    audit: JoinHandle<Option<Result<Report, KvError>>>,
    progress: watch::Receiver<(u64, u64)>,
    clock: Arc<dyn Clock>,
    /// The earliest monotonic time for the next progress line.
    next_line: Duration,
}

impl Running {
    /// Waits for the next line. It is returned together with the audit, or with `None` if it is the last one.
    async fn next(mut self) -> Option<(Line, Option<Self>)> {
        loop {
            let is_running = tokio::select! {
                changed = self.progress.changed() => changed.is_ok(),
                () = self.clock.sleep(STALL_TIMEOUT) => {
                    let text = format!("the store has not responded for {} s", STALL_TIMEOUT.as_secs());
                    return Some((Line::Failed(text), None));
                }
            };
            if !is_running {
                break;
            }

            let (done, total) = *self.progress.borrow_and_update();
            let now = self.clock.monotonic();
            if self.next_line <= now {
                self.next_line = now + PROGRESS_INTERVAL;
                return Some((Line::Progress { done, total }, Some(self)));
            }
        }

        let last = match self.audit.await {
            Ok(Some(Ok(report))) => Line::Report(report),
            Ok(Some(Err(error))) => Line::Failed(format!("the store did not respond: {error}")),
            Ok(None) | Err(_) => Line::Failed("the audit stopped".to_owned()),
        };
        Some((last, None))
    }
}

fn json_line(line: &Line) -> Vec<u8> {
    // Serializing numbers and strings cannot fail.
    let mut text = serde_json::to_vec(line).unwrap_or_default();
    text.push(b'\n');
    text
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use coffer_server::api::Answer;
    use coffer_sim::SimClock;

    use super::*;
    use crate::slow_store::SlowStore;

    struct World {
        store: Arc<SlowStore>,
        clock: SimClock,
        route: Route,
    }

    impl World {
        fn new(pages: usize) -> Self {
            let store = Arc::new(SlowStore::new(pages));
            let clock = SimClock::default();
            let time: Arc<dyn Clock> = Arc::new(clock.clone());
            let route = route(&Clusters::one(store.clone()), "/registry", &Encryption::none(), &time);
            Self { store, clock, route }
        }

        async fn request(&self) -> Result<BoxStream<'static, Bytes>, Status> {
            let Answer::Pieces(make) = &self.route.answer else { panic!("an answer in lines") };
            make(Vec::new()).await
        }
    }

    async fn line(lines: &mut BoxStream<'static, Bytes>) -> Option<Line> {
        let text = lines.next().await?;
        assert!(text.ends_with(b"\n"));
        Some(serde_json::from_slice(&text).expect("a line"))
    }

    /// The clock advances by almost ten minutes in all, while the store returns one page at a time.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn an_audit_reports_its_progress_and_takes_as_long_as_it_needs() {
        let world = World::new(20);
        let mut lines = world.request().await.expect("a stream");
        for page in 1..=19 {
            world.store.permits.add_permits(1);
            assert_eq!(line(&mut lines).await, Some(Line::Progress { done: page, total: 20 }));
            world.clock.advance(STALL_TIMEOUT / 2);
        }
        world.store.permits.add_permits(1);
        let mut last = line(&mut lines).await;
        if last == Some(Line::Progress { done: 20, total: 20 }) {
            last = line(&mut lines).await;
        }
        let Some(Line::Report(report)) = last else { panic!("{last:?}") };
        assert_eq!((report.revision, report.findings.len(), report.opened), (7, 20, true));
        assert_eq!(line(&mut lines).await, None);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_store_that_stops_answering_ends_the_audit() {
        let world = World::new(2);
        let mut lines = world.request().await.expect("a stream");
        world.store.permits.add_permits(1);
        assert_eq!(line(&mut lines).await, Some(Line::Progress { done: 1, total: 2 }));
        let stalled = tokio::spawn(async move { line(&mut lines).await });
        while !stalled.is_finished() {
            tokio::time::sleep(Duration::from_millis(5)).await;
            world.clock.advance(STALL_TIMEOUT / 4);
        }
        let text = "the store has not responded for 60 s".to_owned();
        assert_eq!(stalled.await.expect("no panic"), Some(Line::Failed(text)));
        wait_until_free(&world).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn there_is_one_audit_at_a_time() {
        let world = World::new(3);
        let mut first = world.request().await.expect("a stream");
        for _ in 0..3 {
            let busy = world.request().await.err().expect("busy");
            assert_eq!((busy.code, &*busy.reason), (429, "TooManyRequests"));
            assert_eq!(busy.message, "an audit is already running; only one can run at a time");
            assert_eq!(busy.details.expect("details").retry_after_seconds, RETRY_AFTER_SECONDS);
        }
        world.store.permits.add_permits(3);
        while let Some(line) = line(&mut first).await {
            assert!(!matches!(line, Line::Failed(_)), "{line:?}");
        }
        wait_until_free(&world).await;
    }

    /// The audit stops reading when its client disconnects, and the next one may begin.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn an_audit_whose_reader_is_gone_ends() {
        let world = World::new(1_000);
        let mut lines = world.request().await.expect("a stream");
        world.store.permits.add_permits(1);
        assert_eq!(line(&mut lines).await, Some(Line::Progress { done: 1, total: 1_000 }));
        drop(lines);
        wait_until_free(&world).await;
        assert_eq!(world.store.served.load(Ordering::SeqCst), 1);
    }

    /// Waits until another audit can start.
    async fn wait_until_free(world: &World) {
        while world.request().await.is_err() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }
}
