//! `cargo xtask conformance envtest` and `bench envtest`: controller-runtime's own suites, unchanged, on both servers.
//!
//! Coffer is selected as docs/server/envtest.md says, with a link and two variables.

use std::collections::HashSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

use anyhow::Context as _;
use jiff::{SignedDuration, Timestamp};
use serde::Deserialize;

use crate::bench::{binary, high_water};
use crate::cluster::built_coffer;
use crate::control_plane::{program, target_directory};
use crate::peers::{cache, install, module};

/// The packages below `pkg`, and their specs that are not pending. A broken setup would shrink the comparison.
const SUITES: [(&str, usize); 4] =
    [("client", 311), ("cache", 276), ("controller/controllerutil", 60), ("envtest", 28)];
/// Runs little more than the setup of the suite `client`, which starts the servers and installs a CRD.
const ONLY_START: [&str; 2] = ["-test.run=^TestClient$", "-ginkgo.focus=should return a new Client$"];
const STARTS: usize = 7;
/// How many times faster and smaller Coffer has to start.
const TARGET: f64 = 5.0;
const POLL: Duration = Duration::from_millis(20);

/// Fails if a test passes on kube-apiserver and not on Coffer.
pub(crate) fn conformance() -> anyhow::Result<()> {
    let servers = Servers::new(&built_coffer()?, &SUITES.map(|(suite, _)| suite))?;
    let logs = servers.directory.display();
    let mut failures = Vec::new();
    for (suite, expected) in SUITES {
        let [theirs, mut ours] = servers.run_both(suite, &[])?;
        println!(
            "{suite}: of {} specs, {} pass on kube-apiserver and {} on Coffer",
            theirs.specs, theirs.passed_specs, ours.passed_specs
        );
        anyhow::ensure!(
            theirs.passed_specs == expected,
            "{expected} should pass on kube-apiserver; see {logs}"
        );
        // Names can repeat, so each of Coffer's results is used once.
        for test in theirs.passed {
            match ours.passed.iter().position(|own| *own == test) {
                Some(index) => drop(ours.passed.swap_remove(index)),
                None => failures.push(format!("{suite}: {test}")),
            }
        }
    }
    anyhow::ensure!(
        failures.is_empty(),
        "these pass only on kube-apiserver (see {logs}):\n{}",
        failures.join("\n")
    );
    Ok(())
}

/// Measures the start until a CRD is served, and the whole suite `client`.
pub(crate) fn bench() -> anyhow::Result<()> {
    let servers = Servers::new(&binary()?, &["client"])?;
    // The first run reads the programs from the disk.
    servers.run_both("client", &ONLY_START)?;
    let starts =
        (0..STARTS).map(|_| servers.run_both("client", &ONLY_START)).collect::<Result<Vec<_>, _>>()?;
    let whole = [servers.run_both("client", &[])?];
    let [[theirs, ours]] = &whole;
    anyhow::ensure!(theirs.passed_specs == ours.passed_specs, "the servers pass different numbers of specs");

    println!("| | kube-apiserver | Coffer | factor |\n|---|---:|---:|---:|");
    let faster = row("start until a CRD is served (s)", &starts, |run| run.setup.as_secs_f64());
    let smaller = row("the server's peak memory by then (MiB)", &starts, |run| run.server.mebibytes);
    row("that start without etcd's (s)", &starts, |run| run.setup_of_server.as_secs_f64());
    row("the server's CPU time for it (s)", &starts, |run| run.server.cpu.as_secs_f64());
    row("the suite `client` (s)", &whole, |run| run.total.as_secs_f64());
    row("the server's peak memory in it (MiB)", &whole, |run| run.server.mebibytes);
    row("the server's CPU time in it (s)", &whole, |run| run.server.cpu.as_secs_f64());
    anyhow::ensure!(TARGET <= faster.min(smaller), "the first two factors must be at least {TARGET}");
    Ok(())
}

/// Prints the medians of both servers, and returns their ratio.
fn row(name: &str, runs: &[[Run; 2]], figure: fn(&Run) -> f64) -> f64 {
    let [theirs, ours] = [0, 1].map(|server| {
        let mut figures = Vec::from_iter(runs.iter().map(|pair| figure(&pair[server])));
        figures.sort_by(f64::total_cmp);
        figures[figures.len() / 2]
    });
    println!("| {name} | {theirs:.2} | {ours:.2} | {:.1} |", theirs / ours);
    theirs / ours
}

struct Servers {
    /// Has the link to Coffer, and the log and report of each suite's last run.
    directory: PathBuf,
    sources: PathBuf,
}

/// One run of a suite on one server.
struct Run {
    /// The names of the Ginkgo specs and plain Go tests that passed.
    passed: Vec<String>,
    specs: usize,
    passed_specs: usize,
    setup: Duration,
    /// The part of `setup` after etcd's first election, which takes a random time of up to a second.
    setup_of_server: SignedDuration,
    total: Duration,
    server: Usage,
}

/// What the API server's process was last seen to have used.
struct Usage {
    first_seen: Timestamp,
    cpu: Duration,
    /// The peak of its resident memory.
    mebibytes: f64,
}

