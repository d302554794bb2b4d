//! `spec.provider.infisical`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::credentials::Trust;
use crate::references::{SecretKeySelector, ServiceAccountSelector};

/// Reads and writes Infisical secrets.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// Credentials of a machine identity.
    pub(super) auth: Auth,
    /// The project, environment and folder.
    pub(super) secrets_scope: SecretsScope,
    /// The URL of Infisical.
    #[serde(default = "default_host", rename = "hostAPI")]
    host: String,
    #[serde(flatten)]
    pub(super) trust: Trust,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct SecretsScope {
    /// The project.
    pub(super) project_slug: String,
    /// The environment.
    pub(super) environment_slug: String,
    /// The folder of relative keys, and of a `find` without a path.
    #[serde(default = "default_path")]
    pub(super) secrets_path: String,
    /// Makes `find` include subfolders.
    #[serde(default)]
    #[schemars(extend("x-keep-default" = true))]
    pub(super) recursive: bool,
    /// Resolves references in values.
    #[serde(default = "enabled")]
    pub(super) expand_secret_references: bool,
    /// The sub-organization to log in to.
    #[serde(default)]
    pub(super) organization_slug: String,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct Auth {
    /// A client ID and secret.
    #[serde(rename = "universalAuthCredentials")]
    pub(super) universal: Option<Universal>,
    /// The operator's Azure managed identity.
    #[serde(rename = "azureAuthCredentials")]
    pub(super) azure: Option<Azure>,
    /// The operator's Google Cloud identity.
    #[serde(rename = "gcpIdTokenAuthCredentials")]
    pub(super) gcp_id_token: Option<Identity>,
    /// The operator's Google service account key.
    #[serde(rename = "gcpIamAuthCredentials")]
    pub(super) gcp_iam: Option<GcpIam>,
    /// A stored JWT.
    #[serde(rename = "jwtAuthCredentials")]
    pub(super) jwt: Option<Jwt>,
    /// An LDAP user.
    #[serde(rename = "ldapAuthCredentials")]
    pub(super) ldap: Option<Ldap>,
    /// An Oracle Cloud API key.
    #[serde(rename = "ociAuthCredentials")]
    pub(super) oci: Option<Oci>,
    /// A ServiceAccount's token, by default the operator's.
    #[serde(rename = "kubernetesAuthCredentials")]
    pub(super) kubernetes: Option<Kubernetes>,
    /// The operator's AWS credentials.
    #[serde(rename = "awsAuthCredentials")]
    pub(super) aws: Option<Identity>,
    /// A stored access token.
    #[serde(rename = "tokenAuthCredentials")]
    pub(super) token: Option<Token>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Universal {
    /// The client ID.
    pub(super) client_id: SecretKeySelector,
    /// The client secret.
    pub(super) client_secret: SecretKeySelector,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Identity {
    /// ID of the machine identity.
    pub(super) identity_id: SecretKeySelector,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Azure {
    /// ID of the machine identity.
    pub(super) identity_id: SecretKeySelector,
    /// The audience of the Azure token.
    pub(super) resource: Option<SecretKeySelector>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct GcpIam {
    /// ID of the machine identity.
    pub(super) identity_id: SecretKeySelector,
    /// The path of the operator's key file.
    pub(super) service_account_key_file_path: SecretKeySelector,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Jwt {
    /// ID of the machine identity.
    pub(super) identity_id: SecretKeySelector,
    /// The JWT.
    pub(super) jwt: SecretKeySelector,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Ldap {
    /// ID of the machine identity.
    pub(super) identity_id: SecretKeySelector,
    /// The user name.
    pub(super) ldap_username: SecretKeySelector,
    /// The password.
    pub(super) ldap_password: SecretKeySelector,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Oci {
    /// ID of the machine identity.
    pub(super) identity_id: SecretKeySelector,
    /// The RSA private key, as PEM.
    pub(super) private_key: SecretKeySelector,
    /// The passphrase of an encrypted key.
    pub(super) private_key_passphrase: Option<SecretKeySelector>,
    /// The key's fingerprint.
    pub(super) fingerprint: SecretKeySelector,
    /// The user's OCID.
    pub(super) user_id: SecretKeySelector,
    /// The tenancy's OCID.
    pub(super) tenancy_id: SecretKeySelector,
    /// The region.
    pub(super) region: SecretKeySelector,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Kubernetes {
    /// ID of the machine identity.
    pub(super) identity_id: SecretKeySelector,
    /// The path of the operator's token file.
    pub(super) service_account_token_path: Option<SecretKeySelector>,
    /// The ServiceAccount whose token is sent instead of the operator's.
    pub(super) service_account_ref: Option<ServiceAccountSelector>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Token {
    /// The access token.
    pub(super) access_token: SecretKeySelector,
}

impl Spec {
    /// The root of the API, without a trailing slash.
    pub(super) fn api_url(&self) -> String {
        match self.host.trim_end_matches('/') {
            "" => default_host(),
            host => format!("{}/api", host.strip_suffix("/api").unwrap_or(host)),
        }
    }
}

fn default_host() -> String {
    "https://app.infisical.com/api".to_owned()
}

fn default_path() -> String {
    "/".to_owned()
}

fn enabled() -> bool {
    true
}
