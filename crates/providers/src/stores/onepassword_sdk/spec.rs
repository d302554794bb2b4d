//! The spec of the 1Password SDK store.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::references::SecretKeySelector;

/// Uses 1Password through a service account.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [{
    "rule": "[has(self.vault),has(self.environment)].filter(x,x==true).size() <= 1",
    "message": "at most one of the fields in [vault environment] may be set",
}]))]
pub struct Spec {
    /// Name or ID of the vault.
    #[serde(default)]
    pub(super) vault: String,
    /// ID of an Environment, instead of a vault.
    #[serde(default)]
    pub(super) environment: String,
    /// How the client identifies itself.
    pub(super) integration_info: Option<Integration>,
    /// The credentials.
    pub(super) auth: Auth,
    /// Caches reads. Off unless set.
    pub(super) cache: Option<CacheSpec>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Auth {
    /// The service account's token.
    pub(super) service_account_secret_ref: SecretKeySelector,
}

#[derive(Deserialize, JsonSchema)]
#[serde(default)]
pub(super) struct Integration {
    /// The integration's name.
    pub(super) name: String,
    /// The integration's version.
    pub(super) version: String,
}

impl Default for Integration {
    fn default() -> Self {
        Self { name: "1Password SDK".to_owned(), version: "v1.0.0".to_owned() }
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct CacheSpec {
    /// How long a response is reused.
    pub(super) ttl: String,
    /// The most responses to keep.
    #[schemars(range(min = 1))]
    pub(super) max_size: usize,
}

impl Default for CacheSpec {
    fn default() -> Self {
        Self { ttl: "5m".to_owned(), max_size: 100 }
    }
}
