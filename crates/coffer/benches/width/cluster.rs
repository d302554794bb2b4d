//! The client of the measured cluster, and the CPU time of its processes.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use coffer_sim::peers::until;
use futures::StreamExt as _;
use kube::config::{Config, KubeConfigOptions, Kubeconfig};
use serde_json::Value;

/// How many requests are in flight at a time.
const CONCURRENCY: usize = 8;
/// Work has ended once a window of this length takes at most [`IDLE_MARGIN`] more CPU time than twice an idle one.
const IDLE_WINDOW: Duration = Duration::from_millis(200);
const IDLE_MARGIN: Duration = Duration::from_millis(2);
/// How many windows are waited for at most.
const MAX_WINDOWS: usize = 15;

pub(crate) struct Request(http::Request<Vec<u8>>);

impl Request {
    fn new(method: &str, path: &str, body: Vec<u8>) -> Self {
        Self(http::Request::builder().method(method).uri(path).body(body).expect("a request"))
    }

    pub(crate) fn get(path: &str) -> Self {
        Self::new("GET", path, Vec::new())
    }

    pub(crate) fn delete(path: &str) -> Self {
        Self::new("DELETE", path, Vec::new())
    }

    pub(crate) fn post(path: &str, object: &Value) -> Self {
        Self::new("POST", path, object.to_string().into()).with("content-type", "application/json")
    }

    pub(crate) fn put(path: &str, object: &Value) -> Self {
        Self::new("PUT", path, object.to_string().into()).with("content-type", "application/json")
    }

    /// A patch with the media type `application/FORMAT`.
    pub(crate) fn patch(path: &str, format: &str, patch: &Value) -> Self {
        Self::new("PATCH", path, patch.to_string().into())
            .with("content-type", &format!("application/{format}"))
    }

    pub(crate) fn merge(path: &str, patch: &Value) -> Self {
        Self::patch(path, "merge-patch+json", patch)
    }

    pub(crate) fn with(mut self, header: &'static str, value: &str) -> Self {
        self.0.headers_mut().insert(header, value.parse().expect("a header"));
        self
    }
}

pub(crate) struct Cluster {
    client: kube::Client,
    runtime: tokio::runtime::Runtime,
    /// The process ID of etcd, which is the only child process that is not measured.
    etcd: u32,
    /// The CPU time of an idle window.
    idle: Duration,
}

impl Cluster {
    pub(crate) fn connect(kubeconfig: &Path, etcd: u32) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let client = runtime.block_on(async {
            let file = Kubeconfig::read_from(kubeconfig).expect("a kubeconfig");
            let config = Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await;
            kube::Client::try_from(config.expect("a context")).expect("a client")
        });
        Self { client, runtime, etcd, idle: Duration::ZERO }
    }

    async fn exchange(&self, Request(request): Request) -> http::Response<bytes::Bytes> {
        let response = self.client.send(request.map(Into::into)).await.expect("a response");
        let (parts, body) = response.into_parts();
        http::Response::from_parts(parts, body.collect_bytes().await.expect("a body"))
    }

    pub(crate) fn call(&self, request: Request) -> http::Response<bytes::Bytes> {
        self.runtime.block_on(self.exchange(request))
    }

    /// Sends the requests, all of which must succeed.
    pub(crate) fn send(&self, requests: impl IntoIterator<Item = Request>) {
        let sent = futures::stream::iter(requests).for_each_concurrent(CONCURRENCY, async |request| {
            let line = format!("{} {}", request.0.method(), request.0.uri());
            let response = self.exchange(request).await;
            assert!(response.status().as_u16() < 400, "{line}: {}", String::from_utf8_lossy(response.body()));
        });
        self.runtime.block_on(sent);
    }

    /// Waits until a GET of `path` contains `text`, which can also be in the message of an error.
    pub(crate) fn wait_for(&self, path: &str, text: &str) {
        until(&format!("{path} to have {text:?}"), || {
            if String::from_utf8_lossy(self.call(Request::get(path)).body()).contains(text) {
                return Some(());
            }
            // The requests of the wait are measured too, so there must be few.
            std::thread::sleep(Duration::from_millis(500));
            None
        });
    }

    /// Measures what the cluster uses without work at its present size, as the median of some windows.
    pub(crate) fn measure_idle(&mut self) {
        let mut windows = [(); MAX_WINDOWS].map(|()| {
            let before = self.threads();
            std::thread::sleep(IDLE_WINDOW);
            self.cpu_since(&before)
        });
        windows.sort();
        self.idle = windows[MAX_WINDOWS / 2];
    }

    /// Returns the CPU time that the servers spend on `work` and on its consequences.
    pub(crate) fn cpu_of(&self, work: impl FnOnce()) -> Duration {
        let before = self.threads();
        work();
        let mut spent = self.cpu_since(&before);
        for _ in 0..MAX_WINDOWS {
            std::thread::sleep(IDLE_WINDOW);
            let later = self.cpu_since(&before);
            if later.saturating_sub(spent) < 2 * self.idle + IDLE_MARGIN {
                break;
            }
            spent = later;
        }
        spent
    }

    fn cpu_since(&self, before: &BTreeMap<String, u64>) -> Duration {
        let spent =
            self.threads().into_iter().map(|(id, now)| now.saturating_sub(*before.get(&id).unwrap_or(&0)));
        Duration::from_nanos(spent.sum())
    }

    /// Returns the CPU nanoseconds of each thread of the measured processes.
    fn threads(&self) -> BTreeMap<String, u64> {
        let of_threads = |process: &str, file: &'static str| {
            let threads = std::fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten();
            threads.filter_map(move |thread| {
                let content = std::fs::read_to_string(thread.path().join(file)).ok()?;
                Some((thread.file_name().into_string().ok()?, content))
            })
        };
        let children = String::from_iter(of_threads("self", "children").map(|(_, children)| children));
        let measured = children.split_whitespace().filter(|child| child.parse() != Ok(self.etcd));
        let threads = measured.flat_map(|process| of_threads(process, "schedstat"));
        let times = threads.filter_map(|(id, line)| Some((id, line.split(' ').next()?.parse().ok()?)));
        let times = BTreeMap::from_iter(times);
        assert!(!times.is_empty(), "/proc lists no child process");
        times
    }
}
