//! `spec.provider.secretserver`.

use coffer_types::SecretBytes;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::contract::{ProviderContext, Result};
use crate::credentials::Trust;
use crate::references::SecretKeySelector;

/// Delinea Secret Server or Platform.
#[derive(Deserialize, JsonSchema)]
#[schemars(extend("x-kubernetes-validations" = [{
    "rule": "has(self.token) || (has(self.username) && has(self.password))",
    "message": "either token, or both username and password, must be set",
}]))]
pub struct Spec {
    /// The address of the server or platform.
    #[serde(rename = "serverURL")]
    pub(super) server_url: String,
    /// The user, or a platform client ID.
    pub(super) username: Option<Credential>,
    /// The password or client secret.
    pub(super) password: Option<Credential>,
    /// The user's domain.
    #[serde(default)]
    pub(super) domain: String,
    /// An access token, used instead of a login.
    pub(super) token: Option<Credential>,
    #[serde(flatten)]
    pub(super) trust: Trust,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [{
    "rule": "has(self.value) != has(self.secretRef)",
    "message": "exactly one of value or secretRef must be set",
}]))]
pub(super) struct Credential {
    /// The value itself.
    #[serde(default)]
    #[schemars(length(min = 1))]
    pub(super) value: String,
    /// The value in a Secret.
    pub(super) secret_ref: Option<SecretKeySelector>,
}

impl Credential {
    pub(super) async fn resolve(&self, context: &ProviderContext) -> Result<SecretBytes> {
        match &self.secret_ref {
            Some(selector) => context.secret(selector).await,
            None => Ok(self.value.clone().into()),
        }
    }
}
