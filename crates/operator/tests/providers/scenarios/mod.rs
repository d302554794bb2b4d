//! One module per provider. To add one, write a function that builds its [`Scenario`]s and list it below.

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

use crate::harness::Scenario;

pub(crate) fn all() -> Vec<Scenario> {
    let single = [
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
    let several = [
        acr::scenarios(),
        akeyless::scenarios(),
        beyondtrust::scenarios(),
        chef::scenarios(),
        cloudru::scenarios(),
        conjur::scenarios(),
        delinea::scenarios(),
        fortanix::scenarios(),
        gcr::scenarios(),
        github_token::scenarios(),
        gitlab::scenarios(),
        grafana::scenarios(),
        ibm::scenarios(),
        infisical::scenarios(),
        onboardbase::scenarios(),
        oracle::scenarios(),
        passbolt::scenarios(),
        password_depot::scenarios(),
        previder::scenarios(),
        pulumi::scenarios(),
        quay::scenarios(),
        scaleway::scenarios(),
        secret_server::scenarios(),
        senhasegura::scenarios(),
        yandex::scenarios(),
    ];
    single.into_iter().chain(several.into_iter().flatten()).collect()
}
