//! Temporary AWS credentials.

use async_trait::async_trait;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::contract::{Generated, GeneratorBackend, Issued, ProviderContext, Result, SecretMap, config};
use crate::credentials::aws::{Auth, Session};

/// The `STSSessionToken` generator.
pub struct StsSessionToken;

/// Requests temporary credentials for an IAM user.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// The region of the STS endpoint.
    region: String,
    /// The user's credentials. Defaults to the operator's own. `jwt` is rejected.
    #[serde(default)]
    auth: Auth,
    /// The ARN of a role to assume first. AWS itself issues no session tokens to roles.
    #[serde(default)]
    role: String,
    /// Parameters of `GetSessionToken`.
    #[serde(default)]
    request_parameters: Parameters,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct Parameters {
    /// The lifetime in seconds. AWS defaults to 12 hours.
    session_duration: Option<i32>,
    /// The serial number or ARN of the user's MFA device.
    serial_number: Option<String>,
    /// The current code of the MFA device.
    token_code: Option<String>,
}

#[async_trait]
impl GeneratorBackend for StsSessionToken {
    const KIND: &'static str = "STSSessionToken";
    type Spec = Spec;

    async fn grant(spec: Spec, context: &ProviderContext) -> Result<Issued> {
        Ok(Issued::dated_by(Self::create(spec, context).await?, "expiration"))
    }

    async fn create(spec: Spec, context: &ProviderContext) -> Result<Generated> {
        if spec.auth.jwt.is_some() {
            return Err(config("jwt auth cannot be used for STS Session Token generation"));
        }
        let Parameters { session_duration, serial_number, token_code } = spec.request_parameters;
        let duration = session_duration.map(|seconds| seconds.to_string());
        let optional =
            [("DurationSeconds", duration), ("SerialNumber", serial_number), ("TokenCode", token_code)];
        let form: Vec<_> =
            optional.iter().filter_map(|(name, value)| Some((*name, value.as_deref()?))).collect();
        let session = Session::for_generator(context, spec.auth, spec.region, spec.role).await?;
        let key = session
            .session_token(&form)
            .await
            .map_err(|error| error.context("unable to get authorization token"))?;
        let data = [
            ("access_key_id", Some(key.id)),
            ("secret_access_key", Some(key.secret)),
            ("session_token", key.session_token),
            ("expiration", key.expiry.map(|seconds| seconds.to_string().into())),
        ];
        Ok(data
            .into_iter()
            .filter_map(|(name, value)| Some((name.to_owned(), value?)))
            .collect::<SecretMap>()
            .into())
    }
}
