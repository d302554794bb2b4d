//! Tokens of a Quay robot account.

use async_trait::async_trait;
use coffer_http::Options;
use schemars::JsonSchema;
use serde::Deserialize;

use super::federation;
use crate::client::Request;
use crate::contract::{Generated, GeneratorBackend, ProviderContext, Result, config};
use crate::references::ServiceAccountSelector;
use crate::stores::support::basic_auth;

/// The `QuayAccessToken` generator.
pub struct QuayAccessToken;

/// Requests a token of a Quay robot account.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// Quay's address. Defaults to `quay.io`.
    #[serde(default)]
    url: String,
    /// Name of the robot account.
    robot_account: String,
    /// The ServiceAccount that the robot trusts.
    service_account_ref: ServiceAccountSelector,
}

#[async_trait]
impl GeneratorBackend for QuayAccessToken {
    const KIND: &'static str = "QuayAccessToken";
    type Spec = Spec;

    async fn create(spec: Spec, context: &ProviderContext) -> Result<Generated> {
        let url = if spec.url.is_empty() { "quay.io" } else { &spec.url };
        let registry = url.strip_prefix("https://").unwrap_or(url);
        if registry.contains("://") || registry.contains(['?', '#', '@']) {
            return Err(config("url must be a host name or an HTTPS URL without credentials or a query"));
        }
        let identity = federation::identity(&spec.service_account_ref, context).await?;
        let url = format!("https://{}/oauth2/federation/robot/token", registry.trim_end_matches('/'));
        let request = basic_auth(Request::get(url), spec.robot_account.as_bytes(), identity.expose());
        let response = context.http("Quay", Options::default())?.send("GetRobotToken", request).await?;
        let mut data = federation::login(&spec.robot_account, &response.success()?)?;
        data.insert("registry".to_owned(), registry.to_owned().into());
        Ok(Generated::from(data).dated_by("expiry"))
    }
}
