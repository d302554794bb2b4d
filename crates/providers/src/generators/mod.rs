//! One module and one Cargo feature per generator.

#[cfg(feature = "access-key")]
pub(crate) mod access_key;
#[cfg(feature = "acr")]
pub mod acr;
#[cfg(feature = "beyondtrust-dynamic-secret")]
pub mod beyondtrust_dynamic_secret;
#[cfg(feature = "cloudsmith")]
pub mod cloudsmith;
#[cfg(feature = "database-login")]
pub(crate) mod database_login;
#[cfg(feature = "ecr")]
pub mod ecr;
#[cfg(feature = "webhook")]
mod exchange;
#[cfg(any(feature = "gitlab-deploy-token", feature = "webhook"))]
mod expiry;
#[cfg(feature = "fake")]
pub mod fake;
#[cfg(any(feature = "cloudsmith", feature = "quay"))]
mod federation;
#[cfg(feature = "gcr")]
pub mod gcr;
#[cfg(feature = "github-token")]
pub mod github_token;
#[cfg(feature = "gitlab-deploy-token")]
pub mod gitlab_deploy_token;
#[cfg(feature = "grafana")]
pub mod grafana;
#[cfg(feature = "http-credential")]
pub(crate) mod http_credential;
#[cfg(any(feature = "access-key", feature = "database-login", feature = "http-credential"))]
mod issuing;
#[cfg(any(feature = "acr", feature = "cloudsmith", feature = "quay", feature = "webhook"))]
mod jwt;
#[cfg(feature = "mfa")]
pub mod mfa;
#[cfg(feature = "password")]
pub mod password;
#[cfg(feature = "quay")]
pub mod quay;
#[cfg(feature = "sshkey")]
pub mod ssh_key;
#[cfg(feature = "sts")]
pub mod sts;
#[cfg(feature = "uuid")]
pub mod uuid;
#[cfg(feature = "vault-dynamic-secret")]
pub mod vault_dynamic_secret;
#[cfg(feature = "webhook")]
pub mod webhook;
