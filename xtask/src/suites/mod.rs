//! Records the runs of the long suites, and finds the suites that have not passed on the present sources.
//!
//! A record is written only when a whole suite has ended, so an interrupted run changes nothing.

mod catalog;
mod inputs;
mod record;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use self::catalog::{SUITES, Suite};
use self::inputs::Sources;
use self::record::{Outcome, PAGE, Record};
use crate::peers::{root, run};

/// Runs the suite that the command line names, and records its result unless the run differs from the usual one.
pub(crate) fn record(run: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let arguments = Vec::from_iter(std::env::args().skip(2)).join(" ");
    let reason = match (Suite::find(&arguments), overriding_variable()) {
        (None, _) => format!("{PAGE} has no row `{arguments}`"),
        (_, Some(variable)) => format!("{variable} is set"),
        _ if !root().join(".git").exists() => "this is no Git checkout".to_owned(),
        (Some(suite), None) => return run_and_record(&root(), suite, run),
    };
    eprintln!("xtask: this run is not recorded, because {reason}");
    run()
}

/// Fails unless every suite has passed on the present sources.
pub(crate) fn list_stale() -> anyhow::Result<()> {
    let stale = stale(&root(), SUITES)?;
    for Stale { suite, reason, .. } in &stale {
        println!("{:<20}{reason}", suite.arguments);
    }
    anyhow::ensure!(stale.is_empty(), "{} of {} suites are stale", stale.len(), SUITES.len());
    println!("all {} suites have passed on these sources", SUITES.len());
    Ok(())
}

/// Runs each stale suite once, also after a failure, and lists those that are still stale.
pub(crate) fn run_stale() -> anyhow::Result<()> {
    if let Some(variable) = overriding_variable() {
        anyhow::bail!("no run would be recorded, because {variable} is set");
    }
    let xtask = std::env::current_exe()?;
    for Stale { suite, .. } in stale(&root(), SUITES)? {
        if suite.needs_file() {
            eprintln!("xtask: `conformance {}` needs a file, so run it separately", suite.arguments);
        } else if let Err(error) =
            run(Command::new(&xtask).arg("conformance").args(suite.arguments.split(' ')))
        {
            eprintln!("xtask: {error:#}");
        }
    }
    list_stale()
}

/// Generates the table of results from the records.
pub(crate) fn write_table() -> anyhow::Result<()> {
    record::write_page(&root())
}

/// Fails if that table differs from the records.
pub(crate) fn check_table() -> anyhow::Result<()> {
    let is_current = record::page(&root())? == std::fs::read_to_string(root().join(PAGE))?;
    anyhow::ensure!(is_current, "the table in {PAGE} differs from xtask/results; run: cargo xtask generate");
    Ok(())
}

/// A variable that can select another binary or fewer cases. The result would say nothing about the sources.
fn overriding_variable() -> Option<String> {
    let mut names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    names.find(|name| name.starts_with("COFFER_") && !matches!(name.as_str(), "COFFER_PEERS" | "COFFER_ESO"))
}

fn run_and_record(
    root: &Path,
    suite: &Suite,
    run: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let before = Sources::read(root)?.digest(suite)?;
    let started = Instant::now();
    let result = run();

    let after = Sources::read(root).and_then(|it| it.digest(suite)).ok();
    let record = Record {
        result: if result.is_ok() { Outcome::Passed } else { Outcome::Failed },
        date: jiff::Timestamp::now().strftime("%F").to_string(),
        seconds: Some(started.elapsed().as_secs()),
        inputs: after.filter(|it| *it == before),
        note: std::env::var_os("COFFER_ESO")
            .map_or("", |_| "`COFFER_ESO` selected another ESO than 0.16.2.")
            .to_owned(),
    };
    if record.inputs.is_none() {
        eprintln!("xtask: the suite stays stale, because its inputs have changed during the run");
    }
    result.and(record.write(root, suite).and_then(|()| record::write_page(root)))
}

/// A suite that has not passed on the present sources.
struct Stale<'a> {
    suite: &'a Suite,
    reason: String,
    has_failed_on_these_sources: bool,
    seconds: Option<u64>,
}

/// The shortest suites come first. Those that have just failed come last, so that a resumed run makes progress.
fn stale<'a>(root: &Path, suites: &'a [Suite]) -> anyhow::Result<Vec<Stale<'a>>> {
    let sources = Sources::read(root)?;
    let mut stale = Vec::new();
    for suite in suites {
        let Some(Record { result, date, seconds, inputs, .. }) = Record::read(root, suite)? else {
            let reason = "no run is recorded".to_owned();
            stale.push(Stale { suite, reason, has_failed_on_these_sources: false, seconds: None });
            continue;
        };
        let has_same_inputs = inputs == Some(sources.digest(suite)?);
        let reason = match result {
            Outcome::Passed if has_same_inputs => continue,
            Outcome::Passed if inputs.is_none() => format!("passed on {date}, with unknown inputs"),
            Outcome::Passed => format!("passed on {date}, with other inputs"),
            Outcome::Failed => format!("failed on {date}"),
            Outcome::Incomplete => format!("ran only in part on {date}"),
        };
        stale.push(Stale { suite, reason, has_failed_on_these_sources: has_same_inputs, seconds });
    }
    stale.sort_by_key(|it| (it.has_failed_on_these_sources, it.seconds.unwrap_or(u64::MAX)));
    Ok(stale)
}
