//! How to log in: which method, with which credentials, from where.

use coffer_types::SecretBytes;
use serde_json::{Value as Json, json};

use super::spec::{AppRole, Auth, Gcp, Iam, Jwt, KubernetesAuth};
use crate::contract::{ProviderContext, ProviderError, Result, Scope, config};
use crate::credentials::{aws, gcp};
use crate::references::{SecretKeySelector, ServiceAccountSelector};

/// How long a requested service account token is valid.
const TOKEN_SECONDS: i64 = 600;
const NO_ROLE_ID: &str = "invalid Auth.AppRole: neither `roleId` nor `roleRef` was supplied";
const NO_JWT: &str = "neither `secretRef` nor `kubernetesServiceAccountToken` was supplied as token source for jwt authentication";
const GCP_ACCOUNT: &str = "auth.gcp.serviceAccountRef cannot be applied; move it into workloadIdentity, or remove it to \
                           log in as the operator";

/// What a login sends. No `Debug`: the body holds credentials.
pub(crate) struct Login {
    pub(super) path: String,
    pub(super) body: Json,
}

/// How a client gets its token.
pub(crate) enum Plan {
    /// The store's Secret has the Vault token itself, so no login is needed.
    Static(SecretBytes),
    /// This login request exchanges a credential for a Vault token.
    Login(Login),
}

impl super::Spec {
    /// Whether its login may use the token of the operator's pod, or the operator's cloud identity.
    #[cfg(feature = "vault-dynamic-secret")]
    pub(crate) fn may_use_process_identity(&self) -> bool {
        let Some(auth) = &self.auth else { return false };
        let uses_pod_token = auth
            .kubernetes
            .as_ref()
            .is_some_and(|it| it.service_account_ref.is_none() && it.secret_ref.is_none());
        let uses_aws_identity =
            auth.iam.as_ref().is_some_and(|it| it.jwt.is_none() && it.secret_ref.is_none());
        let uses_google_identity =
            auth.gcp.as_ref().is_some_and(|it| it.workload_identity.is_none() && it.secret_ref.is_none());
        uses_pod_token || uses_aws_identity || uses_google_identity
    }
}

impl Auth {
    /// Whether the certificate login is set, and no method that takes precedence over it.
    pub(super) fn uses_cert(&self) -> bool {
        self.cert.is_some()
            && self.token_secret_ref.is_none()
            && self.app_role.is_none()
            && self.kubernetes.is_none()
            && self.ldap.is_none()
            && self.user_pass.is_none()
            && self.jwt.is_none()
    }

