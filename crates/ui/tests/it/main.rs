//! The console's server, with reports from memory. The browser tests are in `peers/console`.

mod guard;
mod overview;
mod refresh;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use coffer_sim::clock::SimClock;
use coffer_sim::random::SeededRandom;
use coffer_trace::{ListedSecret, Listing, Trace};
use coffer_types::time::Timestamp;
use coffer_ui::{Assessment, Cause, Console, Reports, Session, Settings, Site, Unavailable};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::RwLock;
use tokio_util::sync::CancellationToken;

const REFRESH: Duration = Duration::from_secs(3);

#[derive(Default)]
struct Cluster {
    rows: Vec<ListedSecret>,
    reads: AtomicUsize,
    /// The revision of the write key.
    revision: AtomicUsize,
    failure: Mutex<Option<Cause>>,
    /// A test locks it for writing to make all reads hang.
    gate: RwLock<()>,
    /// The same for the probes.
    probe_gate: RwLock<()>,
}

impl Cluster {
    async fn read<T>(&self, report: T) -> Result<T, Unavailable> {
        self.reads.fetch_add(1, Ordering::SeqCst);
        let _open = self.gate.read().await;
        let failure = *self.failure.lock();
        failure.map_or(Ok(report), |cause| {
            Err(Unavailable { cause, message: String::new(), hint: String::new() })
        })
    }
}

#[async_trait]
impl Reports for Cluster {
    async fn probe(&self, _: Site) -> Result<(), Unavailable> {
        drop(self.probe_gate.read().await);
        Ok(())
    }

    async fn listing(&self, _: &str) -> Result<Listing, Unavailable> {
        let mut listing = Listing::default();
        listing.secrets.clone_from(&self.rows);
        self.read(listing).await
    }

    async fn trace(&self, _: &str, name: &str) -> Result<Trace, Unavailable> {
        let mut trace = Trace::default();
        trace.name = name.to_owned();
        self.read(trace).await
    }

    async fn keys(&self, _: Site) -> Result<Assessment, Unavailable> {
        let report = serde_json::json!({"revision": self.revision.load(Ordering::SeqCst)});
        self.read(Assessment { report, ..Assessment::default() }).await
    }

    async fn audit(&self) -> Result<Assessment, Unavailable> {
        self.read(Assessment::default()).await
    }
}

struct Running {
    cluster: Arc<Cluster>,
    clock: SimClock,
    address: String,
    token: String,
}

struct Response {
    status: u16,
    head: String,
    body: String,
}

impl Running {
    async fn start(rows: Vec<ListedSecret>) -> Self {
        let cluster = Arc::new(Cluster { rows, ..Cluster::default() });
        let clock = SimClock::new(Timestamp::UNIX_EPOCH);
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address").to_string();
        let settings = Settings {
            reports: cluster.clone(),
            session: Session::default(),
            refresh: REFRESH,
            clock: Arc::new(clock.clone()),
        };
        let console = Console::new(listener, settings, &*SeededRandom::of_test()).expect("a console");
        let token = console.link("/").replace(&format!("http://{address}/#/?token="), "");
        tokio::spawn(console.serve(CancellationToken::new()));
        Self { cluster, clock, address, token }
    }

    /// Sends a request line and headers, in which ADDRESS, PORT and TOKEN are replaced.
    async fn send(&self, line: &str, headers: &[&str]) -> Response {
        let lines: String = headers.iter().flat_map(|header| [*header, "\r\n"]).collect();
        let request = format!("{line} HTTP/1.1\r\n{lines}connection: close\r\n\r\n")
            .replace("ADDRESS", &self.address)
            .replace("PORT", self.address.trim_start_matches("127.0.0.1:"))
            .replace("TOKEN", &self.token);
        let mut stream = TcpStream::connect(&self.address).await.expect("connected");
        stream.write_all(request.as_bytes()).await.expect("sent");
        let mut text = String::new();
        stream.read_to_string(&mut text).await.expect("a response");
        let (head, body) = text.split_once("\r\n\r\n").expect("a head");
        Response {
            status: head[9..12].parse().expect("a status"),
            head: head.to_owned(),
            body: body.to_owned(),
        }
    }

    async fn get(&self, path: &str) -> Response {
        self.send(&format!("GET {path}"), &["host: ADDRESS", "authorization: Bearer TOKEN"]).await
    }

    async fn json(&self, path: &str) -> Value {
        let response = self.get(path).await;
        assert_eq!(response.status, 200, "{path}");
        serde_json::from_str(&response.body).expect("JSON")
    }

    fn reads(&self) -> usize {
        self.cluster.reads.load(Ordering::SeqCst)
    }
}
