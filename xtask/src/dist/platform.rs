//! The systems that Coffer is packaged for, and how this machine builds and runs their programs.

use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;

use super::VERSION;

/// By the names that OCI, Kubernetes and krew use.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Platform {
    pub(super) os: &'static str,
    pub(super) architecture: &'static str,
    /// Rust's name for it.
    pub(super) triple: &'static str,
}

pub(super) const AMD64: Platform = Platform::new("linux", "amd64", "x86_64-unknown-linux-gnu");
pub(super) const ARM64: Platform = Platform::new("linux", "arm64", "aarch64-unknown-linux-gnu");
const INTEL_MAC: Platform = Platform::new("darwin", "amd64", "x86_64-apple-darwin");
const APPLE_SILICON: Platform = Platform::new("darwin", "arm64", "aarch64-apple-darwin");
const WINDOWS: Platform = Platform::new("windows", "amd64", "x86_64-pc-windows-gnu");

#[cfg(test)]
pub(super) const ALL: [Platform; 5] = [AMD64, ARM64, INTEL_MAC, APPLE_SILICON, WINDOWS];
pub(super) const HOST: Platform = if cfg!(target_arch = "aarch64") { ARM64 } else { AMD64 };

impl Platform {
    const fn new(os: &'static str, architecture: &'static str, triple: &'static str) -> Self {
        Self { os, architecture, triple }
    }

    /// From the header of an executable.
    pub(super) fn of(binary: &Path) -> anyhow::Result<Self> {
        let mut header = Vec::new();
        std::fs::File::open(binary)
            .and_then(|file| file.take(4096).read_to_end(&mut header))
            .with_context(|| format!("cannot read {}", binary.display()))?;
        Ok(match (header.as_slice(), header.get(18..20)) {
            ([0x7f, b'E', b'L', b'F', ..], Some([62, 0])) => AMD64,
            ([0x7f, b'E', b'L', b'F', ..], Some([183, 0])) => ARM64,
            ([0xcf, 0xfa, 0xed, 0xfe, 7, 0, 0, 1, ..], _) => INTEL_MAC,
            ([0xcf, 0xfa, 0xed, 0xfe, 12, 0, 0, 1, ..], _) => APPLE_SILICON,
            ([b'M', b'Z', ..], _) if header.windows(6).any(|it| it == b"PE\0\0\x64\x86") => WINDOWS,
            _ => anyhow::bail!("{} is not an executable for a platform of Coffer", binary.display()),
        })
    }

    pub(super) fn is_linux(self) -> bool {
        self.os == "linux"
    }

    /// The start of each package's file name, and the archive's top directory.
    pub(super) fn stem(self) -> String {
        format!("coffer-{VERSION}-{}-{}", self.os, self.architecture)
    }

    /// The path of the executable in the archive.
    pub(super) fn executable(self) -> &'static str {
        if self == WINDOWS { "bin/coffer.exe" } else { "bin/coffer" }
    }

    /// Debian's name for its cross compiler and their libraries, such as `aarch64-linux-gnu`.
    pub(super) fn toolchain(self) -> String {
        self.triple.replace("-unknown", "")
    }

    /// Where the libraries of a Linux platform other than this machine's are.
    pub(super) fn sysroot(self) -> PathBuf {
        Path::new("/usr").join(self.toolchain())
    }

    /// qemu-user, with the libraries below `root`.
    pub(super) fn emulator(self, root: &Path) -> Command {
        let mut command = Command::new(format!("qemu-{}", self.triple.split('-').next().unwrap_or_default()));
        command.arg("-L").arg(root);
        command
    }
}

/// Runs `binary`, under an emulator if it is for Linux on another processor.
pub(super) fn command(binary: &Path) -> Command {
    let Some(foreign) = Platform::of(binary).ok().filter(|it| *it != HOST && it.is_linux()) else {
        return Command::new(binary);
    };
    let mut command = foreign.emulator(&foreign.sysroot());
    command.arg(binary);
    command
}
