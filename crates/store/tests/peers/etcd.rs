//! A real etcd of one member, on free ports and in a directory of its own.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use coffer_runtime::clock::SystemClock;
use coffer_sim::peers::{free_port, program};
use coffer_store::etcd::{EtcdConfig, EtcdKv};
use tempfile::TempDir;

use crate::kv::helpers::Fixture;

/// How long etcd may take to become ready.
const START: Duration = Duration::from_secs(60);

/// A running server. It is killed when this is dropped.
pub(crate) struct Etcd {
    process: Child,
    pub(crate) port: u16,
    scheme: &'static str,
    arguments: Vec<String>,
    directory: TempDir,
}

fn binary() -> PathBuf {
    // `cargo xtask conformance etcd` sets this variable to each version in turn.
    program(&std::env::var("COFFER_ETCD").unwrap_or_else(|_| "etcd".to_owned()))
}

impl Etcd {
    pub(crate) async fn start() -> Self {
        Self::start_with("http", &[]).await
    }

    pub(crate) async fn start_with(scheme: &'static str, arguments: &[String]) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let port = free_port();
        let process = Self::spawn(&directory, port, scheme, arguments);
        let server = Self { process, port, scheme, arguments: arguments.to_vec(), directory };
        server.wait().await;
        server
    }

    fn spawn(directory: &TempDir, port: u16, scheme: &str, arguments: &[String]) -> Child {
        let client = format!("{scheme}://127.0.0.1:{port}");
        let peer = format!("http://127.0.0.1:{}", free_port());
        let log = std::fs::File::create(directory.path().join("log")).expect("a log");
        Command::new(binary())
            .args(["--name", "one", "--listen-client-urls", &client, "--advertise-client-urls", &client])
            .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
            .args(["--initial-cluster", &format!("one={peer}"), "--unsafe-no-fsync"])
            .arg("--data-dir")
            .arg(directory.path().join("data"))
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .expect("etcd starts")
    }

    async fn wait(&self) {
        let begin = Instant::now();
        let log = || std::fs::read_to_string(self.directory.path().join("log")).unwrap_or_default();
        while !log().contains("ready to serve client requests") {
            assert!(begin.elapsed() < START, "etcd is not ready; its log:\n{}", log());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    pub(crate) fn url(&self) -> String {
        format!("{}://127.0.0.1:{}", self.scheme, self.port)
    }

    pub(crate) fn stop(&mut self) {
        self.process.kill().expect("it was running");
        self.process.wait().expect("it ended");
    }

    /// Starts the server again with the same port and data.
    pub(crate) async fn restart(&mut self) {
        self.process = Self::spawn(&self.directory, self.port, self.scheme, &self.arguments);
        self.wait().await;
    }

    pub(crate) fn config(&self) -> EtcdConfig {
        config(vec![self.url()])
    }

    pub(crate) async fn client(&self) -> EtcdKv {
        EtcdKv::connect(self.config()).await.expect("it answers")
    }
}

pub(crate) fn config(endpoints: Vec<String>) -> EtcdConfig {
    let defaults = EtcdConfig::new(endpoints, Arc::new(SystemClock::new()));
    // A stall can outlast the default of 3 seconds.
    EtcdConfig { dial_timeout: Duration::from_secs(8), ..defaults }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        // It may have been stopped already.
        let _ended = self.process.kill().and_then(|()| self.process.wait());
    }
}

pub(crate) async fn fixture() -> Fixture {
    let server = Etcd::start().await;
    Fixture { kv: Box::new(server.client().await), clock: None, _server: Box::new(server) }
}
