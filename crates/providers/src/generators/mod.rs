//! One module and one Cargo feature per generator.

#[cfg(feature = "access-key")]
mod access_key;
#[cfg(feature = "acr")]
mod acr;
#[cfg(feature = "beyondtrust-dynamic-secret")]
mod beyondtrust_dynamic_secret;
#[cfg(feature = "cloudsmith")]
mod cloudsmith;
#[cfg(feature = "database-login")]
mod database_login;
#[cfg(feature = "ecr")]
mod ecr;
#[cfg(feature = "webhook")]
mod exchange;
#[cfg(any(feature = "gitlab-deploy-token", feature = "webhook"))]
mod expiry;
#[cfg(feature = "fake")]
mod fake;
#[cfg(any(feature = "cloudsmith", feature = "quay"))]
mod federation;
#[cfg(feature = "gcr")]
mod gcr;
#[cfg(feature = "github-token")]
mod github_token;
#[cfg(feature = "gitlab-deploy-token")]
mod gitlab_deploy_token;
#[cfg(feature = "grafana")]
mod grafana;
#[cfg(feature = "http-credential")]
mod http_credential;
#[cfg(any(feature = "access-key", feature = "database-login", feature = "http-credential"))]
mod issuing;
#[cfg(any(feature = "acr", feature = "cloudsmith", feature = "quay", feature = "webhook"))]
mod jwt;
#[cfg(feature = "mfa")]
mod mfa;
#[cfg(feature = "password")]
mod password;
#[cfg(feature = "quay")]
mod quay;
#[cfg(feature = "sshkey")]
mod ssh_key;
#[cfg(feature = "sts")]
mod sts;
#[cfg(feature = "uuid")]
mod uuid;
#[cfg(feature = "vault-dynamic-secret")]
mod vault_dynamic_secret;
#[cfg(feature = "webhook")]
mod webhook;

use crate::contract::GeneratorKind;
use crate::registry::{Listed, listed};

/// Every generator by its kind, with the Cargo feature that builds it.
pub(crate) fn all() -> Vec<Listed<GeneratorKind>> {
    listed! { std::convert::identity;
        "AccessKey" if "access-key" => access_key::kind(),
        "ACRAccessToken" if "acr" => acr::kind(),
        "BeyondtrustWorkloadCredentialsDynamicSecret" if "beyondtrust-dynamic-secret" => beyondtrust_dynamic_secret::kind(),
        "CloudsmithAccessToken" if "cloudsmith" => cloudsmith::kind(),
        "DatabaseLogin" if "database-login" => database_login::kind(),
        "ECRAuthorizationToken" if "ecr" => ecr::kind(),
        "Fake" if "fake" => fake::kind(),
        "GCRAccessToken" if "gcr" => gcr::kind(),
        "GithubAccessToken" if "github-token" => github_token::kind(),
        "GitlabDeployToken" if "gitlab-deploy-token" => gitlab_deploy_token::kind(),
        "Grafana" if "grafana" => grafana::kind(),
        "HttpCredential" if "http-credential" => http_credential::kind(),
        "MFA" if "mfa" => mfa::kind(),
        "Password" if "password" => password::kind(),
        "QuayAccessToken" if "quay" => quay::kind(),
        "SSHKey" if "sshkey" => ssh_key::kind(),
        "STSSessionToken" if "sts" => sts::kind(),
        "UUID" if "uuid" => uuid::kind(),
        "VaultDynamicSecret" if "vault-dynamic-secret" => vault_dynamic_secret::kind(),
        "Webhook" if "webhook" => webhook::kind(),
    }
}
