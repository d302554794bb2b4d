//! The HTTP client of all providers: retries, call metrics and errors without secrets.

#[cfg(any(
    feature = "cloudrusm",
    feature = "nebiusmysterybox",
    feature = "yandexcertificatemanager",
    feature = "yandexlockbox"
))]
pub(crate) mod grpc;
mod request;
mod response;
mod retry;

use std::sync::Arc;

use coffer_http::{Answer, HttpsError, Transport};
pub use coffer_http::{Options, Tls};
pub use http::Method;
pub use request::Request;
pub use response::Response;

use crate::contract::{Context, ProviderError, Result, config};

/// The most pages that one listing may have. It stops a server whose page tokens never end.
pub const PAGE_LIMIT: usize = 10_000;

/// Sends a provider's requests. Create one with [`crate::contract::ProviderContext::http`].
#[derive(Clone)]
pub struct HttpClient {
    provider: &'static str,
    transport: Arc<dyn Transport>,
    context: Context,
    is_success: fn(&Answer) -> bool,
    is_transient: fn(&Answer) -> bool,
}

impl HttpClient {
    pub(crate) fn new(provider: &'static str, transport: Arc<dyn Transport>, context: Context) -> Self {
        Self {
            provider,
            transport,
            context,
            is_success: |answer| answer.status < 300,
            is_transient: |_| false,
        }
    }

    /// Also retries the responses that `is_transient` accepts, in addition to 429 and 5xx.
    #[must_use]
    pub fn retry_when(self, is_transient: fn(&Answer) -> bool) -> Self {
        Self { is_transient, ..self }
    }

    /// Sends `request` and returns the last response, whatever its status. Only idempotent requests are
    /// retried. `call` labels the call metric.
    pub async fn send(&self, call: &'static str, request: Request) -> Result<Response> {
        let mut attempt = 0;
        loop {
            let result = self.round_trip(&request, request.build()?).await;
            let success = result.as_ref().is_ok_and(self.is_success);
            self.context.calls.observe(self.provider, call, success);
            let transient = match &result {
                Ok(answer) => matches!(answer.status, 429 | 500 | 502..=599) || (self.is_transient)(answer),
                Err(error) => matches!(error, HttpsError::Unreachable(_)),
            };
            if transient
                && request.idempotent
                && let Some(delay) = retry::delay(&self.context, attempt, result.as_ref().ok())
            {
                self.context.clock.sleep(delay).await;
                attempt += 1;
                continue;
            }
            return match result {
                Ok(answer) => Ok(Response::new(answer, request)),
                Err(HttpsError::Invalid(message)) => Err(config(message)),
                Err(error) => Err(ProviderError::Retryable(format!("{}: {error}", request.describe()))),
            };
        }
    }

    async fn round_trip(
        &self,
        request: &Request,
        mut built: http::Request<Vec<u8>>,
    ) -> Result<Answer, HttpsError> {
        if request.follow_redirect {
            let answer = self.transport.round_trip(built.clone()).await?;
            let Some(location) = answer.redirect(built.uri())? else { return Ok(answer) };
            *built.uri_mut() = location;
        }
        self.transport.round_trip(built).await
    }
}
