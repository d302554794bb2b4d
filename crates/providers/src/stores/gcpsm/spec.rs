//! The `gcpsm` section of a store.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::credentials::gcp::Auth;

/// Google Cloud Secret Manager.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Spec {
    /// The credentials. Defaults to the operator's Application Default Credentials.
    pub(super) auth: Auth,
    /// The project that holds the secrets. Defaults to the cluster's project.
    #[serde(rename = "projectID")]
    pub(super) project_id: String,
    /// The region of regional secrets. Leave it empty for global secrets.
    pub(super) location: String,
    /// When the latest version is disabled or destroyed, `LatestOrFail` reports an error
    /// and `LatestOrFetch` reads the newest enabled version.
    #[schemars(extend("default" = "LatestOrFail"))]
    pub(super) secret_version_selection_policy: String,
}
