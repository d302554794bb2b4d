//! Temporary AWS credentials.

use async_trait::async_trait;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::contract::{
    Generated, Generator, GeneratorKind, ProviderContext, Result, SecretMap, Tested, Witness, config,
};
use crate::credentials::aws::{AccessKey, Auth, Identity, JwtAuth, Session};

/// The default lifetime of a role's session. It is that of AWS, which every role allows.
const ROLE_SESSION_SECONDS: i32 = 3600;

pub(super) fn kind() -> GeneratorKind {
    let details = "moto 5.2.5 with signature checks.";
    GeneratorKind::of::<Spec>("STSSessionToken", Tested { witness: Witness::Emulator, details })
        .with_own_identity(crate::credentials::aws::own_identity)
}

/// Requests temporary credentials for an IAM user or role.
#[derive(Clone, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Spec {
    /// The region of the STS endpoint.
    region: String,
    /// The credentials. Defaults to the operator's own. `secretRef` takes precedence over `jwt`.
    #[serde(default)]
    auth: Auth,
    /// The ARN of a role to assume. The result is the session of that role.
    #[serde(default)]
    role: String,
    /// Parameters of the call that returns the session.
    #[serde(default)]
    request_parameters: Parameters,
}

#[derive(Clone, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct Parameters {
    /// The lifetime in seconds. Defaults to 12 hours for a user, and to one for a role.
    session_duration: Option<i32>,
    /// The serial number or ARN of the user's MFA device.
    serial_number: Option<String>,
    /// The current code of the MFA device.
    token_code: Option<String>,
}

impl Parameters {
    fn into_form(self) -> Vec<(&'static str, String)> {
        let fields = [
            ("DurationSeconds", self.session_duration.map(|seconds| seconds.to_string())),
            ("SerialNumber", self.serial_number),
            ("TokenCode", self.token_code),
        ];
        fields.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
    }
}

#[async_trait]
impl Generator for Spec {
    async fn issue(&self, context: &ProviderContext) -> Result<Generated> {
        let identity = Identity::of_generator(self.auth.clone(), self.region.clone(), self.role.clone());
        let key = match identity.names_role() {
            true => role_session(identity, self.request_parameters.clone(), context).await?,
            false => user_session(identity, self.request_parameters.clone(), context).await?,
        };
        let data = [
            ("access_key_id", Some(key.id)),
            ("secret_access_key", Some(key.secret)),
            ("session_token", key.session_token),
            ("expiration", key.expiry.map(|seconds| seconds.to_string().into())),
        ];
        Ok(Generated::from(
            data.into_iter()
                .filter_map(|(name, value)| Some((name.to_owned(), value?)))
                .collect::<SecretMap>(),
        )
        .dated_by("expiration"))
    }
}

/// Assumes the role of `identity`, and returns that session's credentials. AWS denies `GetSessionToken` to a role, so
/// no further call is made.
async fn role_session(
    identity: Identity,
    mut parameters: Parameters,
    context: &ProviderContext,
) -> Result<AccessKey> {
    if !context.is_of_administrator() {
        check_tenants_login(&identity, context).await?;
    }

    parameters.session_duration.get_or_insert(ROLE_SESSION_SECONDS);
    let identity = Identity { parameters: parameters.into_form(), ..identity };
    Session::for_generator(context, identity).await?.key().await
}

/// Checks that a namespaced generator may return the session of an AWS role, which has all of the role's permissions,
/// also outside the cluster. It needs its own key or a ServiceAccount that opts in, and never gets the operator's
/// identity.
async fn check_tenants_login(identity: &Identity, context: &ProviderContext) -> Result<()> {
    match (&identity.jwt, &identity.secret_ref) {
        (None, None) => Err(config(
            "only a ClusterGenerator may return the session of a role that the operator's identity assumes; set \
             auth.jwt or auth.secretRef",
        )),
        (Some(JwtAuth { service_account_ref: Some(account) }), _) => context.require_opt_in(account).await,
        _ => Ok(()),
    }
}

async fn user_session(
    identity: Identity,
    parameters: Parameters,
    context: &ProviderContext,
) -> Result<AccessKey> {
    let parameters = parameters.into_form();
    let form = Vec::from_iter(parameters.iter().map(|(name, value)| (*name, value.as_str())));
    let session = Session::for_generator(context, identity).await?;
    session.session_token(&form).await.map_err(|error| error.context("unable to get authorization token"))
}
