//! The `kubernetes` section of a store.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::credentials::Trust;
use crate::references::{NAMESPACE_PATTERN, SecretKeySelector, ServiceAccountSelector};

/// Reads and writes Secrets in a namespace of this or another cluster.
#[derive(Deserialize, JsonSchema, Default)]
#[serde(default, rename_all = "camelCase")]
pub struct Spec {
    /// The API server.
    pub(super) server: Server,
    /// How to authenticate. Set exactly one method.
    #[schemars(extend("minProperties" = 1, "maxProperties" = 1))]
    pub(super) auth: Option<Auth>,
    /// A kubeconfig with embedded credentials, instead of `server` and `auth`.
    pub(super) auth_ref: Option<SecretKeySelector>,
    /// The namespace that holds the Secrets.
    #[schemars(extend("default" = "default", "pattern" = NAMESPACE_PATTERN))]
    #[schemars(length(min = 1, max = 63))]
    pub(super) remote_namespace: String,
}

#[derive(Deserialize, JsonSchema, Default)]
#[serde(default)]
pub(crate) struct Server {
    /// The API server's URL. The scheme defaults to `https`.
    #[schemars(extend("default" = "kubernetes.default"))]
    pub(crate) url: String,
    #[serde(flatten)]
    pub(super) trust: Trust,
}

#[derive(Deserialize, JsonSchema, Default)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Auth {
    /// A client certificate.
    pub(super) cert: Option<CertAuth>,
    /// A stored token.
    pub(super) token: Option<TokenAuth>,
    /// A ServiceAccount of the operator's cluster to request tokens for.
    pub(super) service_account: Option<ServiceAccountSelector>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct CertAuth {
    /// The PEM certificate.
    pub(super) client_cert: SecretKeySelector,
    /// The PEM private key.
    pub(super) client_key: SecretKeySelector,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct TokenAuth {
    /// The bearer token.
    pub(super) bearer_token: SecretKeySelector,
}
