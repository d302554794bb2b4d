//! `cargo xtask test`: the checks, cheapest first, then the tests.

use std::time::Instant;

use crate::peers::{cache, cargo, install, run};
use crate::{arrows, deny, generate};

/// A named step of the run.
type Stage = (&'static str, fn() -> anyhow::Result<()>);

/// What needs no peer.
pub(crate) fn quick() -> anyhow::Result<()> {
    run_stages(&[
        ("format", format),
        ("layers", arrows::check),
        ("tests", || run(cargo().args(["test", "--workspace", "--no-fail-fast"]))),
    ])
}

/// Everything. A peer that cannot be installed is a failure.
pub(crate) fn all() -> anyhow::Result<()> {
    run_stages(&[
        ("format", format),
        ("layers", arrows::check),
        ("peers", || install(&[])),
        ("dependencies", deny::check),
        ("generated files", generate::check),
        ("clippy", clippy),
        ("compile tests", || test("--no-run")),
        ("tests", || test("--no-fail-fast")),
    ])
}

/// Runs the stages until one fails, then prints the duration of each.
fn run_stages(stages: &[Stage]) -> anyhow::Result<()> {
    let mut times = Vec::new();
    let result = stages.iter().try_for_each(|(name, stage)| {
        let started = Instant::now();
        let result = stage();
        times.push((name, started.elapsed().as_secs()));
        result
    });
    for (name, seconds) in times {
        eprintln!("xtask: {name:<16} {seconds:>5} s");
    }
    result
}

fn format() -> anyhow::Result<()> {
    run(cargo().args(["fmt", "--all", "--check"]))
}

fn clippy() -> anyhow::Result<()> {
    run(cargo().args(["clippy", "--workspace", "--all-targets", "--all-features", "--", "-D", "warnings"]))?;
    // Not among all targets: only `cargo xtask conformance operator` runs it.
    run(cargo()
        .args(["clippy", "--workspace", "--test", "conformance", "--all-features"])
        .args(["--", "-D", "warnings"]))
}

/// One build serves both tiers: the feature `peers` only adds test targets.
fn test(option: &str) -> anyhow::Result<()> {
    run(cargo().args(["test", "--workspace", "--all-features", option]).env("COFFER_PEERS", cache()?))
}
