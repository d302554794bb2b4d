//! Tokens of a Quay robot account.

use async_trait::async_trait;
use coffer_http::Options;
use schemars::JsonSchema;
use serde::Deserialize;

use super::federation;
use crate::client::Request;
use crate::contract::{
    Generated, Generator, GeneratorKind, ProviderContext, Result, Tested, Witness, config,
};
use crate::references::ServiceAccountSelector;
use crate::stores::support::basic_auth;

pub(super) fn kind() -> GeneratorKind {
    let details = "a mock, with ESO 0.16.2 as a second client.";
    GeneratorKind::of::<Spec>("QuayAccessToken", Tested { witness: Witness::Mock, details })
}

/// Requests a token of a Quay robot account.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Spec {
    /// Quay's address. Defaults to `quay.io`.
    #[serde(default)]
    url: String,
    /// Name of the robot account.
    robot_account: String,
    /// The ServiceAccount that the robot trusts.
    service_account_ref: ServiceAccountSelector,
}

#[async_trait]
impl Generator for Spec {
    async fn issue(&self, context: &ProviderContext) -> Result<Generated> {
        let url = if self.url.is_empty() { "quay.io" } else { &self.url };
        let registry = url.strip_prefix("https://").unwrap_or(url);
        if registry.contains("://") || registry.contains(['?', '#', '@']) {
            return Err(config("url must be a host name or an HTTPS URL without credentials or a query"));
        }
        let identity = federation::identity(&self.service_account_ref, context).await?;
        let url = format!("https://{}/oauth2/federation/robot/token", registry.trim_end_matches('/'));
        let request = basic_auth(Request::get(url), self.robot_account.as_bytes(), identity.expose());
        let response = context.http("Quay", Options::default())?.send("GetRobotToken", request).await?;
        let mut data = federation::login(&self.robot_account, &response.success()?)?;
        data.insert("registry".to_owned(), registry.to_owned().into());
        Ok(Generated::from(data).dated_by("expiry"))
    }
}
