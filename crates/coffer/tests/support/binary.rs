//! The binary under test, for the targets that run it with peers.

use std::process::Command;

/// A command for the binary under test, with its default logging.
pub(crate) fn quiet() -> Command {
    let mut command =
        Command::new(std::env::var_os("COFFER_BINARY").unwrap_or(env!("CARGO_BIN_EXE_coffer").into()));
    command.env_remove("KUBECONFIG");
    command
}

/// A command for the binary under test that logs at the finest level, libraries included, for tests that search the
/// log.
pub(crate) fn loud() -> Command {
    let mut command = quiet();
    command.env("COFFER_LOG", "trace").env("RUST_BACKTRACE", "1").env("NO_COLOR", "1");
    command
}
