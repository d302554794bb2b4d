//! `cargo xtask conformance providers [NAME ...]`: runs External Secrets and Coffer against the same mock,
//! and compares their requests, their Secrets and what they push.
//!
//! To add a provider, write a function that builds a [`harness::Scenario`] and list it below.

#![expect(clippy::unwrap_used, reason = "a test that cannot continue fails at that line")]
#![expect(clippy::print_stderr, reason = "the comparison is the output")]

mod aws;
mod azure;
mod bitwarden;
mod doppler;
mod github;
mod harness;
mod local;
mod onepassword;
mod webhook;

fn main() -> std::process::ExitCode {
    harness::run(vec![
        aws::scenario(),
        azure::scenario(),
        bitwarden::scenario(),
        doppler::scenario(),
        github::scenario(),
        local::fake(),
        local::generators(),
        onepassword::scenario(),
        webhook::scenario(),
    ])
}