    /// Returns the namespace of each reference in the credentials, with upstream's error prefix for it.
    fn namespaces(&self) -> Vec<(&'static str, Option<&str>)> {
        let mut found: Vec<(&'static str, Option<&str>)> = Vec::new();
        fn key(selector: &SecretKeySelector) -> Option<&str> {
            selector.namespace.as_deref()
        }
        fn account(selector: &ServiceAccountSelector) -> Option<&str> {
            selector.namespace.as_deref()
        }
        if let Some(role) = &self.app_role {
            found.push(("invalid Auth.AppRole.SecretRef", key(&role.secret_ref)));
            found.extend(role.role_ref.as_ref().map(|role| ("invalid Auth.AppRole.RoleRef", key(role))));
        }
        if let Some(cert) = &self.cert {
            found.push(("invalid Auth.Cert.ClientCert", key(&cert.client_cert)));
            found.push(("invalid Auth.Cert.SecretRef", key(&cert.secret_ref)));
        }
        if let Some(jwt) = &self.jwt {
            found.extend(jwt.secret_ref.as_ref().map(|secret| ("invalid Auth.Jwt.SecretRef", key(secret))));
            found.extend(jwt.kubernetes_service_account_token.as_ref().map(|token| {
                let what = "invalid Auth.Jwt.KubernetesServiceAccountToken.ServiceAccountRef";
                (what, account(&token.service_account_ref))
            }));
        }
        if let Some(kubernetes) = &self.kubernetes {
            let reference = kubernetes.service_account_ref.as_ref();
            found.extend(
                reference.map(|reference| ("invalid Auth.Kubernetes.ServiceAccountRef", account(reference))),
            );
            let secret = kubernetes.secret_ref.as_ref();
            found.extend(secret.map(|secret| ("invalid Auth.Kubernetes.SecretRef", key(secret))));
        }
        if let Some(ldap) = &self.ldap {
            found.push(("invalid Auth.Ldap.SecretRef", key(&ldap.secret_ref)));
        }
        if let Some(user) = &self.user_pass {
            found.push(("invalid Auth.UserPass.SecretRef", key(&user.secret_ref)));
        }
        found.extend(self.token_secret_ref.as_ref().map(|token| ("invalid Auth.TokenSecretRef", key(token))));
        found
    }

    /// Validates the login's settings without a request.
    pub(crate) fn check(&self, scope: &Scope) -> Result<(), ProviderError> {
        for (what, namespace) in self.namespaces() {
            scope.check_namespace(namespace).map_err(|error| error.context(what))?;
        }
        if let Some(role) = &self.app_role
            && role.role_id.is_empty()
            && role.role_ref.is_none()
        {
            return Err(config(NO_ROLE_ID));
        }
        if let Some(jwt) = &self.jwt
            && jwt.secret_ref.is_none()
            && jwt.kubernetes_service_account_token.is_none()
        {
            return Err(config(NO_JWT));
        }
        Ok(())
    }

    /// Reads the credentials of the first method that is set.
    pub(super) async fn plan(&self, context: &ProviderContext, server: &str) -> Result<Plan> {
        let login = match self {
            Self { token_secret_ref: Some(token), .. } => {
                return context.secret_text(token).await.map(Plan::Static);
            }
            Self { app_role: Some(role), .. } => Login::new(&role.path, "approle", role.body(context).await?),
            Self { kubernetes: Some(method), .. } => {
                let body = jwt_body(&method.role, &method.token(context).await?)?;
                Login::new(&method.mount_path, "kubernetes", body)
            }
            Self { ldap: Some(user), .. } => {
                Login::user(&user.path, "ldap", &user.username, &context.secret(&user.secret_ref).await?)?
            }
            Self { user_pass: Some(user), .. } => {
                Login::user(&user.path, "userpass", &user.username, &context.secret(&user.secret_ref).await?)?
            }
            Self { jwt: Some(jwt), .. } => {
                Login::new(&jwt.path, "jwt", jwt_body(&jwt.role, &jwt.token(context).await?)?)
            }
            Self { cert: Some(cert), .. } => Login::new(&cert.path, "cert", json!({"name": cert.vault_role})),
            Self { iam: Some(iam), .. } => Login::new(&iam.path, "aws", iam.body(context).await?),
            Self {
                gcp: Some(Gcp { service_account_ref: Some(_), secret_ref: None, workload_identity: None, .. }),
                ..
            } => return Err(config(GCP_ACCOUNT)),
            Self { gcp: Some(gcp), .. } => Login::new(&gcp.path, "gcp", gcp.body(context, server).await?),
            _ => return Err(config("cannot initialize Vault client: no valid auth method specified")),
        };
        Ok(Plan::Login(login))
    }
}

impl Login {
    fn new(mount: &str, default_mount: &str, body: Json) -> Self {
        Self { path: format!("auth/{}/login", if mount.is_empty() { default_mount } else { mount }), body }
    }

    fn user(mount: &str, default_mount: &str, name: &str, password: &SecretBytes) -> Result<Self> {
        let Self { path, body } = Self::new(mount, default_mount, json!({"password": text(password)?}));
        Ok(Self { path: format!("{path}/{}", name.trim()), body })
    }
}

impl AppRole {
    async fn body(&self, context: &ProviderContext) -> Result<Json> {
        let role_id = match (self.role_id.trim(), &self.role_ref) {
            ("", Some(selector)) => context.secret_text(selector).await?,
            ("", None) => return Err(config(NO_ROLE_ID)),
            (role_id, _) => role_id.to_owned().into(),
        };
        let secret_id = context.secret_text(&self.secret_ref).await?;
        Ok(json!({"role_id": text(&role_id)?, "secret_id": text(&secret_id)?}))
    }
}

impl KubernetesAuth {
    async fn token(&self, context: &ProviderContext) -> Result<SecretBytes> {
        match (&self.service_account_ref, &self.secret_ref) {
            (Some(account), _) => match request_token(context, account, &[], TOKEN_SECONDS).await {
                Ok(token) => Ok(token),
                Err(error) => legacy_token(context, account).await.ok_or(error),
            },
            (None, Some(secret)) => context.secret_or(secret, "token").await,
            (None, None) => context.pod_token().await,
        }
    }
}

impl Jwt {
    async fn token(&self, context: &ProviderContext) -> Result<SecretBytes> {
        if let Some(secret) = &self.secret_ref {
            return context.secret(secret).await;
        }
        let token = self.kubernetes_service_account_token.as_ref().ok_or_else(|| config(NO_JWT))?;
        let audiences = token.audiences.clone().unwrap_or_else(|| vec!["vault".to_owned()]);
        let seconds = token.expiration_seconds.unwrap_or(TOKEN_SECONDS);
        request_token(context, &token.service_account_ref, &audiences, seconds).await
    }
}

impl Iam {
    async fn body(&self, context: &ProviderContext) -> Result<Json> {
        let Self { region, role, external_id, secret_ref, jwt, .. } = self.clone();
        let identity =
            aws::Identity { region, role, external_id, secret_ref, jwt, ..aws::Identity::default() };
        let mut body = aws::vault_login(context, identity, &self.server_id).await?;
        body["role"] = self.vault_role.as_str().into();
        Ok(body)
    }
}

impl Gcp {
    async fn body(&self, context: &ProviderContext, server: &str) -> Result<Json> {
        let key = self.secret_ref.as_ref();
        let identity = self.workload_identity.as_ref();
        let token = gcp::vault_jwt(context, key, identity, server, &self.role).await;
        jwt_body(&self.role, &token.map_err(|error| error.context("failed to set up GCP authentication"))?)
    }
}

async fn request_token(
    context: &ProviderContext,
    account: &ServiceAccountSelector,
    extra_audiences: &[String],
    seconds: i64,
) -> Result<SecretBytes> {
    let audiences = [account.audiences.as_slice(), extra_audiences].concat();
    context.service_account_token(account, &audiences, seconds).await.map_err(|error| {
        let name = &account.name;
        error
            .context(&format!("cannot request Kubernetes service account token for service account {name:?}"))
    })
}

/// The token in one of the Secrets that the ServiceAccount lists.
async fn legacy_token(context: &ProviderContext, account: &ServiceAccountSelector) -> Option<SecretBytes> {
    for name in context.service_account(account).await.ok()?.secrets {
        let selector =
            SecretKeySelector { name, namespace: account.namespace.clone(), key: "token".to_owned() };
        if let Ok(token) = context.secret(&selector).await {
            return Some(token);
        }
    }
    None
}

fn jwt_body(role: &str, token: &SecretBytes) -> Result<Json> {
    Ok(json!({"role": role.trim(), "jwt": text(token)?.trim()}))
}

fn text(bytes: &SecretBytes) -> Result<&str> {
    std::str::from_utf8(bytes.expose()).map_err(|_| ProviderError::auth("a credential is not valid UTF-8"))
}

#[cfg(test)]
mod tests {
    use serde::Deserialize as _;

