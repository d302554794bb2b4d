//! `spec.provider.senhasegura`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::references::SecretKeySelector;

/// senhasegura DevOps Secrets Management.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// The server's HTTPS address.
    pub(super) url: String,
    /// Must be `DSM`.
    pub(super) module: String,
    /// The application's credentials.
    pub(super) auth: Auth,
    /// Ignored: certificates are always verified.
    #[serde(default)]
    #[schemars(extend("x-keep-default" = true))]
    ignore_ssl_certificate: bool,
}

impl Spec {
    /// Returns the option that would skip the verification of certificates, if it is set.
    pub(super) fn unverified(&self) -> Option<&'static str> {
        self.ignore_ssl_certificate.then_some("ignoreSslCertificate")
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Auth {
    /// The client ID.
    pub(super) client_id: String,
    /// The client secret.
    pub(super) client_secret_secret_ref: SecretKeySelector,
}
