//! Calls to TokenReview and SubjectAccessReview webhooks, with upstream's retries.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use coffer_http::{Answer, Network};
use coffer_runtime::client::webhook::Endpoint;
use coffer_runtime::metrics::Registry;
use coffer_types::go::quote::go_quote;
use coffer_types::random::Random;
use coffer_types::time::Clock;
use serde_json::{Value as Json, json};

const ATTEMPTS: u32 = 5;
const FIRST_DELAY: Duration = Duration::from_millis(500);
const DELAY_FACTOR: f64 = 1.5;
const JITTER: f64 = 0.2;

/// The dependencies of authenticators and authorizers that call other services.
#[derive(Clone)]
pub struct Services {
    /// The clock for timeouts, caches and token lifetimes.
    pub clock: Arc<dyn Clock>,
    /// The randomness for cache keys and the jitter of retries.
    pub random: Arc<dyn Random>,
    /// The server's metrics.
    pub metrics: Arc<Registry>,
    /// Reaches OpenID Connect issuers.
    pub network: Arc<dyn Network>,
    /// The environment variables, for the proxy settings of webhooks.
    pub variables: BTreeMap<String, String>,
}

/// The client of a webhook that evaluates TokenReviews or SubjectAccessReviews.
pub(crate) struct ReviewClient {
    endpoint: Endpoint,
    kind: &'static str,
    api_version: String,
    clock: Arc<dyn Clock>,
    random: Arc<dyn Random>,
}

/// A failed call to an authentication or authorization webhook. The message never quotes the response, which may echo a
/// token.
pub(crate) struct ReviewError {
    pub(crate) message: String,
    /// The `result` label in metrics.
    pub(crate) result: &'static str,
    retry: bool,
}

impl ReviewClient {
    pub(crate) async fn load(
        kubeconfig: &Path,
        (group, version, kind): (&str, &str, &'static str),
        timeout: Duration,
        services: &Services,
    ) -> Result<Self, String> {
        if !matches!(version, "v1" | "v1beta1") {
            let version = go_quote(version);
            return Err(format!(
                r#"unsupported {kind} version {version}, supported versions are "v1", "v1beta1""#
            ));
        }

        let Services { clock, random, variables, .. } = services.clone();
        let endpoint = Endpoint::load(kubeconfig, variables, timeout, clock.clone()).await?;
        Ok(Self { endpoint, kind, api_version: format!("{group}/{version}"), clock, random })
    }

    /// Sends a review, with retries, and reads the response's `status` with `decode`. `observe` is called
    /// with the result label and the duration of every attempt.
    pub(crate) async fn review<T>(
        &self,
        (spec, status): (Json, Json),
        decode: fn(&Json) -> Option<T>,
        observe: &(dyn Fn(&str, Duration) + Sync),
    ) -> Result<T, ReviewError> {
        let Self { kind, api_version, clock, .. } = self;
        let body =
            json!({"kind": kind, "apiVersion": api_version, "metadata": {}, "spec": spec, "status": status});

        let mut delay = FIRST_DELAY;
        let mut attempts = 1;
        loop {
            let started = clock.monotonic();
            let result =
                self.attempt(&body).await.and_then(|status| decode(&status).ok_or_else(|| self.malformed()));
            let label = result.as_ref().map_or_else(|error| error.result, |_| "success");
            observe(label, clock.monotonic().saturating_sub(started));

            if attempts == ATTEMPTS || !result.as_ref().is_err_and(|error| error.retry) {
                return result;
            }
            clock.sleep(self.with_jitter(delay)).await;
            delay = delay.mul_f64(DELAY_FACTOR);
            attempts += 1;
        }
    }

    async fn attempt(&self, body: &Json) -> Result<Json, ReviewError> {
        let response =
            self.endpoint.post(body.to_string().into_bytes()).await.map_err(|error| ReviewError {
                message: error.message,
                result: if error.kind == ErrorKind::TimedOut { "timeout" } else { "error" },
                retry: error.kind == ErrorKind::ConnectionReset,
            })?;
        check_status(&response)?;

        let mut review: Json =
            serde_json::from_slice(response.body.expose()).map_err(|_| self.malformed())?;
        let is_absent_or = |key: &str, expected: &str| {
            string(&review[key]).is_some_and(|found| found.is_empty() || found == expected)
        };
        if !(review.is_object()
            && is_absent_or("kind", self.kind)
            && is_absent_or("apiVersion", &self.api_version))
        {
            return Err(self.malformed());
        }

        match review["status"].take() {
            status @ (Json::Object(_) | Json::Null) => Ok(status),
            _ => Err(self.malformed()),
        }
    }

    fn malformed(&self) -> ReviewError {
        let message = format!("the webhook's response is not a {} of {}", self.kind, self.api_version);
        ReviewError { message, result: "error", retry: false }
    }

    fn with_jitter(&self, delay: Duration) -> Duration {
        let mut byte = [0];
        match self.random.fill(&mut byte) {
            Ok(()) => delay.mul_f64(1.0 + JITTER * f64::from(byte[0]) / 255.0),
            Err(_) => delay,
        }
    }
}

fn check_status(response: &Answer) -> Result<(), ReviewError> {
    let code = response.status;
    if (200..=206).contains(&code) {
        return Ok(());
    }
    Err(ReviewError {
        message: format!("the webhook responded with the status code {code}"),
        result: if code == 504 { "timeout" } else { "error" },
        retry: matches!(code, 429 | 500..=502 | 504..) || response.headers.contains_key("retry-after"),
    })
}

/// Reads a string field as Go does: `null` is the empty string, and any other type yields `None`.
pub(crate) fn string(value: &Json) -> Option<&str> {
    if value.is_null() { Some("") } else { value.as_str() }
}

/// Reads a boolean field as Go does: `null` is false, and any other type yields `None`.
pub(crate) fn boolean(value: &Json) -> Option<bool> {
    if value.is_null() { Some(false) } else { value.as_bool() }
}

/// Reads a list of strings as Go does: `null` is the empty list, and any other type yields `None`.
pub(crate) fn strings(value: &Json) -> Option<Vec<String>> {
    if value.is_null() {
        return Some(Vec::new());
    }
    value.as_array()?.iter().map(|item| string(item).map(str::to_owned)).collect()
}

#[cfg(test)]
impl Services {
    pub(crate) fn for_tests(clock: Arc<dyn Clock>) -> Self {
        let network =
            Arc::new(coffer_http::SystemNetwork::new(coffer_http::Proxies::default(), clock.clone()));
        let random = Arc::new(crate::testing::FixedRandom(0));
        Self { clock, random, metrics: Arc::default(), network, variables: BTreeMap::new() }
    }
}
