//! `spec.provider.conjur`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::contract::{Result, config};
use crate::credentials::{CaProvider, aws};
use crate::references::{SecretKeySelector, ServiceAccountSelector};

/// Reads and writes variables in CyberArk Conjur.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// The URL of Conjur.
    pub(super) url: String,
    /// A CA bundle, as PEM or base64 of PEM.
    #[serde(default)]
    pub(super) ca_bundle: String,
    /// A Secret or ConfigMap with the CA bundle.
    pub(super) ca_provider: Option<CaProvider>,
    /// Credentials. Set exactly one method.
    pub(super) auth: Auth,
}

#[derive(Deserialize, JsonSchema)]
#[schemars(extend("minProperties" = 1, "maxProperties" = 1))]
pub(super) struct Auth {
    /// Logs in with an API key.
    apikey: Option<ApiKey>,
    /// Logs in with a JWT.
    jwt: Option<Jwt>,
    /// Logs in with a client certificate.
    cert: Option<Cert>,
    /// Logs in with an AWS identity.
    iam: Option<Iam>,
    /// Logs in with an Azure identity.
    azure: Option<Azure>,
    /// Logs in with a Google Cloud identity.
    gcp: Option<Gcp>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct ApiKey {
    /// The organization account.
    pub(super) account: String,
    /// The user, or `host/` and a host's ID.
    pub(super) user_ref: SecretKeySelector,
    /// The API key.
    pub(super) api_key_ref: SecretKeySelector,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Jwt {
    /// The organization account.
    pub(super) account: String,
    /// ID of the JWT authenticator.
    #[serde(rename = "serviceID")]
    pub(super) service: String,
    /// The identity, unless the token names it.
    #[serde(default)]
    pub(super) host_id: String,
    /// A stored JWT. `key` defaults to `token`.
    pub(super) secret_ref: Option<SecretKeySelector>,
    /// Requests a token of this ServiceAccount.
    pub(super) service_account_ref: Option<ServiceAccountSelector>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Cert {
    /// The organization account.
    pub(super) account: String,
    /// ID of the certificate authenticator.
    #[serde(rename = "serviceID")]
    pub(super) service: String,
    /// The host, unless the certificate names it.
    #[serde(default)]
    pub(super) host_id: String,
    /// The certificate, as PEM.
    pub(super) client_cert_ref: SecretKeySelector,
    /// Its private key, as PEM.
    pub(super) client_key_ref: SecretKeySelector,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Iam {
    /// The organization account.
    pub(super) account: String,
    /// ID of the AWS authenticator.
    #[serde(rename = "serviceID")]
    pub(super) service: String,
    /// The host, whose ID ends with the AWS account and role.
    pub(super) host_id: String,
    /// A stored access key. Defaults to the operator's credentials.
    #[schemars(extend("required" = ["accessKeyIDSecretRef", "secretAccessKeySecretRef"]))]
    pub(super) secret_ref: Option<aws::SecretRef>,
    /// Allows an HTTP `url`, although whoever reads the signed request can log in with it.
    #[serde(default)]
    pub(super) insecure: bool,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Azure {
    /// The organization account.
    pub(super) account: String,
    /// ID of the Azure authenticator.
    #[serde(rename = "serviceID")]
    pub(super) service: String,
    /// The host.
    pub(super) host_id: String,
    /// Selects a user-assigned managed identity of the operator.
    #[serde(default)]
    pub(super) client_id: String,
    /// Sends a token of this ServiceAccount instead of one of a managed identity.
    pub(super) service_account_ref: Option<ServiceAccountSelector>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Gcp {
    /// The organization account.
    pub(super) account: String,
    /// Has no effect, because Conjur has only one such authenticator.
    #[serde(default, rename = "serviceID")]
    _service: String,
    /// The host, which becomes part of the token's audience.
    pub(super) host_id: String,
    /// A stored ID token. Defaults to one of the operator's instance.
    pub(super) secret_ref: Option<GcpToken>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct GcpToken {
    /// The token.
    pub(super) jwt: SecretKeySelector,
}

/// The one method that [`Auth`] sets.
#[derive(Clone, Copy)]
pub(super) enum Login<'a> {
    ApiKey(&'a ApiKey),
    Jwt(&'a Jwt),
    Cert(&'a Cert),
    Iam(&'a Iam),
    Azure(&'a Azure),
    Gcp(&'a Gcp),
}

impl Auth {
    pub(super) fn login(&self) -> Result<Login<'_>> {
        let methods = [
            self.apikey.as_ref().map(Login::ApiKey),
            self.jwt.as_ref().map(Login::Jwt),
            self.cert.as_ref().map(Login::Cert),
            self.iam.as_ref().map(Login::Iam),
            self.azure.as_ref().map(Login::Azure),
            self.gcp.as_ref().map(Login::Gcp),
        ];
        match Vec::from_iter(methods.into_iter().flatten())[..] {
            [only] => Ok(only),
            _ => Err(config("must specify exactly one Auth.* method")),
        }
    }
}

impl<'a> Login<'a> {
    pub(super) fn account(self) -> &'a str {
        match self {
            Self::ApiKey(ApiKey { account, .. })
            | Self::Jwt(Jwt { account, .. })
            | Self::Cert(Cert { account, .. })
            | Self::Iam(Iam { account, .. })
            | Self::Azure(Azure { account, .. })
            | Self::Gcp(Gcp { account, .. }) => account,
        }
    }
}

impl Spec {
    /// The root of the API, without a trailing slash. The hosted service has it under `/api`.
    pub(super) fn api_url(&self) -> String {
        let url = self.url.trim_end_matches('/');
        let hosted = [".secretsmgr.cyberark.cloud", "-secretsmanager.cyberark.cloud"];
        if hosted.iter().any(|suffix| url.ends_with(suffix)) { format!("{url}/api") } else { url.to_owned() }
    }
}
