//! `spec.provider.akeyless`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::contract::{Result, config};
use crate::credentials::Trust;
use crate::references::{SecretKeySelector, ServiceAccountSelector};

pub(super) const PUBLIC_API: &str = "https://api.akeyless.io";
const ONE_TOKEN: &str = "exactly one of secretRef or serviceAccountRef must be set";
const NO_AUDIENCE: &str = "serviceAccountRef.audiences must be set to the Akeyless auth method audience";

/// Reads and writes Akeyless items.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// The URL of the API or of a gateway. If it is empty, the operator's `AKEYLESS_URL` or the public API applies.
    #[serde(rename = "akeylessGWApiURL")]
    url: String,
    /// Credentials of an auth method.
    #[serde(rename = "authSecretRef")]
    pub(super) auth: Auth,
    /// Bypasses the gateway's cache.
    #[serde(default)]
    pub(super) ignore_cache: bool,
    #[serde(flatten)]
    pub(super) trust: Trust,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Auth {
    /// An API key or a cloud identity.
    #[serde(default)]
    pub(super) secret_ref: SecretRef,
    /// A Kubernetes token. Takes precedence.
    pub(super) kubernetes_auth: Option<Kubernetes>,
    /// A JWT for an OAuth 2.0 auth method. Takes precedence, and excludes `kubernetesAuth`.
    pub(super) jwt_auth: Option<Jwt>,
    /// The ServiceAccount whose cloud identity `aws_iam` or `azure_ad` uses instead of the operator's.
    pub(super) service_account_ref: Option<ServiceAccountSelector>,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct SecretRef {
    /// The access ID.
    #[serde(rename = "accessID")]
    pub(super) access_id: SecretKeySelector,
    /// `api_key`, `jwt`, `aws_iam`, `azure_ad` or `gcp`.
    pub(super) access_type: SecretKeySelector,
    /// The access key, JWT, Azure ID or GCP audience.
    pub(super) access_type_param: SecretKeySelector,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Kubernetes {
    /// The access ID.
    #[serde(rename = "accessID")]
    pub(super) access_id: String,
    /// The gateway's Kubernetes auth config.
    pub(super) k8s_conf_name: String,
    /// The ServiceAccount whose token is sent.
    pub(super) service_account_ref: Option<ServiceAccountSelector>,
    /// A stored token. `key` defaults to `token`.
    pub(super) secret_ref: Option<SecretKeySelector>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [
    {"rule": "has(self.secretRef) != has(self.serviceAccountRef)", "message": ONE_TOKEN},
    {
        "rule": "!has(self.secretRef) || (has(self.secretRef.name) && size(self.secretRef.name) > 0)",
        "message": "secretRef.name must be nonempty",
    },
    {
        "rule": "!has(self.serviceAccountRef) || (has(self.serviceAccountRef.name) && size(self.serviceAccountRef.name) > 0)",
        "message": "serviceAccountRef.name must be nonempty",
    },
    {
        "rule": "!has(self.serviceAccountRef) || (has(self.serviceAccountRef.audiences) && size(self.serviceAccountRef.audiences) > 0)",
        "message": NO_AUDIENCE,
    },
    {
        "rule": "!has(self.expirationSeconds) || has(self.serviceAccountRef)",
        "message": "expirationSeconds only applies to serviceAccountRef",
    },
]))]
pub(super) struct Jwt {
    /// The access ID.
    #[serde(rename = "accessID")]
    #[schemars(length(min = 1))]
    pub(super) access_id: String,
    /// A stored JWT. `key` defaults to `token`.
    secret_ref: Option<SecretKeySelector>,
    /// The ServiceAccount whose token is sent. It needs `audiences`.
    service_account_ref: Option<ServiceAccountSelector>,
    /// The lifetime of that token. Defaults to 600.
    #[schemars(range(min = 600))]
    pub(super) expiration_seconds: Option<i64>,
}

/// Where the token of a [`Jwt`] comes from.
pub(super) enum JwtSource<'a> {
    Secret(&'a SecretKeySelector),
    Account(&'a ServiceAccountSelector),
}

impl Jwt {
    pub(super) fn source(&self) -> Result<JwtSource<'_>> {
        match (&self.secret_ref, &self.service_account_ref) {
            (Some(secret), None) => Ok(JwtSource::Secret(secret)),
            // Without an audience, Akeyless could use the token at the cluster's API server.
            (None, Some(account)) if account.audiences.is_empty() => Err(config(NO_AUDIENCE)),
            (None, Some(account)) => Ok(JwtSource::Account(account)),
            _ => Err(config(ONE_TOKEN)),
        }
    }
}

impl Spec {
    /// The address in the store, or else the operator's `default`, or else that of the public API.
    pub(super) fn url<'a>(&'a self, default: Option<&'a str>) -> &'a str {
        let addresses = [self.url.trim(), default.unwrap_or_default().trim()];
        addresses.into_iter().find(|it| !it.is_empty()).unwrap_or(PUBLIC_API)
    }
}
