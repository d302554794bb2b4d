//! A running operator, and how the benchmark detects that it has finished its work.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use coffer_sim::peers::{Process, free_port, request};
use tempfile::TempDir;

use crate::cluster::STALL;

/// An operator is quiet when it uses less than `QUIET_CPU_SECONDS` in this time.
const QUIET: Duration = Duration::from_secs(2);
const QUIET_CPU_SECONDS: f64 = 0.01;

pub(crate) struct Operator {
    pub(crate) process: Process,
    metrics_url: String,
    _logs: TempDir,
}

impl Operator {
    /// Starts the program of `command` with its arguments and the flags that both operators get.
    pub(crate) fn start(name: &str, command: &Command, kubeconfig: &Path) -> Self {
        let logs = tempfile::tempdir().expect("a directory");
        let address = format!("127.0.0.1:{}", free_port());
        let mut full = Command::new(command.get_program());
        full.args(command.get_args()).args(["--concurrent=16", &format!("--metrics-addr={address}")]);
        full.env_clear().env("KUBECONFIG", kubeconfig);
        let process = Process::start(name, &mut full, logs.path());
        Self { process, metrics_url: format!("http://{address}"), _logs: logs }
    }

    /// Waits until the operator is quiet, and returns its CPU seconds since its start.
    pub(crate) async fn wait_until_quiet(&mut self) -> f64 {
        let started = Instant::now();
        let mut before = cpu_seconds(self.process.id());
        loop {
            tokio::time::sleep(QUIET).await;
            assert_eq!(self.process.ended(), None, "the operator ended:\n{}", self.process.log());
            let now = cpu_seconds(self.process.id());
            if now - before < QUIET_CPU_SECONDS {
                return now;
            }
            assert!(started.elapsed() < STALL, "the operator stays busy:\n{}", self.process.log());
            before = now;
        }
    }

    /// Like `wait_until_quiet`, but also until the operator has reconciled `size` ExternalSecrets.
    /// The CPU time is read before the metrics, so it excludes the request that confirms the end.
    pub(crate) async fn wait_until_reconciled(&mut self, size: u32) -> f64 {
        let started = Instant::now();
        loop {
            let seconds = self.wait_until_quiet().await;
            let count = self.reconciled();
            if count == size as usize {
                return seconds;
            }
            assert!(started.elapsed() < STALL, "only {count} of {size} reconciled:\n{}", self.process.log());
            eprintln!("  quiet after {count} of {size} objects; the CPU time includes a request for metrics");
        }
    }

    /// Both operators add an object's series to this counter at the end of its first reconcile.
    fn reconciled(&self) -> usize {
        let metrics = request(&self.metrics_url, "GET", "/metrics", &[], "").map(|response| response.body);
        let is_series = |line: &&str| line.starts_with("externalsecret_sync_calls_total{");
        let metrics = metrics.unwrap_or_default();
        let has_failed =
            |line: &&str| line.starts_with("externalsecret_sync_calls_error{") && !line.ends_with(" 0");
        assert_eq!(metrics.lines().find(has_failed), None, "a reconcile failed");
        metrics.lines().filter(is_series).count()
    }
}

/// User and system time. Linux has two lower bounds, of which this is the larger: the process's total is rounded
/// down to hundredths of a second, and the threads' exact times omit the threads that have ended.
pub(crate) fn cpu_seconds(process: u32) -> f64 {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).expect("the process runs");
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    let ticks: f64 = fields.skip(11).take(2).map(|ticks| ticks.parse::<f64>().expect("a number")).sum();

    let threads = std::fs::read_dir(format!("/proc/{process}/task")).expect("the process runs");
    let nanoseconds = threads.filter_map(|thread| {
        let stat = std::fs::read_to_string(thread.ok()?.path().join("schedstat")).ok()?;
        stat.split_whitespace().next()?.parse::<f64>().ok()
    });
    (ticks / 100.0).max(nanoseconds.sum::<f64>() / 1e9)
}
