//! `cargo xtask conformance providers [NAME ...]`: runs External Secrets and Coffer against the same mock,
//! and compares their requests, their Secrets and what they push.
//!
//! To add a provider, write a function that builds a [`harness::Scenario`] and list it below.

#![expect(clippy::unwrap_used, reason = "a test that cannot continue fails at that line")]
#![expect(clippy::print_stderr, reason = "the comparison is the output")]

mod acr;
mod akeyless;
mod aws;
mod azure;
mod beyondtrust;
mod bitwarden;
mod chef;
mod cloudru;
mod conjur;
mod delinea;
mod doppler;
mod fortanix;
mod gcr;
mod github;
mod github_token;
mod gitlab;
mod grafana;
mod harness;
mod ibm;
mod infisical;
mod local;
mod onboardbase;
mod onepassword;
mod oracle;
mod passbolt;
mod password_depot;
mod previder;
mod pulumi;
mod quay;
mod scaleway;
mod secret_server;
mod senhasegura;
mod webhook;
mod yandex;

fn main() -> std::process::ExitCode {
    let mut scenarios = vec![
        aws::scenario(),
        azure::scenario(),
        bitwarden::scenario(),
        doppler::scenario(),
        github::scenario(),
        local::fake(),
        local::generators(),
        onepassword::scenario(),
        webhook::scenario(),
    ];
    for more in [
        acr::scenarios,
        akeyless::scenarios,
        beyondtrust::scenarios,
        chef::scenarios,
        cloudru::scenarios,
        conjur::scenarios,
        delinea::scenarios,
        fortanix::scenarios,
        gcr::scenarios,
        github_token::scenarios,
        gitlab::scenarios,
        grafana::scenarios,
        ibm::scenarios,
        infisical::scenarios,
        onboardbase::scenarios,
        oracle::scenarios,
        passbolt::scenarios,
        password_depot::scenarios,
        previder::scenarios,
        pulumi::scenarios,
        quay::scenarios,
        scaleway::scenarios,
        secret_server::scenarios,
        senhasegura::scenarios,
        yandex::scenarios,
    ] {
        scenarios.extend(more());
    }
    harness::run(scenarios)
}
