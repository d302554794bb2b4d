//! The `vault` section of a store.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Deserialize;

use crate::credentials::{Trust, aws, gcp};
use crate::references::{SecretKeySelector, ServiceAccountSelector};

/// Reads and writes secrets in a KV engine of HashiCorp Vault or OpenBao.
#[derive(Deserialize, JsonSchema, Default, Clone)]
#[serde(default, rename_all = "camelCase")]
#[schemars(extend("required" = ["server"]))]
pub struct Spec {
    /// The server's URL, such as `https://vault.example.com:8200`.
    pub(crate) server: String,
    /// The mount path of the KV engine. Without it, each key starts with its mount path.
    pub(crate) path: String,
    /// The version of the KV engine.
    #[schemars(extend("default" = "v2", "enum" = ["v1", "v2"]))]
    pub(crate) version: String,
    /// The Vault namespace that holds the secrets.
    pub(crate) namespace: Option<String>,
    #[serde(flatten)]
    pub(crate) trust: Trust,
    /// How to log in. Omit it when a proxy adds the token.
    pub(crate) auth: Option<Auth>,
    /// A client certificate for servers that require mutual TLS.
    pub(crate) tls: ClientTls,
    /// Sends the last replication state with each request, so that a replica does not serve older data.
    pub(crate) read_your_writes: bool,
    /// With `readYourWrites`, makes a lagging replica forward requests to the active node.
    pub(crate) forward_inconsistent: bool,
    /// Extra headers for every request.
    pub(crate) headers: BTreeMap<String, String>,
    /// Check-and-set settings for pushes.
    pub(crate) check_and_set: CheckAndSet,
}

#[derive(Deserialize, JsonSchema, Default, Clone)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ClientTls {
    /// The PEM certificate. The key defaults to `tls.crt`.
    pub(super) cert_secret_ref: Option<SecretKeySelector>,
    /// The PEM private key. The key defaults to `tls.key`.
    pub(super) key_secret_ref: Option<SecretKeySelector>,
}

#[derive(Deserialize, JsonSchema, Default, Clone)]
#[serde(default)]
pub(crate) struct CheckAndSet {
    /// Requires KV v2. Coffer uses check-and-set for every KV v2 write, even without this field.
    pub(super) required: bool,
}

/// The login methods. If several are set, the first in this order is used.
#[derive(Deserialize, JsonSchema, Default, Clone)]
#[serde(default, rename_all = "camelCase")]
pub struct Auth {
    /// The Vault namespace to log in to. Defaults to the store's; an empty string is the root namespace.
    pub(crate) namespace: Option<String>,
    /// A Vault token, used without a login.
    pub(crate) token_secret_ref: Option<SecretKeySelector>,
    /// Logs in with a role ID and a secret ID.
    pub(crate) app_role: Option<AppRole>,
    /// Logs in with a ServiceAccount token, by default that of the operator's pod.
    pub(crate) kubernetes: Option<KubernetesAuth>,
    /// Logs in as an LDAP user.
    pub(crate) ldap: Option<Ldap>,
    /// Logs in with a user name and a password.
    pub(crate) user_pass: Option<UserPass>,
    /// Logs in with a JSON Web Token.
    pub(crate) jwt: Option<Jwt>,
    /// Logs in with a TLS client certificate.
    pub(crate) cert: Option<Cert>,
    /// Logs in with an AWS identity, by default that of the operator's pod.
    pub(crate) iam: Option<Iam>,
    /// Logs in with a Google Cloud identity, by default that of the instance.
    pub(crate) gcp: Option<Gcp>,
}

#[derive(Deserialize, JsonSchema, Default, Clone)]
#[serde(default, rename_all = "camelCase")]
#[schemars(extend("required" = ["path", "secretRef"]))]
pub(crate) struct AppRole {
    /// The mount path of the auth method.
    #[schemars(extend("default" = "approle"))]
    pub(super) path: String,
    /// The role ID.
    pub(super) role_id: String,
    /// A Secret with the role ID, used when `roleId` is not set.
    pub(super) role_ref: Option<SecretKeySelector>,
    /// The secret ID.
    pub(super) secret_ref: SecretKeySelector,
}

#[derive(Deserialize, JsonSchema, Default, Clone)]
#[serde(default, rename_all = "camelCase")]
#[schemars(extend("required" = ["mountPath", "role"]))]
pub(crate) struct KubernetesAuth {
    /// The mount path of the auth method.
    #[schemars(extend("default" = "kubernetes"))]
    pub(crate) mount_path: String,
    /// The Vault role.
    pub(crate) role: String,
    /// The ServiceAccount to request a token for.
    pub(crate) service_account_ref: Option<ServiceAccountSelector>,
    /// A stored ServiceAccount token. The key defaults to `token`.
    pub(crate) secret_ref: Option<SecretKeySelector>,
}

