//! `spec.provider.scaleway`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::credentials::inline::ValueOrRef;

/// Scaleway Secret Manager.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// Defaults to `https://api.scaleway.com`.
    #[serde(default)]
    pub(super) api_url: String,
    /// The region, such as `fr-par`.
    pub(super) region: String,
    /// The project's UUID.
    pub(super) project_id: String,
    /// The public part of the API key.
    pub(super) access_key: ValueOrRef,
    /// The secret part of the API key.
    pub(super) secret_key: ValueOrRef,
}
