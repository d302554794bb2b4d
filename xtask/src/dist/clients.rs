//! The client for Windows and macOS, which only needs a cross compiler to be checked.

use std::process::Command;

use super::FEATURES;
use crate::peers::{cache, install, root, run};

pub(super) const WINDOWS: &str = "x86_64-pc-windows-gnu";
const MACOS: &str = "aarch64-apple-darwin";

/// Type-checks the binary for both systems. Zig compiles the C of its dependencies.
pub(crate) fn check_clients() -> anyhow::Result<()> {
    install(&["zig", "cargo-zigbuild"])?;
    run(Command::new("rustup").args(["target", "add", WINDOWS, MACOS]))?;
    run(Command::new(cache()?.join("bin/cargo-zigbuild"))
        .args(["check", "--locked", "--package=coffer", "--features", FEATURES])
        .args(["--target", WINDOWS, "--target", MACOS])
        // Nothing is linked, so neither optimized C nor an assembler is of any use.
        .arg("--config=profile.dev.package.aws-lc-sys.opt-level=0")
        .env("AWS_LC_SYS_PREBUILT_NASM", "1")
        .env("CARGO_ZIGBUILD_PYTHON_PATH", cache()?.join("venv/bin/python3"))
        .current_dir(root()))
}
