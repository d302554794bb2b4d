//! From a spec to a current access key: the base credentials, then each role in turn.

use coffer_types::SecretBytes;
use parking_lot::Mutex;

use super::profile::{Base, Chain, Role};
use super::service::default_region;
use super::{AccessKey, Auth, JwtAuth, SecretRef, check_region, sts};
use crate::contract::{Cause, ProviderContext, Result, RetrySettings, config};
use crate::credentials::TokenCache;
use crate::credentials::oauth::{SUBJECT_TOKEN_SECONDS, lifetime_until, text};

/// ESO's name for web identity sessions. Trust policies and audit queries may match it.
const SESSION_NAME: &str = "external-secrets-provider-aws";

/// The principal to act as. Without `jwt` and `secret_ref`, it starts from the operator's own credentials.
#[derive(Default)]
pub(crate) struct Identity {
    pub region: String,
    /// A ServiceAccount whose token is exchanged for an AWS role. It takes precedence over `secret_ref`.
    pub jwt: Option<JwtAuth>,
    pub secret_ref: Option<SecretRef>,
    /// The ARNs of roles that are assumed in order, before `role`.
    pub additional_roles: Vec<String>,
    /// The last role, or "". The fields below apply only to it.
    pub role: String,
    pub external_id: String,
    pub tags: Vec<(String, String)>,
    pub transitive_tag_keys: Vec<String>,
    /// Further parameters of the last call that assumes a role, which is that of `jwt` if there is no `role`.
    pub parameters: Vec<(&'static str, String)>,
}

impl Identity {
    /// Returns the identity of a generator. Unlike in stores, `secretRef` takes precedence over `jwt`.
    pub(crate) fn of_generator(auth: Auth, region: String, role: String) -> Self {
        let jwt = auth.jwt.filter(|_| auth.secret_ref.is_none());
        Self { region, role, jwt, secret_ref: auth.secret_ref, ..Self::default() }
    }

    /// Whether the spec itself names a role, so that the login ends with a session of that role.
    pub(crate) fn names_role(&self) -> bool {
        self.jwt.is_some() || !self.role.is_empty()
    }
}

/// An identity and its cached access key.
pub(crate) struct Session {
    pub(super) context: ProviderContext,
    pub(super) keys: TokenCache<AccessKey>,
    /// The content of `AWS_CA_BUNDLE`, which replaces the system's roots.
    pub(super) authority: Option<Vec<u8>>,
    identity: Identity,
    /// The ARN of the final role that the last login assumed.
    role: Mutex<Option<String>>,
}

impl Session {
    /// Resolves the identity's references and obtains the first key.
    pub(crate) async fn open(context: &ProviderContext, mut identity: Identity) -> Result<Self> {
        if identity.region.is_empty() {
            let region = default_region(context).ok_or_else(|| {
                config("region is empty and AWS_REGION is not set").caused_by(Cause::NoIdentity)
            });
            identity.region = region?.to_owned();
        }
        check_region(&identity.region)?;

        let session = Self {
            context: with_max_attempts(context)?,
            keys: TokenCache::new(context.clock().clone()),
            authority: operator_authority(context).await?,
            identity,
            role: Mutex::default(),
        };
        session.key().await?;
        Ok(session)
    }

    /// Logs in to AWS for a generator. An error has the prefix that ESO gives it.
    pub(crate) async fn for_generator(context: &ProviderContext, identity: Identity) -> Result<Self> {
        Self::open(context, identity).await.map_err(|error| error.context("unable to create aws session"))
    }

    /// Calls `GetSessionToken`.
    pub(crate) async fn session_token(&self, parameters: &[(&str, &str)]) -> Result<AccessKey> {
        sts::credentials(self, Some(&self.key().await?), "GetSessionToken", parameters).await
    }

    /// Returns the ARN of the role that the session's key belongs to, if it has assumed one.
    pub(crate) fn role(&self) -> Option<String> {
        self.role.lock().clone()
    }

    pub(super) fn region(&self) -> &str {
        &self.identity.region
    }

    pub(crate) async fn key(&self) -> Result<AccessKey> {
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
            key = self.assume_role(&key, &Role::named(role), &[]).await?;
        }
        if identity.role.is_empty() {
            return Ok(key);
        }
        self.assume_role(&key, &Role::named(&identity.role), &role_options(identity)).await
    }

    async fn service_account_key(&self, jwt: &JwtAuth) -> Result<AccessKey> {
        let selector =
            jwt.service_account_ref.as_ref().ok_or_else(|| config("jwt.serviceAccountRef is required"))?;
        let account = self.context.service_account(selector).await?;
        let annotation = |name: &str| account.annotations.get(name).filter(|value| !value.is_empty());
        let Some(role) = annotation("eks.amazonaws.com/role-arn") else {
            let name = &selector.name;
            let namespace = self.context.namespace(selector.namespace.as_deref())?;
            return Err(config(format!(
                "an IAM role must be associated with service account {name} (namespace: {namespace})"
            )));
        };

        let audience = annotation("eks.amazonaws.com/audience").map_or("sts.amazonaws.com", String::as_str);
        let audiences = [&[audience.to_owned()], &selector.audiences[..]].concat();
        let token = self.context.service_account_token(selector, &audiences, SUBJECT_TOKEN_SECONDS).await?;
        let is_last_role = self.identity.role.is_empty();
        let parameters = if is_last_role { &self.identity.parameters[..] } else { &[] };
        self.web_identity(role, SESSION_NAME, &token, parameters).await
    }

