//! Tokens of a Cloudsmith service account.

use async_trait::async_trait;
use coffer_http::Options;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use super::federation;
use crate::client::Request;
use crate::contract::{Generated, Generator, GeneratorKind, ProviderContext, Result, Tested, Witness};
use crate::https::segment;
use crate::references::ServiceAccountSelector;

pub(super) fn kind() -> GeneratorKind {
    let details = "a mock, to which cloudsmith-cli 1.30.0 sends the same request.";
    GeneratorKind::of::<Spec>("CloudsmithAccessToken", Tested { witness: Witness::Mock, details })
}

/// Requests a Cloudsmith token through OIDC.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Spec {
    /// Defaults to `https://api.cloudsmith.io`.
    #[serde(default)]
    api_url: String,
    /// Slug of the organization.
    org_slug: String,
    /// Slug of the Cloudsmith service.
    service_slug: String,
    /// The ServiceAccount that the service trusts.
    service_account_ref: ServiceAccountSelector,
}

#[async_trait]
impl Generator for Spec {
    async fn issue(&self, context: &ProviderContext) -> Result<Generated> {
        let base = if self.api_url.is_empty() { "https://api.cloudsmith.io" } else { &self.api_url };
        let url = format!("{}/openid/{}/", base.trim_end_matches('/'), segment(&self.org_slug)?);
        let identity = federation::identity(&self.service_account_ref, context).await?;
        let body = json!({"oidc_token": String::from_utf8_lossy(identity.expose()), "service_slug": self.service_slug});
        let http = context.http("Cloudsmith", Options::default())?;
        let response = http.send("ExchangeToken", Request::post(url).json(&body)).await?;
        let response = response.success().map_err(|error| error.context("unable to exchange OIDC token"))?;
        Ok(Generated::from(federation::login("token", &response)?).dated_by("expiry"))
    }
}