#[derive(Deserialize, JsonSchema, Default, Clone)]
#[serde(default, rename_all = "camelCase")]
#[schemars(extend("required" = ["path", "username"]))]
pub(crate) struct Ldap {
    /// The mount path of the auth method.
    #[schemars(extend("default" = "ldap"))]
    pub(super) path: String,
    /// The name of the directory user.
    pub(super) username: String,
    /// The password.
    pub(super) secret_ref: SecretKeySelector,
}

#[derive(Deserialize, JsonSchema, Default, Clone)]
#[serde(default, rename_all = "camelCase")]
#[schemars(extend("required" = ["path", "username"]))]
pub(crate) struct UserPass {
    /// The mount path of the auth method.
    #[schemars(extend("default" = "userpass"))]
    pub(super) path: String,
    /// The user name.
    pub(super) username: String,
    /// The password.
    pub(super) secret_ref: SecretKeySelector,
}

#[derive(Deserialize, JsonSchema, Default, Clone)]
#[serde(default, rename_all = "camelCase")]
#[schemars(extend("required" = ["path"]))]
pub(crate) struct Jwt {
    /// The mount path of the auth method.
    #[schemars(extend("default" = "jwt"))]
    pub(super) path: String,
    /// The Vault role. Defaults to the auth method's default role.
    pub(super) role: String,
    /// A stored token.
    pub(super) secret_ref: Option<SecretKeySelector>,
    /// Requests a ServiceAccount token for each login.
    pub(super) kubernetes_service_account_token: Option<JwtServiceAccount>,
}

#[derive(Deserialize, JsonSchema, Default, Clone)]
#[serde(default, rename_all = "camelCase")]
#[schemars(extend("required" = ["serviceAccountRef"]))]
pub(super) struct JwtServiceAccount {
    /// The ServiceAccount.
    pub(super) service_account_ref: ServiceAccountSelector,
    /// Audiences in addition to those of `serviceAccountRef`. Defaults to `vault`.
    pub(super) audiences: Option<Vec<String>>,
    /// The token's lifetime. Defaults to 600.
    pub(super) expiration_seconds: Option<i64>,
}

#[derive(Deserialize, JsonSchema, Default, Clone)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Cert {
    /// The mount path of the auth method.
    #[schemars(extend("default" = "cert"))]
    pub(super) path: String,
    /// The certificate role. By default Vault tries all of them.
    pub(super) vault_role: String,
    /// The PEM certificate.
    pub(super) client_cert: SecretKeySelector,
    /// The PEM private key.
    pub(super) secret_ref: SecretKeySelector,
}

#[derive(Deserialize, JsonSchema, Default, Clone)]
#[serde(default, rename_all = "camelCase")]
#[schemars(extend("required" = ["vaultRole"]))]
pub(crate) struct Iam {
    /// The mount path of the auth method. Defaults to `aws`.
    pub(super) path: String,
    /// The AWS region. Defaults to `us-east-1`.
    pub(super) region: String,
    /// The ARN of an AWS role to assume before the login.
    pub(super) role: String,
    /// The external ID for assuming `role`.
    #[serde(rename = "externalID")]
    pub(super) external_id: String,
    /// The Vault role.
    pub(super) vault_role: String,
    /// The value of the signed `X-Vault-AWS-IAM-Server-ID` header.
    #[serde(rename = "vaultAwsIamServerID")]
    pub(super) server_id: String,
    /// Stored AWS access keys.
    pub(super) secret_ref: Option<aws::SecretRef>,
    /// A ServiceAccount that is bound to an AWS role.
    pub(super) jwt: Option<aws::JwtAuth>,
}

#[derive(Deserialize, JsonSchema, Default, Clone)]
#[serde(default, rename_all = "camelCase")]
#[schemars(extend("required" = ["role"]))]
pub(crate) struct Gcp {
    /// The mount path of the auth method.
    #[schemars(extend("default" = "gcp"))]
    pub(super) path: String,
    /// The Vault role.
    pub(super) role: String,
    /// Has no effect. Use `workloadIdentity.clusterProjectID` instead.
    #[serde(rename = "projectID")]
    _project_id: String,
    /// Has no effect.
    #[serde(rename = "location")]
    _location: String,
    /// A stored service account key.
    pub(super) secret_ref: Option<gcp::SecretRef>,
    /// A ServiceAccount that is bound to a Google service account.
    pub(super) workload_identity: Option<gcp::WorkloadIdentity>,
    /// An error unless `secretRef` or `workloadIdentity` is set. Use `workloadIdentity.serviceAccountRef` instead.
    pub(super) service_account_ref: Option<ServiceAccountSelector>,
}
