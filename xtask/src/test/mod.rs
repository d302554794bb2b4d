//! `cargo xtask test`: the checks, cheapest first, then the tests.

mod area;
#[cfg(test)]
mod ci_copy;
mod plan;
mod runner;
mod tier;
mod timing;
mod usage;

pub(crate) use self::area::Area;
use self::plan::Scope;
use self::timing::Timing;
use crate::peers::{cargo, install, run};
use crate::{arrows, citations, clippy, deny, dist, generate, lint};

/// The first tier, on the build of the demo.
pub(crate) fn without_peers() -> anyhow::Result<()> {
    let timing = Timing::start();
    source_checks(&timing)?;
    tests(&timing, Scope::Quick, &[]).and(doc_tests(&timing, Scope::Quick))
}

/// All that CI checks. A peer that cannot be installed is a failure.
pub(crate) fn with_peers() -> anyhow::Result<()> {
    let timing = Timing::start();
    source_checks(&timing)?;
    let jobs = std::thread::scope(|scope| {
        let jobs = scope.spawn(|| {
            timing.stage("compile and lint", || clippy::check().and_then(|()| plan::jobs(Scope::Gate, &[])))
        });
        checks_with_peers(&timing).and(jobs.join().expect("the build does not panic"))
    })?;
    std::thread::scope(|scope| {
        let docs = scope.spawn(|| doc_tests(&timing, Scope::Gate));
        let tests = timing.stage("tests", || runner::run(jobs, &timing));
        tests.and(docs.join().expect("the doc tests do not panic"))
    })
}

/// The tests that CI leaves out because it has shorter ones of their kind.
pub(crate) fn long(filters: &[&str]) -> anyhow::Result<()> {
    tests(&Timing::start(), Scope::Long, filters)
}

/// The tests of both tiers that match one of the filters, without the other checks.
pub(crate) fn only(filters: &[&str]) -> anyhow::Result<()> {
    tests(&Timing::start(), Scope::Gate, filters)
}

/// The tests with peers, long ones included, with a live kube-apiserver in place of the recordings.
pub(crate) fn live(filters: &[&str]) -> anyhow::Result<()> {
    tests(&Timing::start(), Scope::Live, filters)
}

fn source_checks(timing: &Timing) -> anyhow::Result<()> {
    timing.stage("format", || run(cargo().args(["fmt", "--all", "--check"])))?;
    timing.stage("layers", arrows::check)?;
    timing.stage("cited tests", citations::check)
}

fn tests(timing: &Timing, scope: Scope, filters: &[&str]) -> anyhow::Result<()> {
    let jobs = timing.stage("compile tests", || plan::jobs(scope, filters))?;
    if jobs.iter().any(|job| job.needs_peers) {
        timing.stage("peers", || install(&[]))?;
    }
    timing.stage("tests", || runner::run(jobs, timing))
}

fn checks_with_peers(timing: &Timing) -> anyhow::Result<()> {
    timing.stage("peers", || install(&[]))?;
    timing.stage("dependencies", deny::check)?;
    timing.stage("Python, Go, JavaScript", lint::check)?;
    timing.stage("generated files", generate::upstream::check)?;
    timing.stage("Windows and macOS", dist::check_clients)
}

fn doc_tests(timing: &Timing, scope: Scope) -> anyhow::Result<()> {
    timing.stage("doc tests", || run(scope.build().cargo_test().args(["--workspace", "--doc"])))
}
