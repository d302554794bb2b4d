//! The External Secrets Operator that comparisons and benchmarks run.

use std::path::PathBuf;
use std::process::Command;

use super::{program, run};

/// The binary that [`Eso::VARIABLE`] names, or else the installed one.
pub struct Eso {
    /// The program.
    pub path: PathBuf,
    /// Whether it is the installed version, which the lists of differences and the recordings describe.
    pub is_pinned: bool,
}

impl Eso {
    /// The environment variable with the path of another binary.
    pub const VARIABLE: &str = "COFFER_ESO";

    /// Finds the program.
    pub fn find() -> Self {
        let named = std::env::var_os(Self::VARIABLE).map(PathBuf::from);
        Self { is_pinned: named.is_none(), path: named.unwrap_or_else(|| program("external-secrets")) }
    }

    /// A command that keeps the health endpoint on loopback, in the versions that have one.
    pub fn command(&self) -> Command {
        let has_endpoint = run(Command::new(&self.path).arg("--help")).stdout.contains("--live-addr");
        let mut command = Command::new(&self.path);
        command.args(has_endpoint.then_some("--live-addr=127.0.0.1:0"));
        command
    }
}
