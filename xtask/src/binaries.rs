//! Builds the test binaries and the debug executable.
//!
//! Cargo resolves features per package selection, so a task that selects one package recompiles most
//! dependencies. These functions always select the binary's package too, which enables every feature that a test needs.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;
use serde_json::Value;

use crate::clippy::linting_cargo;
use crate::peers::{cache, cargo, root, run, stdout};

/// A library, an executable or an integration test of the workspace.
pub(crate) struct Target {
    /// `folder/target`.
    pub(crate) name: String,
    /// Whether it requires the feature `peers`.
    pub(crate) needs_peers: bool,
    /// False for one that only a long suite runs.
    pub(crate) runs_by_default: bool,
    package: String,
    directory: PathBuf,
    /// Cargo's argument that selects it.
    flag: String,
}

/// A compiled test target.
pub(crate) struct Binary {
    pub(crate) target: Target,
    executable: PathBuf,
}

impl Target {
    pub(crate) fn all() -> anyhow::Result<Vec<Self>> {
        let metadata = stdout(cargo().args(["metadata", "--no-deps", "--format-version=1"]))?;
        let metadata: Value = serde_json::from_str(&metadata)?;
        let items = |list: &Value| list.as_array().cloned().unwrap_or_default();
        let of_package = |package: Value| {
            items(&package["targets"]).into_iter().filter_map(move |target| Self::parse(&package, &target))
        };
        Ok(items(&metadata["packages"]).into_iter().flat_map(of_package).collect())
    }

    /// Returns `None` for a benchmark, an example or a build script.
    fn parse(package: &Value, target: &Value) -> Option<Self> {
        let directory = Path::new(package["manifest_path"].as_str()?).parent()?;
        let name = target["name"].as_str()?;
        let flag = match target["kind"][0].as_str()? {
            "lib" => "--lib".to_owned(),
            kind @ ("bin" | "test") => format!("--{kind}={name}"),
            _ => return None,
        };
        let features = target["required-features"].as_array();
        Some(Self {
            name: format!("{}/{name}", directory.file_name()?.display()),
            needs_peers: features.is_some_and(|it| it.contains(&"peers".into())),
            runs_by_default: target["test"] == true,
            package: package["name"].as_str()?.to_owned(),
            directory: directory.to_owned(),
            flag,
        })
    }

    /// Whether one of the filters selects this test, or there is none. A filter with a slash is the beginning of
    /// `folder/target::test`, and any other is a part of the test's name.
    pub(crate) fn matches(&self, test: &str, filters: &[&str]) -> bool {
        let name = format!("{}::{test}", self.name);
        let selects = |it: &&str| if it.contains('/') { name.starts_with(it) } else { test.contains(it) };
        filters.is_empty() || filters.iter().any(selects)
    }

    /// Whether one of its tests could match.
    pub(crate) fn may_match(&self, filters: &[&str]) -> bool {
        let prefix = format!("{}::", self.name);
        let may_select = |it: &&str| !it.contains('/') || prefix.starts_with(it) || it.starts_with(&prefix);
        filters.is_empty() || filters.iter().any(may_select)
    }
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
    /// `cargo test`, without a selection of packages.
    pub(crate) fn cargo_test(self) -> Command {
        let (mut command, selection) = match self {
            Self::Demo => (cargo(), "--profile=quick"),
            Self::Full => (linting_cargo(), "--all-features"),
        };
        command.args(["test", selection]);
        command
    }
}

/// Builds the wanted test targets.
pub(crate) fn build(build: Build, is_wanted: impl Fn(&Target) -> bool) -> anyhow::Result<Vec<Binary>> {
    build_with(build.cargo_test(), is_wanted)
}

fn build_with(mut cargo_test: Command, is_wanted: impl Fn(&Target) -> bool) -> anyhow::Result<Vec<Binary>> {
    let targets = Vec::from_iter(Target::all()?.into_iter().filter(is_wanted));
    anyhow::ensure!(!targets.is_empty(), "no test target matches");
    let packages = targets.iter().map(|it| it.package.as_str()).chain(["coffer"]);
    cargo_test
        .args(["--no-run", "--message-format=json-render-diagnostics"])
        .args(BTreeSet::from_iter(packages.map(|package| format!("--package={package}"))))
        .args(BTreeSet::from_iter(targets.iter().map(|it| &it.flag)));
    let messages = stdout(&mut cargo_test)?;
    let messages = messages.lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>()?;

    let compiled = |target: Target| {
        let manifest = target.directory.join("Cargo.toml");
        let is_its_artifact = |message: &&Value| {
            message["profile"]["test"] == true
                && message["manifest_path"].as_str().is_some_and(|it| manifest == Path::new(it))
                && message["target"]["name"].as_str() == target.name.split('/').next_back()
        };
        let executable = messages.iter().find(is_its_artifact).and_then(|it| it["executable"].as_str());
        let executable = executable.with_context(|| format!("cargo has not built {}", target.name))?;
        Ok(Binary { executable: executable.into(), target })
    };
    targets.into_iter().map(compiled).collect()
}

/// Builds `debug/coffer`, which cargo does for any integration test of its package.
pub(crate) fn build_coffer() -> anyhow::Result<()> {
    build(Build::Full, |target| target.name == "coffer/command_line").map(drop)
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
        let mut cargo_test = Build::Full.cargo_test();
        cargo_test.args(packages.iter().map(|it| format!("--config=profile.dev.package.{it}.opt-level=2")));
        let binary = build_with(cargo_test, |target| target.name == name)?.remove(0);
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
    /// The names of its tests.
    pub(crate) fn tests(&self) -> anyhow::Result<Vec<String>> {
        let list = stdout(Command::new(&self.executable).arg("--list"))?;
        Ok(list.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
    }

    /// The binary in its package's directory, as cargo would start it.
    pub(crate) fn command(&self) -> anyhow::Result<Command> {
        let mut command = Command::new(&self.executable);
        command
            .current_dir(&self.target.directory)
            .env("CARGO_MANIFEST_DIR", &self.target.directory)
            .env("COFFER_PEERS", root().join(cache()?))
            // Short-lived Go programs, such as kubectl, spend much of their time collecting garbage.
            .env("GOGC", "400");
        Ok(command)
    }
}

#[cfg(test)]
mod tests {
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
    fn the_tests_of_some_crates_reuse_the_build_of_all() {
        let alone = packages(&["--package=coffer", "--all-features"]);
        let compiled_again = &alone - &packages(&["--workspace", "--all-features"]);
        assert_eq!(compiled_again, BTreeSet::new(), "the binary's features have to enable all of these");
    }

    #[test]
    fn a_filter_selects_a_target_by_its_beginning_and_a_test_by_any_part() {
        let target = Target::all().unwrap().into_iter().find(|it| it.name == "keys/it").unwrap();
        for (filter, may_match, matches) in [
            ("keys/", true, true),
            ("keys/it::sync::", true, true),
            ("keys/it::audit::", true, false),
            ("rules::", true, true),
            ("coffer/keys", false, false),
            ("s/it", false, false),
        ] {
            assert_eq!(target.may_match(&[filter]), may_match, "{filter}");
            assert_eq!(target.matches("sync::rules::a", &[filter]), matches, "{filter}");
        }
    }

    #[test]
    fn no_task_waits_for_a_c_compiler() {
        assert!(packages(&["--package=xtask"]).iter().all(|it| !it.starts_with("cc ")));
    }
}