impl Servers {
    fn new(coffer: &Path, suites: &[&str]) -> anyhow::Result<Self> {
        install(&["etcd", "kube-apiserver", "kubectl"])?;
        suites.iter().try_for_each(|suite| install(&[&peer(suite)]))?;
        let directory = target_directory()?.join("envtest");
        if directory.exists() {
            fs::remove_dir_all(&directory)?;
        }
        fs::create_dir_all(&directory)?;
        std::os::unix::fs::symlink(coffer, directory.join("kube-apiserver"))?;
        Ok(Self { directory, sources: module("go/clients", "sigs.k8s.io/controller-runtime")?.join("pkg") })
    }

    /// Runs a suite on kube-apiserver, and then on Coffer.
    fn run_both(&self, suite: &str, arguments: &[&str]) -> anyhow::Result<[Run; 2]> {
        let mut theirs = self.command(suite)?;
        let mut ours = self.command(suite)?;
        ours.env("TEST_ASSET_KUBE_APISERVER", self.directory.join("kube-apiserver"))
            .env("COFFER_CONTROLLERS", "none");
        let measure = |server: &str, command: &mut Command| {
            let log = self.directory.join(format!("{server}-{}.log", peer(suite)));
            run(command.args(arguments), &log).with_context(|| format!("see {}", log.display()))
        };
        Ok([measure("upstream", &mut theirs)?, measure("coffer", &mut ours)?])
    }

    fn command(&self, suite: &str) -> anyhow::Result<Command> {
        let mut command = Command::new(program(&peer(suite))?);
        // A developer's USE_EXISTING_CLUSTER would run the suites against a real cluster.
        command.env_clear().env("HOME", &self.directory).env("KUBEBUILDER_ASSETS", cache()?.join("bin"));
        command.args(["-test.v", "-ginkgo.no-color", "-ginkgo.seed=1"]).current_dir(self.sources.join(suite));
        Ok(command)
    }
}

fn peer(suite: &str) -> String {
    format!("controller-runtime-{}.test", suite.trim_start_matches("controller/"))
}

fn run(command: &mut Command, log: &Path) -> anyhow::Result<Run> {
    let report = log.with_extension("json");
    // A suite that crashes must not be judged by an earlier report.
    fs::write(&report, "")?;
    let output = File::create(log)?;
    command.arg("-ginkgo.json-report").arg(&report).stdout(output.try_clone()?).stderr(output);
    let server = observe_server(&mut command.spawn()?)?;

    let [report]: [Report; 1] =
        serde_json::from_slice(&fs::read(&report)?).context("the suite left no report")?;
    let of_type = |kind| report.spec_reports.iter().filter(move |spec| spec.leaf_node_type == kind);
    let setup =
        of_type("BeforeSuite").find(|spec| spec.state == "passed").context("the servers did not start")?;
    let mut passed = Vec::from_iter(of_type("It").filter(|spec| spec.state == "passed").map(Spec::name));
    let passed_specs = passed.len();
    anyhow::ensure!(0 < passed_specs, "no spec passed");

    let server = server.context("the server's process was not found")?;
    let output = fs::read(log)?;
    let output = String::from_utf8_lossy(&output);
    let plain = output.lines().filter_map(|line| line.strip_prefix("--- PASS: ")?.split(' ').next());
    passed.extend(plain.map(str::to_owned));
    Ok(Run {
        passed,
        specs: of_type("It").count(),
        passed_specs,
        setup: Duration::from_nanos(setup.run_time),
        total: Duration::from_nanos(report.run_time),
        setup_of_server: server.first_seen.duration_until(setup.end_time.parse()?),
        server,
    })
}

/// Waits for a suite, and meanwhile measures its children named `kube-apiserver`.
fn observe_server(suite: &mut Child) -> anyhow::Result<Option<Usage>> {
    let parent = format!("\nPPid:\t{}\n", suite.id());
    let mut unrelated = HashSet::new();
    let mut usage = None;
    while suite.try_wait()?.is_none() {
        for process in fs::read_dir("/proc")?.flatten() {
            let path = process.path().join("status");
            if unrelated.contains(&path) {
                continue;
            }
            let status = fs::read_to_string(&path).unwrap_or_default();
            if !status.contains(&parent) {
                unrelated.insert(path);
            } else if status.starts_with("Name:\tkube-apiserver\n") {
                let usage = usage.get_or_insert(Usage {
                    first_seen: Timestamp::now(),
                    cpu: Duration::ZERO,
                    mebibytes: 0.0,
                });
                usage.cpu = usage.cpu.max(cpu_time(&process.path()).unwrap_or_default());
                usage.mebibytes = usage.mebibytes.max(high_water(&path).unwrap_or_default() as f64 / 1024.0);
            }
        }
        std::thread::sleep(POLL);
    }
    Ok(usage)
}

/// The fields `utime` and `stime`, which Linux reports in hundredths of a second.
fn cpu_time(process: &Path) -> Option<Duration> {
    let stat = fs::read_to_string(process.join("stat")).ok()?;
    let ticks: Option<u64> = stat.split(' ').skip(13).take(2).map(|field| field.parse::<u64>().ok()).sum();
    Some(Duration::from_millis(ticks? * 10))
}

/// Ginkgo's report of a suite. Times are in nanoseconds.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Report {
    run_time: u64,
    spec_reports: Vec<Spec>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Spec {
    container_hierarchy_texts: Option<Vec<String>>,
    leaf_node_type: String,
    leaf_node_text: String,
    state: String,
    end_time: String,
    run_time: u64,
}

impl Spec {
    fn name(&self) -> String {
        format!(
            "{} {}",
            self.container_hierarchy_texts.as_deref().unwrap_or_default().join(" "),
            self.leaf_node_text
        )
    }
}
