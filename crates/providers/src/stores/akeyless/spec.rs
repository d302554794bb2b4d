//! `spec.provider.akeyless`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::credentials::Trust;
use crate::references::{SecretKeySelector, ServiceAccountSelector};

pub(super) const PUBLIC_API: &str = "https://api.akeyless.io";

/// Reads and writes Akeyless items.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// The URL of the API or of a gateway.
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
    /// The ServiceAccount whose cloud identity `aws_iam` or `azure_ad` uses instead of the operator's.
    pub(super) service_account_ref: Option<ServiceAccountSelector>,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct SecretRef {
    /// The access ID.
    #[serde(rename = "accessID")]
    pub(super) access_id: SecretKeySelector,
    /// `api_key`, `aws_iam`, `azure_ad` or `gcp`.
    pub(super) access_type: SecretKeySelector,
    /// The access key, Azure ID or GCP audience.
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

impl Spec {
    /// The configured URL, without a trailing slash.
    pub(super) fn url(&self) -> &str {
        if self.url.is_empty() { PUBLIC_API } else { self.url.trim_end_matches('/') }
    }
}
