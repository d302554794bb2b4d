//! Lints the workspace while it is compiled. A separate `cargo clippy` would type-check every crate again.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::peers::{cargo, root};

/// Cargo with clippy as the compiler of the workspace's crates. Dependencies are shared with plain cargo.
pub(crate) fn linting_cargo() -> Command {
    let mut command = cargo();
    let sibling = Path::new(command.get_program()).with_file_name("clippy-driver");
    let driver = if sibling.is_file() { sibling } else { PathBuf::from("clippy-driver") };
    // No lint stops a test from compiling; `check` rejects them all.
    command.env("RUSTC_WORKSPACE_WRAPPER", driver).env("CLIPPY_ARGS", "--cap-lints=warn");
    command
}

/// Compiles the remaining targets and fails on any warning. Cargo repeats those of the compiled targets.
pub(crate) fn check() -> anyhow::Result<()> {
    // `--all-targets` omits the suites that have `test = false`.
    for targets in ["--all-targets", "--test=*"] {
        deny_warnings(linting_cargo().current_dir(root()).args([
            "build",
            "--workspace",
            "--all-features",
            targets,
        ]))?;
    }
    Ok(())
}

fn deny_warnings(build: &mut Command) -> anyhow::Result<()> {
    let output = build.arg("--message-format=json").stderr(Stdio::inherit()).output()?;
    let mut diagnostics = BTreeSet::new();
    for line in String::from_utf8(output.stdout)?.lines() {
        let message: Value = serde_json::from_str(line)?;
        if message["reason"] == "compiler-message" {
            diagnostics.insert(message["message"]["rendered"].as_str().unwrap_or(line).to_owned());
        }
    }
    anyhow::ensure!(diagnostics.is_empty(), "lints failed:\n{}", String::from_iter(diagnostics));
    anyhow::ensure!(output.status.success(), "{build:?} ended with {}", output.status);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lint_compiles_but_fails_the_check_even_if_the_build_is_cached() {
        let package = tempfile::tempdir().unwrap();
        let manifest = "[package]\nname = 'sample'\nedition = '2024'\n[lints.clippy]\nunwrap_used = 'deny'";
        std::fs::write(package.path().join("Cargo.toml"), manifest).unwrap();
        std::fs::create_dir(package.path().join("src")).unwrap();
        for (index, (body, expected)) in [
            ("x.unwrap_or(0)", None),
            ("return x.unwrap_or(0);", Some("needless_return")),
            ("x.unwrap()", Some("unwrap_used")),
            ("let unused = 1; x.unwrap_or(0)", Some("unused variable")),
        ]
        .into_iter()
        .enumerate()
        {
            let source = format!("pub fn f(x: Option<u8>) -> u8 {{ {body} }}");
            std::fs::write(package.path().join("src/lib.rs"), source).unwrap();
            let build = || {
                let mut command = linting_cargo();
                command.args(["build", "--quiet", "--target-dir", &index.to_string()]).current_dir(&package);
                command
            };
            assert!(build().output().unwrap().status.success(), "{body}");
            match (deny_warnings(&mut build()), expected) {
                (Ok(()), None) => {}
                (Err(error), Some(lint)) => assert!(error.to_string().contains(lint), "{error}"),
                (result, _) => panic!("{body}: {result:?}"),
            }
        }
    }
}
