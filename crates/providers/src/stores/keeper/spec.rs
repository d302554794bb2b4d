//! `spec.provider.keepersecurity`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::references::SecretKeySelector;

/// Reads and writes Keeper records.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// A device configuration, as JSON or base64.
    pub(super) auth_ref: SecretKeySelector,
    /// The shared folder in which pushes create records.
    #[serde(default, rename = "folderID")]
    pub(super) folder_id: String,
    /// Looks up a key by title if no UID matches.
    #[serde(default)]
    pub(super) get_by_title_fallback: bool,
}
