//! Mocks of external secret services, and a loopback server that records their traffic.
//!
//! A mock verifies credentials and signatures, and rejects every request that it does not model.

pub mod acr;
pub mod akeyless;
pub mod azure;
pub mod barbican;
pub mod beyondtrust;
pub mod beyondtrust_workload;
mod bitwarden;
pub mod chef;
pub mod cloudru;
pub mod cloudsmith;
pub mod conjur;
pub mod delinea;
mod doppler;
pub mod dvls;
pub mod fortanix;
mod github;
pub mod github_token;
pub mod gitlab;
pub mod gitlab_deploy_token;
pub mod google;
pub mod grafana;
pub mod ibm;
pub mod infisical;
mod jwt;
pub mod keeper;
mod message;
pub mod nebius;
pub mod ngrok;
pub mod onboardbase;
mod onepassword;
pub mod onepassword_account;
pub mod onepassword_sdk;
pub mod oracle;
pub mod ovh;
pub mod passbolt;
pub mod password_depot;
pub mod previder;
pub mod pulumi;
pub mod quay;
pub mod scaleway;
pub mod secret_server;
pub mod senhasegura;
mod server;
mod strict;
mod tls;
pub mod volcengine;
mod webhook;
pub mod yandex;

use serde_json::Value;

pub use bitwarden::Bitwarden;
pub use doppler::Doppler;
pub use github::GitHub;
pub use jwt::{SigningKey, verify_rs256};
pub use message::{Request, Response};
pub use onepassword::OnePassword;
pub use server::{Exchange, Fault, MockServer};
pub use tls::Certificate;
pub use webhook::Webhook;

/// The behaviour of one service.
pub trait Mock: Send + 'static {
    /// Handles a request. `None` marks it as unknown: see [`MockServer::unknown`].
    fn respond(&mut self, request: &Request) -> Option<Response>;

    /// The stored secrets, without generated identifiers or timestamps, so that two runs can be compared.
    fn state(&self) -> Value {
        Value::Null
    }

    /// One line that is equal for equivalent requests. Override it to mask nonces or to add headers.
    fn describe(&self, request: &Request) -> String {
        request.summary()
    }
}

impl<F: FnMut(&Request) -> Option<Response> + Send + 'static> Mock for F {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        self(request)
    }
}

/// 64 hexadecimal digits that depend only on `seed`, so that IDs do not depend on the order of requests.
fn stable_id(seed: &str) -> String {
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, seed.as_bytes());
    digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// A time that differs from every earlier result.
fn creation_time() -> String {
    static COUNT: std::sync::atomic::AtomicU32 = std::sync::atomic::AtomicU32::new(1);
    format!("2000-01-01T00:00:00.{:09}Z", COUNT.fetch_add(1, std::sync::atomic::Ordering::Relaxed))
}
