//! `spec.provider.delinea`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::credentials::inline::ValueOrRef;

/// Delinea DevOps Secrets Vault.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// The tenant's name.
    pub(super) tenant: String,
    /// The client ID.
    pub(super) client_id: ValueOrRef,
    /// The client secret.
    pub(super) client_secret: ValueOrRef,
    /// The top-level domain. Defaults to `com`.
    #[serde(default)]
    pub(super) tld: String,
    /// Overrides the format of the API's URLs.
    #[serde(default)]
    pub(super) url_template: String,
}
