//! `cargo xtask conformance providers [NAME ...]`: runs External Secrets and Coffer against the same mock,
//! and compares their requests, their Secrets and what they push.

#![expect(clippy::unwrap_used, reason = "a test that cannot continue fails at that line")]
#![expect(clippy::print_stderr, reason = "the comparison is the output")]

#[expect(dead_code, reason = "the replay uses the rest")]
mod harness;
mod scenarios;

fn main() -> std::process::ExitCode {
    harness::run(scenarios::all())
}
