//! One behaviour suite for all stores, and each provider's own tests.

#![expect(clippy::unwrap_used, reason = "a test that cannot continue fails at that line")]

#[cfg(feature = "access-key")]
mod access_key;
#[cfg(feature = "acr")]
mod acr;
#[cfg(feature = "akeyless")]
mod akeyless;
#[cfg(feature = "peers")]
mod authors;
#[cfg(feature = "barbican")]
mod barbican;
#[cfg(feature = "beyondtrust")]
mod beyondtrust;
#[cfg(feature = "beyondtrust-dynamic-secret")]
mod beyondtrust_dynamic_secret;
#[cfg(feature = "beyondtrustworkloadcredentials")]
mod beyondtrust_workload;
mod bitwarden;
#[cfg(feature = "chef")]
mod chef;
#[cfg(feature = "cloudrusm")]
mod cloudru;
#[cfg(feature = "cloudsmith")]
mod cloudsmith;
#[cfg(feature = "conjur")]
mod conjur;
mod contract;
mod coverage;
#[cfg(feature = "crd")]
mod crd;
#[cfg(feature = "delinea")]
mod delinea;
// The index lists all providers.
#[cfg(all(feature = "passbolt", feature = "onepasswordsdk"))]
mod docs;
mod doppler;
#[cfg(feature = "dvls")]
mod dvls;
mod fake;
#[cfg(feature = "fortanix")]
mod fortanix;
#[cfg(feature = "gcr")]
mod gcr;
mod github;
#[cfg(feature = "github-token")]
mod github_token;
#[cfg(feature = "gitlab")]
mod gitlab;
#[cfg(feature = "gitlab-deploy-token")]
mod gitlab_deploy_token;
#[cfg(feature = "grafana")]
mod grafana;
#[cfg(feature = "http-credential")]
mod http_credential;
#[cfg(feature = "ibm")]
mod ibm;
#[cfg(feature = "infisical")]
mod infisical;
mod injection;
#[cfg(feature = "keepersecurity")]
mod keeper;
mod local_generators;
#[cfg(feature = "gcr")]
mod metadata_service;
#[cfg(feature = "nebiusmysterybox")]
mod nebius;
mod network;
#[cfg(feature = "ngrok")]
mod ngrok;
#[cfg(feature = "onboardbase")]
mod onboardbase;
mod onepassword;
#[cfg(feature = "onepasswordsdk")]
mod onepassword_sdk;
#[cfg(feature = "oracle")]
mod oracle;
#[cfg(feature = "ovh")]
mod ovh;
#[cfg(all(feature = "ngrok", feature = "passworddepot", feature = "previder"))]
mod own_namespace;
#[cfg(feature = "passbolt")]
mod passbolt;
#[cfg(feature = "passworddepot")]
mod password_depot;
#[cfg(feature = "peers")]
mod peers;
#[cfg(feature = "previder")]
mod previder;
#[cfg(feature = "pulumi")]
mod pulumi;
#[cfg(feature = "quay")]
mod quay;
#[cfg(feature = "redis")]
mod redis;
mod responses;
mod retries;
#[cfg(feature = "scaleway")]
mod scaleway;
mod schemas;
#[cfg(feature = "secretserver")]
mod secret_server;
#[cfg(feature = "senhasegura")]
mod senhasegura;
mod subject;
mod suite;
mod tls_advice;
mod unknown_requests;
mod vault_requests;
#[cfg(feature = "volcengine")]
mod volcengine;
mod webhook;
mod world;
#[cfg(any(feature = "yandexcertificatemanager", feature = "yandexlockbox"))]
mod yandex;

/// The server of the `vault` tests. The conformance binary runs them against Vault itself.
#[cfg(feature = "peers")]
const VAULT_PROGRAM: &str = "bao";
