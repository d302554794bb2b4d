//! Builds the test binaries and the debug executable.
//!
//! Cargo resolves features per package selection, so a task that selects one package recompiles most
//! dependencies. These functions select the whole workspace and reuse what `cargo xtask test` built.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;
use serde_json::Value;

use crate::clippy::linting_cargo;
use crate::peers::{cache, root, run, stdout};

/// A compiled test target.
pub(crate) struct Binary {
    /// `folder/target`.
    pub(crate) name: String,
    executable: PathBuf,
    package: PathBuf,
}

/// Builds the workspace's test binaries, with more arguments for cargo.
pub(crate) fn build(arguments: &[&str]) -> anyhow::Result<Vec<Binary>> {
    let messages = stdout(
        linting_cargo()
            .args(["test", "--workspace", "--no-run", "--message-format=json-render-diagnostics"])
            .args(arguments),
    )?;
    let mut binaries = Vec::new();
    for line in messages.lines() {
        let message: Value = serde_json::from_str(line)?;
        if message["profile"]["test"] == true {
            binaries.push(
                Binary::parse(&message).with_context(|| format!("unexpected output of cargo: {line}"))?,
            );
        }
    }
    Ok(binaries)
}

/// Builds `debug/coffer`, which cargo does for any integration test of its package.
pub(crate) fn build_coffer() -> anyhow::Result<()> {
    build(&["--all-features", "--test", "command_line"]).map(drop)
}

/// The tests of one integration test binary whose names contain a filter.
pub(crate) struct Suite(Command);

impl Suite {
    /// Builds the binary `folder/target`. A filter that selects no test is an error.
    pub(crate) fn new(name: &str, filters: &[&str]) -> anyhow::Result<Self> {
        let (_, target) = name.split_once('/').context("expected folder/target")?;
        let binaries = build(&["--all-features", "--test", target])?;
        let binary = binaries.iter().find(|binary| binary.name == name);
        let binary = binary.with_context(|| format!("there is no test binary {name}"))?;
        let tests = binary.tests()?;
        for filter in filters {
            anyhow::ensure!(tests.iter().any(|test| test.contains(filter)), "{name} has no test {filter}");
        }
        let mut command = binary.command()?;
        command.arg("--nocapture").args(filters);
        Ok(Self(command))
    }

    /// Runs one test at a time, so that each has the machine to itself.
    pub(crate) fn serial(mut self) -> Self {
        self.0.arg("--test-threads=1");
        self
    }

    /// Leaves out the tests whose names contain one of these.
    pub(crate) fn skip(mut self, names: &[&str]) -> Self {
        self.0.args(names.iter().flat_map(|name| ["--skip", name]));
        self
    }

    /// Sets a variable that the tests read.
    pub(crate) fn env(mut self, name: &str, value: impl ToString) -> Self {
        self.0.env(name, value.to_string());
        self
    }

    pub(crate) fn run(mut self) -> anyhow::Result<()> {
        run(&mut self.0)
    }
}

impl Binary {
    fn parse(message: &Value) -> Option<Self> {
        let package = Path::new(message["manifest_path"].as_str()?).parent()?;
        Some(Self {
            name: format!("{}/{}", package.file_name()?.display(), message["target"]["name"].as_str()?),
            executable: message["executable"].as_str()?.into(),
            package: package.to_owned(),
        })
    }

    pub(crate) fn needs_peers(&self) -> bool {
        self.name.ends_with("/peers")
    }

    /// The names of its tests.
    pub(crate) fn tests(&self) -> anyhow::Result<Vec<String>> {
        let list = stdout(Command::new(&self.executable).arg("--list"))?;
        Ok(list.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
    }

    /// The binary in its package's directory, as cargo would start it.
    pub(crate) fn command(&self) -> anyhow::Result<Command> {
        let mut command = Command::new(&self.executable);
        command
            .current_dir(&self.package)
            .env("CARGO_MANIFEST_DIR", &self.package)
            .env("COFFER_PEERS", root().join(cache()?))
            // Short-lived Go programs, such as kubectl, spend much of their time collecting garbage.
            .env("GOGC", "400");
        Ok(command)
    }
}
