//! `cargo xtask conformance api`: cargo-semver-checks compares every released library with today's.

mod inline;
mod planted;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;
use serde_json::{Map, Value};

use self::inline::Crates;
use crate::control_plane::{program, target_directory};
use crate::peers::{cargo, install, root, run, stdout};

const TOOL: &str = "cargo-semver-checks";
/// The tool's exit code when it has found a break.
const BROKEN: i32 = 100;

/// Fields that the release 9a918bd9 added to two mocks, which struct literals of df2d590 lack.
const RELEASED_BREAKS: [&str; 2] = ["  field Ovh.created in ", "  field Scaleway.deleted in "];

/// What the tool passes when it runs rustdoc itself.
const RUSTDOCFLAGS: &str = "-Zunstable-options --output-format=json --document-private-items \
    --document-hidden-items --cap-lints=allow";
/// Nothing that is built here runs for long.
const UNOPTIMIZED: [&str; 2] = [
    r#"--config=profile.dev.package."*".opt-level=0"#,
    "--config=profile.dev.package.aws-lc-sys.opt-level=0",
];

/// Fails if a change since one of the released `commits` needs a new major version.
pub(crate) fn conformance(commits: &[String]) -> anyhow::Result<()> {
    install(&[TOOL])?;
    planted::check().context("the check itself is faulty")?;
    let directory = target_directory()?.join("tmp/api");
    let target = directory.join("target");
    let current = Api::build(&root(), "current", &target)?;
    let mut broken = Vec::new();
    for commit in commits.iter().map(String::as_str) {
        unpack(commit, &directory.join(commit))?;
        let released = Api::build(&directory.join(commit), commit, &target)?;
        for (name, report) in breaks(&released, &current)? {
            println!("{name} of {commit}:\n{report}");
            if (commit, name.as_str()) != ("df2d590", "coffer_sim") || !has_only_released_breaks(&report) {
                broken.push(format!("{name} of {commit}"));
            }
        }
        println!("compared {} libraries of {commit}", released.features.len());
    }
    anyhow::ensure!(broken.is_empty(), "these APIs are broken: {}", broken.join(", "));
    Ok(())
}

fn has_only_released_breaks(report: &str) -> bool {
    let lists = report.split("Failed in:\n").skip(1);
    let findings = lists.flat_map(|list| list.lines().take_while(|line| !line.is_empty()));
    report.trim_start().starts_with("--- failure")
        && findings.count() == RELEASED_BREAKS.len()
        && RELEASED_BREAKS.iter().all(|finding| report.contains(finding))
}

/// The files get the commit's time, so cargo reuses what it built from them before.
fn unpack(commit: &str, directory: &Path) -> anyhow::Result<()> {
    let archive = tempfile::NamedTempFile::new()?;
    run(Command::new("git").args(["archive", "--format=tar", "--output"]).arg(archive.path()).arg(commit))
        .with_context(|| format!("this clone must have commit {commit}"))?;
    remove(directory)?;
    Ok(tar::Archive::new(archive.reopen()?).unpack(directory)?)
}

fn remove(directory: &Path) -> anyhow::Result<()> {
    if directory.exists() {
        std::fs::remove_dir_all(directory)?;
    }
    Ok(())
}

/// A report for each released library that is broken.
fn breaks(released: &Api, current: &Api) -> anyhow::Result<BTreeMap<String, String>> {
    let mut breaks = BTreeMap::new();
    for (name, features) in &released.features {
        eprintln!("xtask: comparing {name}");
        let Some(kept) = current.features.get(name) else {
            breaks.insert(name.clone(), "the library is missing\n".to_owned());
            continue;
        };
        // The tool sees no manifest, so it cannot compare features.
        let report: String =
            features.difference(kept).map(|feature| format!("the feature {feature} is missing\n")).collect();
        let found = compare(&released.crates.inlined(name)?, &current.crates.inlined(name)?)?;
        if found.is_some() || !report.is_empty() {
            breaks.insert(name.clone(), report + &found.unwrap_or_default());
        }
    }
    Ok(breaks)
}

/// The tool's report on two rustdoc documents, if it rejects the change.
fn compare(released: &Value, current: &Value) -> anyhow::Result<Option<String>> {
    let directory = tempfile::tempdir()?;
    std::fs::write(directory.path().join("released.json"), released.to_string())?;
    std::fs::write(directory.path().join("current.json"), current.to_string())?;
    let output = Command::new(program(TOOL)?)
        // Both sides may have one version number. A minor release may add and deprecate, but not break.
        .args(["semver-checks", "--release-type=minor", "--color=never"])
        .args(["--baseline-rustdoc=released.json", "--current-rustdoc=current.json"])
        .current_dir(&directory)
        .output()
        .with_context(|| format!("cannot start {TOOL}"))?;
    match output.status.code() {
        Some(0) => Ok(None),
        Some(BROKEN) => Ok(Some(String::from_utf8_lossy(&output.stdout).into_owned())),
        _ => {
            anyhow::bail!("{TOOL} ended with {}:\n{}", output.status, String::from_utf8_lossy(&output.stderr))
        }
    }
}

