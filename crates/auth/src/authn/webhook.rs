//! Authentication by a remote service that evaluates TokenReviews.

use std::path::Path;
use std::time::Duration;

use async_trait::async_trait;
use serde_json::{Value as Json, json};

use super::{TokenAuthenticator, TokenUser, audiences_of_server};
use crate::outbound::{ReviewClient, Services, boolean, string, strings};
use crate::ports::UserInfo;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Authenticates tokens by sending TokenReviews to the webhook of `--authentication-token-webhook-config-file`. It does
/// not cache.
pub struct TokenWebhook {
    client: ReviewClient,
    api_audiences: Vec<String>,
}

/// The `status` of a TokenReview that the webhook returned.
struct ReviewStatus {
    user: Option<UserInfo>,
    audiences: Vec<String>,
    error: String,
}

impl TokenWebhook {
    /// Creates the webhook's client from its kubeconfig. A response without audiences is valid for `api_audiences`.
    pub async fn load(
        kubeconfig: &Path,
        version: &str,
        api_audiences: Vec<String>,
        services: &Services,
    ) -> Result<Self, String> {
        let kind = ("authentication.k8s.io", version, "TokenReview");
        Ok(Self { client: ReviewClient::load(kubeconfig, kind, TIMEOUT, services).await?, api_audiences })
    }
}

#[async_trait]
impl TokenAuthenticator for TokenWebhook {
    async fn authenticate(
        &self,
        token: &str,
        audiences: Option<&[String]>,
    ) -> Result<Option<TokenUser>, String> {
        let wanted = audiences.unwrap_or(&self.api_audiences);
        let review = (json!({"token": token, "audiences": wanted}), json!({"user": {}}));
        let status = self.client.review(review, ReviewStatus::read, &|_, _| {}).await.map_err(|error| {
            tracing::warn!(error = error.message, "the authentication webhook failed");
            error.message
        })?;

        let valid_for = if status.audiences.is_empty() { &self.api_audiences } else { &status.audiences };
        let Some(audiences) = audiences_of_server(wanted, Some(valid_for)) else { return Ok(None) };
        match status.user {
            Some(user) => Ok(Some(TokenUser::external(user, audiences))),
            None if status.error.is_empty() => Ok(None),
            None => Err(status.error.replace(token, "REDACTED")),
        }
    }

    fn name(&self) -> Option<&'static str> {
        Some("token-webhook")
    }
}

impl ReviewStatus {
    fn read(status: &Json) -> Option<Self> {
        let user = &status["user"];
        let extra = user["extra"].as_object().into_iter().flatten();
        let user = UserInfo {
            name: string(&user["username"])?.to_owned(),
            uid: string(&user["uid"])?.to_owned(),
            groups: strings(&user["groups"])?,
            extra: extra.map(|(key, values)| Some((key.clone(), strings(values)?))).collect::<Option<_>>()?,
        };
        Some(Self {
            user: (boolean(&status["authenticated"])? && !user.name.is_empty()).then_some(user),
            audiences: strings(&status["audiences"])?,
            error: string(&status["error"])?.to_owned(),
        })
    }
}
