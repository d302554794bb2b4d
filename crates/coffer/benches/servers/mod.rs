//! The harness for benchmarks of whole servers. It runs kube-apiserver and then coffer on the same etcd, with the same
//! client (client-go), TLS, RBAC and aesgcm, and prints a table that compares them.
//!
//! Figures are per CPU second of the server's process, so that a busy machine changes them little.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use coffer_sim::peers::{ApiserverOptions, Coffer, Etcd, KubeApiserver, Kubectl, Pki, program};
use serde_json::Value;

/// The number of objects that a benchmark creates and then lists.
pub(crate) const OBJECTS: &str = "10000";

/// How long a server is left alone before its memory is read.
const QUIET: Duration = Duration::from_secs(3);
/// The time that the readiness prober gets to start before the server does.
const PROBER_STARTUP: Duration = Duration::from_millis(500);

const ENCRYPTION: &str = "\
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
- resources: [secrets]
  providers:
  - aesgcm: {keys: [{name: key1, secret: AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=}]}
  - identity: {}
";

/// One line of the table.
pub(crate) struct Row {
    pub(crate) what: &'static str,
    pub(crate) figure: Figure,
    pub(crate) target: Option<Target>,
}

/// What a row measures. The lists of strings are arguments for the load generator.
pub(crate) enum Figure {
    /// Operations per CPU second, under a load with these arguments.
    Rate(&'static [&'static str]),
    /// Operations per CPU second, after the function has configured the server.
    RateAfter(fn(&Kubectl), &'static [&'static str]),
    /// CPU milliseconds of one operation, under a load with these arguments.
    Cost(&'static [&'static str]),
    /// Resident memory in MiB, after a while without load.
    Resident,
    /// Resident memory in MiB while idle watches are open, under a load with these arguments.
    Holding(&'static [&'static str]),
    /// The factor by which resident memory grows at its peak when all watches of the load are closed at once.
    Closing(&'static [&'static str]),
    /// Seconds from a restart of the process until it reports readiness, with the objects of the earlier rows.
    Ready,
}

/// The bound that Coffer's figure must meet.
#[derive(Clone, Copy)]
pub(crate) enum Target {
    /// A lower bound on Coffer's figure divided by kube-apiserver's.
    RatioAtLeast(f64),
    /// An upper bound on Coffer's figure divided by kube-apiserver's.
    RatioAtMost(f64),
    /// An upper bound on Coffer's figure itself.
    AtMost(f64),
}

impl Target {
    fn holds(self, theirs: f64, ours: f64) -> bool {
        match self {
            Self::RatioAtLeast(least) => least <= ours / theirs,
            Self::RatioAtMost(most) => ours / theirs <= most,
            Self::AtMost(most) => ours <= most,
        }
    }

    fn text(self) -> String {
        match self {
            Self::RatioAtLeast(least) => format!(">= {least}x"),
            Self::RatioAtMost(most) => format!("<= {most}x"),
            Self::AtMost(most) => format!("<= {most}"),
        }
    }
}

/// The operations that a benchmark needs from either server.
pub(crate) trait Server {
    fn kubeconfig(&self) -> &Path;
    fn id(&self) -> u32;
    fn end(&mut self);
    fn restart(&mut self);
}

impl Server for KubeApiserver {
    fn kubeconfig(&self) -> &Path {
        self.kubeconfig()
    }

    fn id(&self) -> u32 {
        self.id()
    }

    fn end(&mut self) {
        self.end();
    }

    fn restart(&mut self) {
        self.restart();
    }
}

impl Server for Coffer {
    fn kubeconfig(&self) -> &Path {
        self.kubeconfig()
    }

    fn id(&self) -> u32 {
        self.id()
    }

    fn end(&mut self) {
        self.end();
    }

    fn restart(&mut self) {
        self.restart();
    }
}

/// Starts kube-apiserver and then coffer, and returns what `theirs` and `ours` have measured on them.
pub(crate) fn on_both<T, U>(
    theirs: impl FnOnce(&mut dyn Server) -> T,
    ours: impl FnOnce(&mut dyn Server) -> U,
) -> (T, U) {
    let directory = tempfile::tempdir().expect("a directory");
    let encryption = directory.path().join("encryption.yaml");
    std::fs::write(&encryption, ENCRYPTION).expect("written");
    let options = |prefix| ApiserverOptions {
        encryption: Some(&encryption),
        prefix: Some(prefix),
        ..Default::default()
    };

    print_machine();
    let etcd = Etcd::start();
    eprintln!("measuring kube-apiserver");
    let theirs = theirs(&mut KubeApiserver::start(&etcd, &options("/peer")));

    let pki = Pki::create(&directory.path().join("pki"));
    eprintln!("measuring coffer");
    let ours = ours(&mut Coffer::apiserver(coffer, &etcd, &pki, &options("/ours")));
    print_machine();
    (theirs, ours)
}