/// The libraries in a workspace's `crates`, with all their features.
struct Api {
    /// By crate name.
    features: BTreeMap<String, BTreeSet<String>>,
    crates: Crates,
}

impl Api {
    /// Runs rustdoc once for the whole workspace. All versions share the dependencies in `target`.
    fn build(workspace: &Path, version: &str, target: &Path) -> anyhow::Result<Self> {
        let libraries = Library::all(workspace)?;
        // Cargo would take one version's crates for another's. It keeps those of each wrapper apart.
        let wrapper = target.join("wrappers").join(version);
        remove(&wrapper)?;
        std::fs::create_dir_all(&wrapper)?;
        std::os::unix::fs::symlink("/usr/bin/env", wrapper.join("env"))?;
        // All versions write their documents here.
        let output = target.join("doc");
        remove(&output)?;
        run(cargo()
            .args(["doc", "--locked", "--lib", "--no-deps", "--all-features"])
            .args(libraries.iter().map(|library| format!("--package={}", library.package)))
            .args(UNOPTIMIZED)
            .arg("--target-dir")
            .arg(target)
            .current_dir(workspace)
            // JSON output is unstable.
            .envs([("RUSTC_BOOTSTRAP", "1"), ("RUSTDOCFLAGS", RUSTDOCFLAGS), ("CARGO_INCREMENTAL", "0")])
            .env("RUSTC_WORKSPACE_WRAPPER", wrapper.join("env")))?;
        let (mut features, mut documents) = (BTreeMap::new(), BTreeMap::new());
        for library in libraries {
            let path = output.join(&library.name).with_extension("json");
            let json = std::fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
            let mut document = serde_json::from_slice(&json)?;
            inline::remove_blanket_copies(&mut document);
            documents.insert(library.name.clone(), document);
            features.insert(library.name, library.features);
        }
        Ok(Self { features, crates: Crates::link(documents)? })
    }
}

struct Library {
    package: String,
    name: String,
    features: BTreeSet<String>,
}

impl Library {
    fn all(workspace: &Path) -> anyhow::Result<Vec<Self>> {
        let metadata = ["metadata", "--no-deps", "--format-version=1", "--manifest-path"];
        let metadata = stdout(cargo().args(metadata).arg(workspace.join("Cargo.toml")))?;
        let metadata: Value = serde_json::from_str(&metadata)?;
        let crates = PathBuf::from(metadata["workspace_root"].as_str().unwrap_or_default()).join("crates");
        let packages = metadata["packages"].as_array().into_iter().flatten();
        let libraries: Vec<_> = packages.filter_map(|package| Self::parse(package, &crates)).collect();
        anyhow::ensure!(!libraries.is_empty(), "cargo lists no library in {}", crates.display());
        Ok(libraries)
    }

    fn parse(package: &Value, crates: &Path) -> Option<Self> {
        Path::new(package["manifest_path"].as_str()?).strip_prefix(crates).ok()?;
        let target = package["targets"].as_array()?.iter().find(|target| target["kind"][0] == "lib")?;
        Some(Self {
            package: package["name"].as_str()?.to_owned(),
            name: target["name"].as_str()?.to_owned(),
            features: features(package["features"].as_object()?),
        })
    }
}

/// The names of the features, and `default/NAME` for each one that is enabled by default.
fn features(table: &Map<String, Value>) -> BTreeSet<String> {
    let mut features: BTreeSet<String> = table.keys().cloned().collect();
    let mut enabled = vec!["default"];
    while let Some(name) = enabled.pop() {
        let members =
            table.get(name).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
        // A feature of a third-party dependency is no part of the API.
        let own = members.filter(|member| table.contains_key(*member) || member.starts_with("coffer-"));
        enabled.extend(own.filter(|member| features.insert(format!("default/{member}"))));
    }
    features
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_feature_that_is_enabled_by_default_is_part_of_the_api() {
        let table =
            serde_json::json!({"default": ["all"], "all": ["vault", "dep:xml"], "vault": [], "rare": []});
        let expected = ["all", "default", "default/all", "default/vault", "rare", "vault"];
        assert_eq!(Vec::from_iter(features(table.as_object().unwrap())), expected);
    }
}
