//! Tests that take long or need large peers. `cargo xtask conformance operator` starts them.

mod collector;
mod external_secrets;
mod switch;

use std::process::Command;

/// The binary under test.
fn quiet() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_coffer"));
    command.env_remove("KUBECONFIG");
    command
}