/// Measures every row on both servers, and prints the table.
pub(crate) fn compare(rows: &[Row]) {
    let (theirs, ours) = on_both(|server| measure(server, rows), |server| measure(server, rows));
    println!(
        "{:<48}{:>16}{:>12}{:>8}  {:<9}",
        "per CPU second, CPU ms, MiB or s", "kube-apiserver", "coffer", "ratio", "target"
    );

    let mut missed = 0;
    for (row, (theirs, ours)) in rows.iter().zip(theirs.into_iter().zip(ours)) {
        let (target, verdict) = match row.target {
            None => (String::new(), ""),
            Some(target) if target.holds(theirs, ours) => (target.text(), "holds"),
            Some(target) => {
                missed += 1;
                (target.text(), "MISSING")
            }
        };
        let line = format!(
            "{:<48}{theirs:>16.2}{ours:>12.2}{:>8.2}  {target:<9} {verdict}",
            row.what,
            ours / theirs
        );
        println!("{}", line.trim_end());
    }

    if 0 < missed {
        println!("{missed} targets are missed");
    }
}

/// The binary that `COFFER_BINARY` names, or else the one built with the benchmark.
pub(crate) fn coffer() -> Command {
    Command::new(std::env::var_os("COFFER_BINARY").unwrap_or_else(|| env!("CARGO_BIN_EXE_coffer").into()))
}

/// Prints the number of CPUs and the load average.
pub(crate) fn print_machine() {
    let load = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let load: Vec<&str> = load.split_whitespace().take(3).collect();
    let cpus = std::thread::available_parallelism().map_or(0, usize::from);
    println!("{cpus} CPUs, load average {}", load.join(" "));
}

/// Every figure of one server, in the order of the rows.
fn measure(server: &mut dyn Server, rows: &[Row]) -> Vec<f64> {
    rows.iter()
        .map(|row| {
            let figure = match &row.figure {
                Figure::Rate(arguments) => rate(&load(server, arguments)),
                Figure::RateAfter(configure, arguments) => {
                    configure(&Kubectl::new(server.kubeconfig()));
                    rate(&load(server, arguments))
                }
                Figure::Cost(arguments) => 1000.0 / rate(&load(server, arguments)),
                Figure::Resident => resident(server.id()),
                Figure::Holding(arguments) => number(&load(server, arguments), "rss_open_server"),
                Figure::Closing(arguments) => {
                    let report = load(server, arguments);
                    number(&report, "rss_highest_server") / number(&report, "rss_open_server")
                }
                Figure::Ready => ready(server),
            };
            eprintln!("  {}: {figure:.2}", row.what);
            figure
        })
        .collect()
}

/// Operations per CPU second of the server.
pub(crate) fn rate(report: &Value) -> f64 {
    number(report, "ops_per_cpu_s_server")
}

pub(crate) fn number(report: &Value, name: &str) -> f64 {
    report[name].as_f64().unwrap_or(f64::NAN)
}

/// Runs the load generator, and returns its report.
pub(crate) fn load(server: &dyn Server, arguments: &[&str]) -> Value {
    let output = generator(server)
        .args(["-pids", &format!("server={}", server.id())])
        .args(arguments)
        .output()
        .expect("the load generator runs");
    let report = report_of(&output);
    let failed = report["errors"].as_i64().unwrap_or(0) + report["fail"].as_i64().unwrap_or(0);
    assert_eq!(failed, 0, "load {arguments:?}: {report} {}", String::from_utf8_lossy(&output.stderr));
    eprintln!("  {report}");
    report
}

fn generator(server: &dyn Server) -> Command {
    let mut command = Command::new(program("load"));
    command.arg("-kubeconfig").arg(server.kubeconfig());
    command
}

fn report_of(output: &std::process::Output) -> Value {
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "the load generator failed: {errors}");
    serde_json::from_slice(&output.stdout).expect("a line of JSON")
}

/// Restarts the server, and returns the seconds until a prober that polls it finds it ready.
fn ready(server: &mut dyn Server) -> f64 {
    server.end();
    let prober = generator(server)
        .args(["-op", "ready"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the load generator runs");
    std::thread::sleep(PROBER_STARTUP);

    let started = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_secs_f64();
    server.restart();
    let report = report_of(&prober.wait_with_output().expect("the load generator runs"));
    number(&report, "ready_at") - started
}

/// The resident memory of the process `id` in MiB, after it has been idle for `QUIET`.
fn resident(id: u32) -> f64 {
    std::thread::sleep(QUIET);
    memory(id, "VmRSS:")
}

/// Reads the field `name` of `/proc/ID/status`, such as `VmRSS:`, in MiB.
pub(crate) fn memory(id: u32, name: &str) -> f64 {
    let status = std::fs::read_to_string(format!("/proc/{id}/status")).unwrap_or_default();
    let line = status.lines().find(|line| line.starts_with(name)).unwrap_or_default();
    let kilobytes: f64 =
        line.split_whitespace().nth(1).and_then(|number| number.parse().ok()).unwrap_or(f64::NAN);
    kilobytes / 1024.0
}
