//! The `openBao` section of a store.

use std::collections::BTreeMap;

use schemars::{JsonSchema, Schema};
use serde::Deserialize;

use crate::cel_rules::{count_rule, exactly_one};
use crate::contract::{Result, config};
use crate::credentials::Trust;
use crate::references::{SecretKeySelector, ServiceAccountSelector};
use crate::stores::vault;
use crate::stores::vault::spec::{AppRole, Cert, ClientTls, Gcp, Iam, Jwt, KubernetesAuth, Ldap, UserPass};

const ONE_CA: &str = "at most one of the fields in [caBundle caProvider] may be set";
const OWN_HEADERS: &str = "X-Vault-* headers are not allowed";
/// The login methods. ESO's `openBao` has only the first four.
const METHODS: [&str; 9] =
    ["appRole", "tokenSecretRef", "userPass", "kubernetes", "ldap", "jwt", "cert", "iam", "gcp"];

/// Reads and writes secrets in a KV engine of OpenBao.
#[derive(Deserialize, JsonSchema, Default, Clone)]
#[serde(default)]
#[schemars(extend("required" = ["server"]))]
#[schemars(extend("x-kubernetes-validations" = [count_rule(&["caBundle", "caProvider"], "<= 1", ONE_CA)]))]
pub struct Spec {
    /// The server's URL, such as `https://openbao.example.com:8200`.
    pub(super) server: String,
    /// The mount path of the KV engine. Defaults to `kv`.
    path: String,
    /// The version of the KV engine.
    #[schemars(extend("default" = "v2", "enum" = ["v1", "v2"]))]
    version: String,
    /// The OpenBao namespace that holds the secrets.
    namespace: Option<String>,
    #[serde(flatten)]
    trust: Trust,
    /// How to log in. Omit it when a proxy adds the token.
    #[schemars(extend("x-kubernetes-validations" = [exactly_one(&METHODS)]))]
    auth: Option<Auth>,
    /// A client certificate for servers that require mutual TLS.
    tls: ClientTls,
    /// Extra headers for every request, except `X-Vault-*`.
    #[schemars(extend("x-kubernetes-validations" = [{
        "rule": "self.all(key, !key.lowerAscii().startsWith('x-vault-'))", "message": OWN_HEADERS,
    }]))]
    headers: BTreeMap<String, String>,
}

#[derive(Deserialize, JsonSchema, Clone)]
#[serde(rename_all = "camelCase")]
struct Auth {
    /// The namespace to log in to. Defaults to the store's; an empty string is the root namespace.
    namespace: Option<String>,
    /// A token, used without a login.
    token_secret_ref: Option<SecretKeySelector>,
    /// Logs in with a role ID and a secret ID.
    #[schemars(extend("x-kubernetes-validations" = [exactly_one(&["roleId", "roleRef"])]))]
    #[schemars(transform = reject_empty_role_id)]
    app_role: Option<AppRole>,
    /// Logs in with a user name and a password.
    user_pass: Option<UserPass>,
    /// Logs in with the token of a ServiceAccount.
    #[schemars(extend("x-kubernetes-validations" = [exactly_one(&["serviceAccountRef", "secretRef"])]))]
    kubernetes: Option<Kubernetes>,
    /// Logs in as an LDAP user.
    ldap: Option<Ldap>,
    /// Logs in with a JSON Web Token.
    jwt: Option<Jwt>,
    /// Logs in with a TLS client certificate.
    cert: Option<Cert>,
    /// Logs in with an AWS identity, by default that of the operator's pod. The server needs its plugin.
    iam: Option<Iam>,
    /// Logs in with a Google Cloud identity, by default that of the instance. The server needs its plugin.
    gcp: Option<Gcp>,
}

#[derive(Deserialize, JsonSchema, Default, Clone)]
#[serde(default, rename_all = "camelCase")]
#[schemars(extend("required" = ["path", "role"]))]
struct Kubernetes {
    /// The mount path of the auth method.
    #[schemars(extend("default" = "kubernetes"))]
    path: String,
    /// The OpenBao role.
    #[schemars(length(min = 1))]
    role: String,
    /// The ServiceAccount to request a token for.
    service_account_ref: Option<ServiceAccountSelector>,
    /// A stored ServiceAccount token. The key defaults to `token`.
    secret_ref: Option<SecretKeySelector>,
}

impl Spec {
    /// The equivalent `vault` spec.
    pub(super) fn to_vault(&self) -> Result<vault::Spec> {
        let Self { server, path, version, namespace, trust, auth, tls, headers } = self.clone();
        if headers.keys().any(|name| name.to_lowercase().starts_with("x-vault-")) {
            return Err(config(OWN_HEADERS));
        }
        if !trust.ca_bundle.is_empty() && trust.ca_provider.is_some() {
            return Err(config(ONE_CA));
        }
        let path = if path.is_empty() { "kv".to_owned() } else { path };
        let auth = auth.map(Auth::into_vault).transpose()?;
        Ok(vault::Spec {
            server,
            path,
            version,
            namespace,
            trust,
            auth,
            tls,
            headers,
            ..vault::Spec::default()
        })
    }
}

impl Auth {
    fn into_vault(self) -> Result<vault::Auth> {
        let Self { namespace, token_secret_ref, app_role, user_pass, kubernetes, ldap, jwt, cert, iam, gcp } =
            self;
        let kubernetes = kubernetes.map(Kubernetes::into_vault).transpose()?;
        let methods: [bool; METHODS.len()] = [
            app_role.is_some(),
            token_secret_ref.is_some(),
            user_pass.is_some(),
            kubernetes.is_some(),
            ldap.is_some(),
            jwt.is_some(),
            cert.is_some(),
            iam.is_some(),
            gcp.is_some(),
        ];
        if methods.into_iter().filter(|set| *set).count() != 1 {
            return Err(config(format!("auth needs exactly one of {}", METHODS.join(", "))));
        }
        Ok(vault::Auth {
            namespace,
            token_secret_ref,
            app_role,
            kubernetes,
            ldap,
            user_pass,
            jwt,
            cert,
            iam,
            gcp,
        })
    }
}

impl Kubernetes {
    /// Converts this login to that of `vault`. Unlike there, it never falls back to the token of the operator's
    /// pod.
    fn into_vault(self) -> Result<KubernetesAuth> {
        let Self { path, role, service_account_ref, secret_ref } = self;
        if service_account_ref.is_some() == secret_ref.is_some() {
            return Err(config("auth.kubernetes needs exactly one of serviceAccountRef and secretRef"));
        }
        Ok(KubernetesAuth { mount_path: path, role, service_account_ref, secret_ref })
    }
}

/// Adds a minimum length to `roleId`, because an empty one would count as set in the CEL rule. The `vault` provider
/// allows it.
fn reject_empty_role_id(schema: &mut Schema) {
    if let Some(role_id) = schema.pointer_mut("/properties/roleId") {
        role_id["minLength"] = 1.into();
    }
}
