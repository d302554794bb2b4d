//! `cargo xtask test`: the checks, cheapest first, then the tests.

mod plan;
mod runner;

use std::sync::Mutex;
use std::time::Instant;

use self::plan::Tier;
use crate::clippy::linting_cargo;
use crate::peers::{cargo, install, run};
use crate::{arrows, citations, clippy, deny, generate, lint};

/// The checks and tests that need no peer.
pub(crate) fn quick() -> anyhow::Result<()> {
    let stages = Stages::start();
    source_checks(&stages)?;
    tests(&stages, Tier::Quick, &[])?;
    stages.run("doc tests", || run(linting_cargo().args(["test", "--workspace", "--doc"])))
}

/// Everything that must pass before a change lands. A peer that cannot be installed is a failure.
pub(crate) fn all() -> anyhow::Result<()> {
    let stages = Stages::start();
    source_checks(&stages)?;
    let jobs = std::thread::scope(|scope| {
        let jobs = scope.spawn(|| stages.run("compile and lint", || plan::jobs(Tier::Gate, &[])));
        let checks = checks_with_peers(&stages);
        checks.and(jobs.join().expect("the build does not panic"))
    })?;
    std::thread::scope(|scope| {
        let tests = scope.spawn(|| stages.run("tests", || runner::run(jobs)));
        let clippy = stages.run("  other targets, lints", clippy::check);
        let docs = stages.run("  doc tests", || {
            run(linting_cargo().args(["test", "--workspace", "--all-features", "--doc"]))
        });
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

fn checks_with_peers(stages: &Stages) -> anyhow::Result<()> {
    stages.run("  peers", || install(&[]))?;
    stages.run("  dependencies", deny::check)?;
    stages.run("  Python, Go, JavaScript", lint::check)?;
    stages.run("  generated files", generate::upstream::check)
}

/// Times the stages of a run, and prints the table when dropped. Indented stages run during the next one.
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
