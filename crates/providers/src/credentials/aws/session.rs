//! From a spec to a current access key: the base credentials, then each role in turn.

use coffer_types::SecretBytes;

use super::service::default_region;
use super::{AccessKey, Auth, JwtAuth, SecretRef, check_region, sts};
use crate::contract::{ProviderContext, Result, config};
use crate::credentials::TokenCache;
use crate::credentials::oauth::{SUBJECT_TOKEN_SECONDS, lifetime_until, text};

/// ESO's name for web identity sessions. Trust policies and audit queries may match it.
const SESSION_NAME: &str = "external-secrets-provider-aws";

/// The principal to act as. Without `jwt` and `secret_ref`, it starts from the operator's own credentials.
#[derive(Default)]
pub(crate) struct Identity {
    pub region: String,
    /// Takes precedence over `secret_ref`.
    pub jwt: Option<JwtAuth>,
    pub secret_ref: Option<SecretRef>,
    /// Assumed in order, before `role`.
    pub additional_roles: Vec<String>,
    /// The last role, or "". The fields below apply only to it.
    pub role: String,
    pub external_id: String,
    pub tags: Vec<(String, String)>,
    pub transitive_tag_keys: Vec<String>,
}

/// An identity and its cached access key.
pub(crate) struct Session {
    pub(super) context: ProviderContext,
    pub(super) keys: TokenCache<AccessKey>,
    identity: Identity,
}

impl Session {
    /// Resolves the identity's references and obtains the first key.
    pub(crate) async fn open(context: &ProviderContext, mut identity: Identity) -> Result<Self> {
        if identity.region.is_empty() {
            let region =
                default_region(context).ok_or_else(|| config("region is empty and AWS_REGION is not set"));
            identity.region = region?.to_owned();
        }
        check_region(&identity.region)?;
        let session =
            Self { context: context.clone(), keys: TokenCache::new(context.clock().clone()), identity };
        session.key().await?;
        Ok(session)
    }

    /// Opens a generator's session. Unlike in stores, `secretRef` takes precedence over `jwt`.
    pub(crate) async fn for_generator(
        context: &ProviderContext,
        auth: Auth,
        region: String,
        role: String,
    ) -> Result<Self> {
        let jwt = auth.jwt.filter(|_| auth.secret_ref.is_none());
        let identity = Identity { region, role, jwt, secret_ref: auth.secret_ref, ..Identity::default() };
        Self::open(context, identity).await.map_err(|error| error.context("unable to create aws session"))
    }

    /// Calls `GetSessionToken`.
    pub(crate) async fn session_token(&self, parameters: &[(&str, &str)]) -> Result<AccessKey> {
        sts::credentials(
            &self.context,
            self.region(),
            Some(&self.key().await?),
            "GetSessionToken",
            parameters,
        )
        .await
    }

    pub(super) fn region(&self) -> &str {
        &self.identity.region
    }

    pub(super) async fn key(&self) -> Result<AccessKey> {
        let login = async {
            // Boxed, so that the rare login does not enlarge the future of every call.
            let key = Box::pin(self.login()).await?;
            let lifetime = lifetime_until(&self.context, key.expiry);
            Ok((key, lifetime))
        };
        self.keys.get(login).await
    }

    async fn login(&self) -> Result<AccessKey> {
        let identity = &self.identity;
        let mut key = match (&identity.jwt, &identity.secret_ref) {
            (Some(jwt), _) => self.service_account_key(jwt).await?,
            (None, Some(source)) => AccessKey::from_secrets(&self.context, source).await?,
            (None, None) => self.operator_key().await?,
        };
        for role in &identity.additional_roles {
            key = self.assume_role(&key, role, &[]).await?;
        }
        if identity.role.is_empty() {
            return Ok(key);
        }
        self.assume_role(&key, &identity.role, &role_options(identity)).await
    }

    async fn service_account_key(&self, jwt: &JwtAuth) -> Result<AccessKey> {
        let selector =
            jwt.service_account_ref.as_ref().ok_or_else(|| config("jwt.serviceAccountRef is required"))?;
        let account = self.context.service_account(selector).await?;
        let annotation = |name: &str| account.annotations.get(name).filter(|value| !value.is_empty());
        let Some(role) = annotation("eks.amazonaws.com/role-arn") else {
            let (name, namespace) = (&selector.name, self.context.namespace(selector.namespace.as_deref())?);
            return Err(config(format!(
                "an IAM role must be associated with service account {name} (namespace: {namespace})"
            )));
        };
        let audience = annotation("eks.amazonaws.com/audience").map_or("sts.amazonaws.com", String::as_str);
        let audiences = [&[audience.to_owned()], &selector.audiences[..]].concat();
        let token = self.context.service_account_token(selector, &audiences, SUBJECT_TOKEN_SECONDS).await?;
        self.web_identity(role, SESSION_NAME, &token).await
    }

    /// The default chain, in the order of the AWS SDK for Go.
    async fn operator_key(&self) -> Result<AccessKey> {
        let context = &self.context;
        if let Some(key) = AccessKey::from_variables(context) {
            return Ok(key);
        }
        let Some(path) = context.variable("AWS_WEB_IDENTITY_TOKEN_FILE") else {
            return AccessKey::from_host(context).await;
        };
        let role = context
            .variable("AWS_ROLE_ARN")
            .ok_or_else(|| config("AWS_WEB_IDENTITY_TOKEN_FILE requires AWS_ROLE_ARN"))?;
        let name = context.variable("AWS_ROLE_SESSION_NAME").unwrap_or(SESSION_NAME);
        self.web_identity(role, name, &context.read_file(path).await?).await
    }

    async fn web_identity(&self, role: &str, name: &str, token: &SecretBytes) -> Result<AccessKey> {
        let form = [("RoleArn", role), ("RoleSessionName", name), ("WebIdentityToken", text(token)?)];
        let key =
            sts::credentials(&self.context, self.region(), None, "AssumeRoleWithWebIdentity", &form).await;
        key.map_err(|error| error.context(&format!("cannot assume {role}")))
    }

    async fn assume_role(
        &self,
        key: &AccessKey,
        role: &str,
        options: &[(String, &str)],
    ) -> Result<AccessKey> {
        let mut form = vec![("RoleArn", role), ("RoleSessionName", SESSION_NAME), ("DurationSeconds", "900")];
        form.extend(options.iter().map(|(name, value)| (name.as_str(), *value)));
        let key = sts::credentials(&self.context, self.region(), Some(key), "AssumeRole", &form).await;
        key.map_err(|error| error.context(&format!("cannot assume {role}")))
    }
}

fn role_options(identity: &Identity) -> Vec<(String, &str)> {
    let mut options = Vec::new();
    if !identity.external_id.is_empty() {
        options.push(("ExternalId".to_owned(), identity.external_id.as_str()));
    }
    for (number, (key, value)) in (1..).zip(&identity.tags) {
        options.push((format!("Tags.member.{number}.Key"), key));
        options.push((format!("Tags.member.{number}.Value"), value));
    }
    for (number, key) in (1..).zip(&identity.transitive_tag_keys) {
        options.push((format!("TransitiveTagKeys.member.{number}"), key));
    }
    options
}
