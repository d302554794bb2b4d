//! `spec.provider.oracle`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::references::{SecretKeySelector, ServiceAccountSelector};

/// Oracle Cloud Infrastructure Vault.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// The vault's region.
    pub(super) region: String,
    /// The vault's OCID.
    pub(super) vault: String,
    /// The compartment's OCID, for find and push.
    #[serde(default)]
    pub(super) compartment: String,
    /// OCID of the key that encrypts pushes.
    #[serde(default)]
    pub(super) encryption_key: String,
    /// The authentication method.
    #[serde(default)]
    #[schemars(extend("enum" = ["", "UserPrincipal", "InstancePrincipal", "Workload"]))]
    pub(super) principal_type: String,
    /// A user's key. Defaults to the instance.
    pub(super) auth: Option<User>,
    /// The ServiceAccount for `Workload`.
    pub(super) service_account_ref: Option<ServiceAccountSelector>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct User {
    /// The tenancy's OCID.
    pub(super) tenancy: String,
    /// The user's OCID.
    pub(super) user: String,
    /// The API signing key.
    pub(super) secret_ref: ApiKey,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct ApiKey {
    /// The RSA private key, in PEM.
    pub(super) privatekey: SecretKeySelector,
    /// The key's fingerprint.
    pub(super) fingerprint: SecretKeySelector,
}

pub(super) enum Principal<'a> {
    User(&'a User),
    Instance,
    Workload,
}

impl Spec {
    pub(super) fn principal(&self) -> Principal<'_> {
        match (self.principal_type.as_str(), &self.auth) {
            ("Workload", _) => Principal::Workload,
            ("InstancePrincipal", _) | (_, None) => Principal::Instance,
            (_, Some(user)) => Principal::User(user),
        }
    }
}
