//! Registry credentials for Amazon ECR.

use async_trait::async_trait;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use crate::contract::{
    Generated, Generator, GeneratorKind, ProviderContext, ProviderError, Result, SecretMap, Tested, Witness,
};
use crate::credentials::aws::{Api, Auth, Identity, Service, Session};
use crate::stores::cloud::{binary, list, malformed, string};

pub(super) fn kind() -> GeneratorKind {
    let details = "moto 5.2.5 with signature checks; a fixed response for ECR Public.";
    GeneratorKind::of::<Spec>("ECRAuthorizationToken", Tested { witness: Witness::Emulator, details })
        .with_own_identity(crate::credentials::aws::own_identity)
}

/// Requests a login for Amazon Elastic Container Registry.
#[derive(Deserialize, JsonSchema)]
pub(super) struct Spec {
    /// The registry's region. ECR Public needs `us-east-1`.
    region: String,
    /// `public` selects ECR Public. Any other value selects the private registry.
    #[serde(default)]
    scope: String,
    /// The credentials. Defaults to the operator's own. `secretRef` takes precedence over `jwt`.
    #[serde(default)]
    auth: Auth,
    /// The ARN of a role to assume.
    #[serde(default)]
    role: String,
}

#[async_trait]
impl Generator for Spec {
    async fn issue(&self, context: &ProviderContext) -> Result<Generated> {
        let session = Session::for_generator(
            context,
            Identity::of_generator(self.auth.clone(), self.region.clone(), self.role.clone()),
        )
        .await?;
        let (service, failed) = match self.scope.as_str() {
            "public" => (Service::ECR_PUBLIC, "unable to get public authorization token"),
            _ => (Service::ECR, "unable to get authorization token"),
        };
        let output = Api::new(session.into(), service)?.call("GetAuthorizationToken", &json!({})).await;
        let output = output.map_err(|failure| failure.error.context(failed))?;
        if service == Service::ECR_PUBLIC {
            return Ok(login(&output["authorizationData"])?.into());
        }
        let entries = list(&output, "authorizationData")?;
        let [entry] = entries else {
            let message =
                format!("unexpected number of authorization tokens. expected 1, found {}", entries.len());
            return Err(ProviderError::retryable(message));
        };
        let mut data = login(entry)?;
        data.insert("proxy_endpoint".to_owned(), string(entry, "proxyEndpoint")?.to_owned().into());
        Ok(Generated::from(data).dated_by("expires_at"))
    }
}

fn login(entry: &Json) -> Result<SecretMap> {
    let token = binary(entry, "authorizationToken")?;
    let [username, password] = token.expose().split(|byte| *byte == b':').collect::<Vec<_>>()[..] else {
        return Err(ProviderError::retryable("unexpected token format"));
    };
    let expiry = entry["expiresAt"].as_f64().ok_or_else(|| malformed("expiresAt"))?.floor().to_string();
    let data = [("username", username), ("password", password), ("expires_at", expiry.as_bytes())];
    Ok(data.map(|(key, value)| (key.to_owned(), value.to_vec().into())).into())
}
