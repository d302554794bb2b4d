//! Builds the test binaries and the debug executable.
//!
//! Cargo resolves features per package selection, so a task that selects one package recompiles most
//! dependencies. These functions select the whole workspace and reuse what `cargo xtask test --peers` built.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;
use serde_json::Value;

use crate::clippy::linting_cargo;
use crate::peers::{cache, cargo, root, run, stdout};

/// A compiled test target.
pub(crate) struct Binary {
    /// `folder/target`.
    pub(crate) name: String,
    executable: PathBuf,
    package: PathBuf,
}

/// One of the two builds of the workspace.
#[derive(Clone, Copy)]
pub(crate) enum Build {
    /// That of `cargo quick`, with the default features.
    Demo,
    /// With all features, and with clippy as the compiler.
    Full,
}

impl Build {
    /// `cargo test` for the whole workspace.
    pub(crate) fn cargo_test(self) -> Command {
        let (mut command, selection) = match self {
            Self::Demo => (cargo(), "--profile=quick"),
            Self::Full => (linting_cargo(), "--all-features"),
        };
        command.args(["test", "--workspace", selection]);
        command
    }
}

/// Builds the workspace's test binaries, or those that `targets` select.
pub(crate) fn build(build: Build, targets: &[&str]) -> anyhow::Result<Vec<Binary>> {
    let messages = stdout(
        build.cargo_test().args(["--no-run", "--message-format=json-render-diagnostics"]).args(targets),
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
    build(Build::Full, &["--test", "command_line"]).map(drop)
}

/// The tests of one integration test binary whose names contain a filter.
pub(crate) struct Suite(Command);

impl Suite {
    /// Builds the binary `folder/target`. A filter that selects no test is an error.
    pub(crate) fn new(name: &str, filters: &[&str]) -> anyhow::Result<Self> {
        Self::optimized(name, filters, &[])
    }

    /// Like [`Self::new`], for tests that spend more time in these packages than it takes to optimize them.
    pub(crate) fn optimized(name: &str, filters: &[&str], packages: &[&str]) -> anyhow::Result<Self> {
        let (_, target) = name.split_once('/').context("expected folder/target")?;
        let settings = Vec::from_iter(
            packages.iter().map(|it| format!("--config=profile.dev.package.{it}.opt-level=2")),
        );
        let mut arguments = vec!["--test", target];
        arguments.extend(settings.iter().map(String::as_str));
        let binaries = build(Build::Full, &arguments)?;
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

    /// Runs in a network namespace that has only loopback, so that no client of a cloud can reach the real one.
    pub(crate) fn run_offline(self) -> anyhow::Result<()> {
        run(Command::new("unshare")
            .args(["--map-root-user", "--net", "sh", "-c", r#"ip link set lo up && exec "$0" "$@""#])
            .arg(self.0.get_program())
            .args(self.0.get_args())
            .envs(self.0.get_envs().filter_map(|(name, value)| Some((name, value?))))
            .current_dir(self.0.get_current_dir().context("the tests have no directory")?))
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Each package of a selection, with its features.
    fn packages(selection: &[&str]) -> BTreeSet<String> {
        let tree =
            stdout(cargo().args(["tree", "--frozen", "--prefix=none", "--format={p} {f}"]).args(selection));
        tree.unwrap().lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
    }

    #[test]
    fn the_tests_reuse_every_crate_of_the_demo() {
        let demo = packages(&["--package=coffer", "--edges=no-dev"]);
        let compiled_again = &demo - &packages(&["--workspace"]);
        assert_eq!(compiled_again, BTreeSet::new(), "a test enables more features of these");
    }

    #[test]
    fn no_task_waits_for_a_c_compiler() {
        assert!(packages(&["--package=xtask"]).iter().all(|it| !it.starts_with("cc ")));
    }
}
