//! `spec.provider.beyondtrust`.

use coffer_types::SecretBytes;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::contract::{ProviderContext, Result};
use crate::references::SecretKeySelector;

/// BeyondTrust Password Safe.
#[derive(Deserialize, JsonSchema)]
pub struct Spec {
    /// An API key or OAuth client credentials.
    pub(super) auth: Auth,
    /// The server and what to read from it.
    pub(super) server: Server,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Auth {
    /// The API key, followed by `;runas=USER;`.
    pub(super) api_key: Option<Credential>,
    /// The OAuth client ID.
    pub(super) client_id: Option<Credential>,
    /// The OAuth client secret.
    pub(super) client_secret: Option<Credential>,
    /// A PEM client certificate.
    pub(super) certificate: Option<Credential>,
    /// Its PEM private key.
    pub(super) certificate_key: Option<Credential>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Server {
    /// Ends in `/BeyondTrust/api/public/v3`.
    pub(super) api_url: String,
    /// `3.0`, `3.1` or `3.2`. Pushes require it.
    #[serde(default)]
    pub(super) api_version: String,
    /// `SECRET`, or else managed accounts.
    #[serde(default)]
    pub(super) retrieval_type: String,
    /// Separates a key's parts. Defaults to `/`.
    #[serde(default)]
    pub(super) separator: String,
    /// Whether the server returns passwords.
    #[serde(default = "enabled")]
    pub(super) decrypt: bool,
    /// Ignored: certificates are always verified.
    #[serde(rename = "verifyCA")]
    pub(super) verify_ca: bool,
    /// A request's time limit. Defaults to 45.
    #[serde(default)]
    pub(super) client_time_out_seconds: isize,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Credential {
    /// The value itself.
    #[serde(default)]
    pub(super) value: String,
    /// The value in a Secret.
    pub(super) secret_ref: Option<SecretKeySelector>,
}

impl Credential {
    pub(super) async fn resolve(&self, context: &ProviderContext) -> Result<SecretBytes> {
        match &self.secret_ref {
            Some(selector) => context.secret_text(selector).await,
            None => Ok(self.value.clone().into()),
        }
    }
}

fn enabled() -> bool {
    true
}