    use super::*;
    use crate::contract::Provider as _;
    use crate::stores::vault::Vault;

    fn check(auth: Json, cluster: bool) -> Result<(), String> {
        let scope = Scope { cluster, store: "s".to_owned(), namespace: "own".to_owned() };
        let auth = Auth::deserialize(auth).unwrap();
        auth.check(&scope).map_err(|error| error.to_string())
    }

    #[test]
    fn stores_are_checked_as_upstream_does() {
        let foreign = "namespace should either be empty or match the namespace of the SecretStore for a namespaced SecretStore";
        let cases = [
            (json!({"tokenSecretRef": {"name": "t", "key": "k"}}), Ok(())),
            (json!({"tokenSecretRef": {"name": "t", "namespace": "own"}}), Ok(())),
            (
                json!({"tokenSecretRef": {"name": "t", "namespace": "other"}}),
                Err(format!("invalid Auth.TokenSecretRef: {foreign}")),
            ),
            (
                json!({"appRole": {"secretRef": {"name": "s"}}}),
                Err("invalid Auth.AppRole: neither `roleId` nor `roleRef` was supplied".to_owned()),
            ),
            (
                json!({"appRole": {"roleId": "r", "secretRef": {"name": "s", "namespace": "other"}}}),
                Err(format!("invalid Auth.AppRole.SecretRef: {foreign}")),
            ),
            (
                json!({"kubernetes": {"serviceAccountRef": {"name": "a", "namespace": "other"}}}),
                Err(format!("invalid Auth.Kubernetes.ServiceAccountRef: {foreign}")),
            ),
            (
                json!({"jwt": {"role": "r"}}),
                Err("neither `secretRef` nor `kubernetesServiceAccountToken` was supplied as token source for jwt authentication".to_owned()),
            ),
        ];
        for (auth, expected) in cases {
            assert_eq!(check(auth.clone(), false), expected, "{auth}");
        }
        assert_eq!(check(json!({"tokenSecretRef": {"name": "t", "namespace": "other"}}), true), Ok(()));
    }

    #[test]
    fn credentials_of_a_cluster_store_may_depend_on_who_asks() {
        let scope = Scope { cluster: true, store: "s".to_owned(), namespace: "a".to_owned() };
        let cases = [
            (json!({"tokenSecretRef": {"name": "t"}}), true),
            (json!({"tokenSecretRef": {"name": "t", "namespace": "x"}}), false),
            (json!({"appRole": {"roleId": "r", "secretRef": {"name": "s"}}}), true),
            (json!({}), false),
        ];
        for (auth, expected) in cases {
            assert_eq!(Vault.is_referent(&json!({"auth": auth}), &scope), expected, "{auth}");
        }
    }
}
