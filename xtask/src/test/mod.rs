//! `cargo xtask test`: the checks, cheapest first, then the tests.

mod plan;
mod runner;

use std::process::Command;
use std::sync::Mutex;
use std::time::Instant;

use self::plan::Tier;
use crate::peers::{cargo, install, run};
use crate::{arrows, citations, deny, generate, lint};

/// The checks and tests that need no peer.
pub(crate) fn quick() -> anyhow::Result<()> {
    let stages = Stages::start();
    source_checks(&stages)?;
    tests(&stages, Tier::Quick, &[])?;
    stages.run("doc tests", || run(cargo().args(["test", "--workspace", "--doc"])))
}

/// Everything that must pass before a change lands. A peer that cannot be installed is a failure.
pub(crate) fn all() -> anyhow::Result<()> {
    let stages = Stages::start();
    source_checks(&stages)?;
    stages.run("peers", || install(&[]))?;
    stages.run("dependencies", deny::check)?;
    stages.run("Python, Go, JavaScript", lint::check)?;
    stages.run("generated files", generate::check)?;
    let jobs = stages.run("compile tests", || plan::jobs(Tier::Gate, &[]))?;
    std::thread::scope(|scope| {
        let tests = scope.spawn(|| stages.run("tests", || runner::run(jobs)));
        let clippy = stages.run("clippy (during tests)", clippy);
        let docs = stages.run("doc tests (during tests)", || in_idle_time("test", &["--doc"]));
        tests.join().expect("the runner does not panic").and(clippy).and(docs)
    })
}

/// The tests of [`all`] whose names contain one of the filters, without the other checks.
pub(crate) fn only(filters: &[&str]) -> anyhow::Result<()> {
    install(&[])?;
    tests(&Stages::start(), Tier::Gate, filters)
}

/// The tests with peers, long ones included, with a live kube-apiserver in place of the recordings.
pub(crate) fn live(filters: &[&str]) -> anyhow::Result<()> {
    install(&[])?;
    tests(&Stages::start(), Tier::Live, filters)
}

fn source_checks(stages: &Stages) -> anyhow::Result<()> {
    stages.run("format", || run(cargo().args(["fmt", "--all", "--check"])))?;
    stages.run("layers", arrows::check)?;
    stages.run("cited tests", citations::check)
}

fn tests(stages: &Stages, tier: Tier, filters: &[&str]) -> anyhow::Result<()> {
    let jobs = stages.run("compile tests", || plan::jobs(tier, filters))?;
    stages.run("tests", || runner::run(jobs))
}

fn clippy() -> anyhow::Result<()> {
    in_idle_time("clippy", &["--all-targets", "--", "-D", "warnings"])?;
    // Not among all targets: only `cargo xtask conformance` runs them.
    let targets = ["--test=conformance", "--test=providers", "--test=witnesses"];
    in_idle_time("clippy", &[&targets[..], &["--", "-D", "warnings"]].concat())
}

/// Runs cargo on the workspace at a lower priority, so that it fills the time in which tests wait.
fn in_idle_time(verb: &str, arguments: &[&str]) -> anyhow::Result<()> {
    run(Command::new("nice")
        .arg(cargo().get_program())
        .args([verb, "--workspace", "--all-features"])
        .args(arguments))
}

/// Times the stages of a run, and prints the table when dropped.
struct Stages {
    started: Instant,
    rows: Mutex<String>,
}

impl Stages {
    fn start() -> Self {
        Self { started: Instant::now(), rows: Mutex::default() }
    }

    fn run<T>(&self, name: &str, stage: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<T> {
        let started = Instant::now();
        let result = stage();
        let verdict = if result.is_ok() { "" } else { "  FAILED" };
        *self.rows.lock().expect("not poisoned") += &format!("{}{verdict}\n", row(name, started));
        result
    }
}

impl Drop for Stages {
    fn drop(&mut self) {
        eprintln!("{}{}", self.rows.lock().expect("not poisoned"), row("total", self.started));
    }
}

fn row(name: &str, started: Instant) -> String {
    format!("xtask: {name:<25} {:>5} s", started.elapsed().as_secs())
}
