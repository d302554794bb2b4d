//! `spec.provider.beyondtrust`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::credentials::inline::ValueOrRef;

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
    pub(super) api_key: Option<ValueOrRef>,
    /// The OAuth client ID.
    pub(super) client_id: Option<ValueOrRef>,
    /// The OAuth client secret.
    pub(super) client_secret: Option<ValueOrRef>,
    /// A PEM client certificate.
    pub(super) certificate: Option<ValueOrRef>,
    /// Its PEM private key.
    pub(super) certificate_key: Option<ValueOrRef>,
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
    verify_ca: bool,
    /// A request's time limit. Defaults to 45.
    #[serde(default)]
    pub(super) client_time_out_seconds: isize,
}

impl Server {
    /// Returns the option that would skip the verification of certificates, if it is set.
    pub(super) fn unverified(&self) -> Option<&'static str> {
        (!self.verify_ca).then_some("verifyCA: false")
    }
}

fn enabled() -> bool {
    true
}
