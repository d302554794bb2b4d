//! The exchange of a ServiceAccount's token for an IAM token.

use super::spec::WorkloadIdentity;
use crate::client::{HttpClient, Request};
use crate::contract::{ProviderContext, Result, config};
use crate::credentials::oauth::{Grant, grant, text};

const TOKEN_SECONDS: i64 = 600;

impl WorkloadIdentity {
    /// Checks the fields, and returns the URL of the token service.
    pub(super) fn checked_url(&self) -> Result<String> {
        let account = &self.service_account_ref;
        if self.iam_service_account_id.is_empty() || account.name.is_empty() {
            return Err(config(
                "auth.workloadIdentity requires iamServiceAccountID and serviceAccountRef.name",
            ));
        }
        // Without an audience, the token would be valid at the cluster's API server.
        if account.audiences.is_empty() || account.audiences.iter().any(String::is_empty) {
            return Err(config("auth.workloadIdentity requires non-empty serviceAccountRef.audiences"));
        }
        let endpoint = self.token_exchange_endpoint.as_str();
        if endpoint.is_empty() {
            return Ok("https://auth.yandex.cloud/oauth/token".to_owned());
        }
        match endpoint.parse::<http::uri::Authority>() {
            Ok(it) if it.port().is_some() && !it.host().is_empty() && !endpoint.contains('@') => {
                Ok(format!("https://{endpoint}/oauth/token"))
            }
            _ => Err(config("auth.workloadIdentity.tokenExchangeEndpoint must be HOST:PORT")),
        }
    }

    pub(super) async fn exchange(&self, http: &HttpClient, context: &ProviderContext) -> Result<Grant> {
        let url = self.checked_url()?;
        let account = &self.service_account_ref;
        let subject = context.service_account_token(account, &account.audiences, TOKEN_SECONDS).await?;
        let form = [
            ("grant_type", "urn:ietf:params:oauth:grant-type:token-exchange"),
            ("subject_token_type", "urn:ietf:params:oauth:token-type:id_token"),
            ("requested_token_type", "urn:ietf:params:oauth:token-type:access_token"),
            ("subject_token", text(&subject)?),
            ("audience", self.iam_service_account_id.as_str()),
        ];
        grant(http, "ExchangeToken", Request::post(url).form(&form)).await
    }
}