    /// Obtains the operator's own key from the default chain, in the order of the AWS SDK for Go.
    async fn operator_key(&self) -> Result<AccessKey> {
        let context = &self.context;
        context.require_identity()?;
        if let Some(key) = AccessKey::from_variables(context) {
            return Ok(key);
        }
        let Some(path) = context.variable("AWS_WEB_IDENTITY_TOKEN_FILE") else {
            return self.profile_key().await;
        };
        let role = context
            .variable("AWS_ROLE_ARN")
            .ok_or_else(|| config("AWS_WEB_IDENTITY_TOKEN_FILE requires AWS_ROLE_ARN"))?;
        let name = context.variable("AWS_ROLE_SESSION_NAME").unwrap_or(SESSION_NAME);
        self.web_identity(role, name, &context.read_file(path).await?, &[]).await
    }

    /// The key of the selected profile, the container or the instance. It stops at a source that fails, so that
    /// neither an outage nor a mistake selects the node's role.
    async fn profile_key(&self) -> Result<AccessKey> {
        let context = &self.context;
        let Chain { base, roles } = Chain::load(context).await?;
        let mut key = match base {
            Base::Key(key) => key,
            Base::WebIdentity { token_file, role } => {
                let name = role.session_name.as_deref().unwrap_or(SESSION_NAME);
                self.web_identity(&role.arn, name, &context.read_file(&token_file).await?, &[]).await?
            }
            Base::Container => AccessKey::from_container(context).await?.ok_or_else(|| {
                config("credential_source EcsContainer needs AWS_CONTAINER_CREDENTIALS_FULL_URI or _RELATIVE_URI")
            })?,
            Base::Instance => AccessKey::from_instance(context).await?,
            Base::Host => match AccessKey::from_container(context).await? {
                Some(key) => key,
                None => AccessKey::from_instance(context).await?,
            },
        };
        for role in &roles {
            key = self.assume_role(&key, role, &[]).await?;
        }
        Ok(key)
    }

    async fn web_identity(
        &self,
        role: &str,
        name: &str,
        token: &SecretBytes,
        parameters: &[(&str, String)],
    ) -> Result<AccessKey> {
        let mut form = vec![("RoleArn", role), ("RoleSessionName", name), ("WebIdentityToken", text(token)?)];
        form.extend(parameters.iter().map(|(name, value)| (*name, value.as_str())));
        let key = sts::credentials(self, None, "AssumeRoleWithWebIdentity", &form).await;
        *self.role.lock() = Some(role.to_owned());
        key.map_err(|error| error.context(&format!("cannot assume {role}")))
    }

    async fn assume_role(
        &self,
        key: &AccessKey,
        role: &Role,
        options: &[(String, &str)],
    ) -> Result<AccessKey> {
        let mut form = vec![
            ("RoleArn", role.arn.as_str()),
            ("RoleSessionName", role.session_name.as_deref().unwrap_or(SESSION_NAME)),
            ("DurationSeconds", role.duration_seconds.as_deref().unwrap_or("900")),
        ];
        form.extend(role.external_id.as_deref().map(|id| ("ExternalId", id)));
        form.retain(|(default, _)| options.iter().all(|(name, _)| name != default));
        form.extend(options.iter().map(|(name, value)| (name.as_str(), *value)));
        let key = sts::credentials(self, Some(key), "AssumeRole", &form).await;
        *self.role.lock() = Some(role.arn.clone());
        key.map_err(|error| error.context(&format!("cannot assume {}", role.arn)))
    }
}

/// The content of `AWS_CA_BUNDLE`.
pub(super) async fn operator_authority(context: &ProviderContext) -> Result<Option<Vec<u8>>> {
    let Some(path) = context.variable("AWS_CA_BUNDLE") else { return Ok(None) };
    let pem = context.read_settings_file(path).await.map_err(|error| error.context("AWS_CA_BUNDLE"))?;
    Ok(Some(pem.expose().to_vec()))
}

/// Applies `AWS_MAX_ATTEMPTS` unless the store sets `maxRetries`. As in the SDK for Go, 0 means the default.
fn with_max_attempts(context: &ProviderContext) -> Result<ProviderContext> {
    let Some(attempts) = context.variable("AWS_MAX_ATTEMPTS") else { return Ok(context.clone()) };
    let attempts: u32 =
        attempts.parse().map_err(|_| config("the operator's AWS_MAX_ATTEMPTS must be a whole number"))?;
    let retry = context.retry_settings().unwrap_or_default();
    let max_retries = retry.max_retries.or(attempts.checked_sub(1));
    Ok(context.with_retry_settings(RetrySettings { max_retries, ..retry }))
}

fn role_options(identity: &Identity) -> Vec<(String, &str)> {
    let mut options =
        Vec::from_iter(identity.parameters.iter().map(|(name, value)| ((*name).to_owned(), value.as_str())));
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
