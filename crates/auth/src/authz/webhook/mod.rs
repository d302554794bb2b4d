//! Authorization by a remote service that evaluates SubjectAccessReviews.

mod metrics;
mod spec;

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use coffer_config::authorization::Webhook;
use coffer_lang::cel::value::Value as CelValue;
use coffer_types::Value;
use coffer_types::go::quote::aggregate;
use coffer_types::time::Clock;
use lru::LruCache;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

use self::metrics::Metrics;
use super::Selectors;
use crate::outbound::{ReviewClient, Services, boolean, string};
use crate::ports::{Attributes, Decision};

const CACHE_SIZE: NonZeroUsize = NonZeroUsize::new(8192).expect("not zero");
const CONTRADICTION: &str = "webhook subject access review returned both allow and deny response";

/// A webhook's authorization decision, and the error that occurred while evaluating it, if any.
type Outcome = (Decision, Option<String>);

pub(super) struct WebhookAuthorizer {
    config: Webhook,
    client: ReviewClient,
    /// The webhook's responses by the digest of their request, each with its expiry on the monotonic clock.
    cache: Mutex<LruCache<[u8; 32], (Duration, Outcome)>>,
    clock: Arc<dyn Clock>,
    metrics: Metrics,
}

impl WebhookAuthorizer {
    pub(super) async fn load(config: &Webhook, services: &Services) -> Result<Self, String> {
        let kind = ("authorization.k8s.io", config.version.as_str(), "SubjectAccessReview");
        Ok(Self {
            client: ReviewClient::load(&config.kubeconfig, kind, config.timeout, services).await?,
            config: config.clone(),
            cache: Mutex::new(LruCache::new(CACHE_SIZE)),
            clock: services.clock.clone(),
            metrics: Metrics::new(&services.metrics, &config.name),
        })
    }

    pub(super) async fn authorize(&self, attributes: &Attributes, selectors: &Selectors) -> Outcome {
        // Match conditions depend only on the key, so a cached request is known to match.
        let key = spec::cache_key(attributes, selectors);
        if let Some(outcome) = key.and_then(|key| self.cached(&key)) {
            return outcome;
        }

        let request = spec::condition_input(attributes, selectors);
        let result = match self.matches(&request) {
            // Boxed, so that cached requests do not pay for the size of this future.
            Ok(true) => Box::pin(self.call(request)).await.inspect(|outcome| self.store(key, outcome)),
            Ok(false) => Ok((Decision::NoOpinion(String::new()), None)),
            Err(error) => Err(error),
        };

        let on_failure = if self.config.deny_on_failure { Decision::Deny } else { Decision::NoOpinion };
        result.unwrap_or_else(|error| (on_failure(String::new()), Some(error)))
    }

    fn cached(&self, key: &[u8; 32]) -> Option<Outcome> {
        let now = self.clock.monotonic();
        self.cache.lock().get(key).filter(|(expires, _)| now < *expires).map(|(_, outcome)| outcome.clone())
    }

    fn store(&self, key: Option<[u8; 32]>, outcome: &Outcome) {
        // As upstream, `allowed` selects the TTL even if `denied` contradicts it.
        let allowed = matches!(outcome, (Decision::Allow(_), _) | (_, Some(_)));
        let ttl = if allowed { self.config.authorized_ttl } else { self.config.unauthorized_ttl };
        if let Some(key) = key.filter(|_| !ttl.is_zero()) {
            self.cache.lock().put(key, (self.clock.monotonic() + ttl, outcome.clone()));
        }
    }

    /// Whether the request meets all match conditions. A false condition takes precedence over the errors of
    /// the others.
    fn matches(&self, request: &Value) -> Result<bool, String> {
        if self.config.match_conditions.is_empty() {
            return Ok(true);
        }

        let started = self.clock.monotonic();
        let mut errors = Vec::new();
        let excluded = self.config.match_conditions.iter().any(|condition| {
            let error = match condition.evaluate(request) {
                Ok(CelValue::Bool(matched)) => return !matched,
                Ok(_) => format!("expression '{}' eval result type should be bool", condition.source()),
                Err(error) => error,
            };
            errors.push(format!("cel evaluation error: {error}"));
            false
        });

        self.metrics.condition_seconds.observe(self.clock.monotonic().saturating_sub(started).as_secs_f64());
        if !errors.is_empty() {
            self.metrics.condition_errors.add(1.0);
        }
        if excluded {
            self.metrics.condition_exclusions.add(1.0);
        }

        if excluded || errors.is_empty() { Ok(!excluded) } else { Err(aggregate(&errors)) }
    }

    async fn call(&self, request: Value) -> Result<Outcome, String> {
        let name = self.config.name.as_str();
        let observe = |result: &str, elapsed: Duration| {
            self.metrics.calls.increment(&[name, result]);
            self.metrics.call_seconds.observe(&[name, result], elapsed.as_secs_f64());
        };

        let review = (spec::wire(request, &self.config.version), json!({"allowed": false}));
        self.client.review(review, outcome, &observe).await.map_err(|error| {
            tracing::warn!(name, error = error.message, "the authorization webhook failed");
            if !self.config.deny_on_failure {
                self.metrics.failed_open.increment(&[name, error.result]);
            }
            error.message
        })
    }
}

/// Reads the `status` of the webhook's response, or returns `None` if it is malformed.
fn outcome(status: &Json) -> Option<Outcome> {
    let reason = string(&status["reason"])?.to_owned();
    Some(match (boolean(&status["allowed"])?, boolean(&status["denied"])?) {
        (allowed, true) => (Decision::Deny(reason), allowed.then(|| CONTRADICTION.to_owned())),
        (true, false) => (Decision::Allow(reason), None),
        (false, false) => (Decision::NoOpinion(reason), None),
    })
}

#[cfg(test)]
mod tests {
    use coffer_config::authorization::{Authorizer, Flags};
    use coffer_sim::SimClock;
    use coffer_sim::mocks::{MockServer, Request, Response};

    use super::*;

    #[tokio::test]
    async fn each_kind_of_response_is_cached_for_its_own_ttl() {
        let hook = MockServer::http(|request: &Request| {
            Some(Response::json(
                200,
                &json!({"status": {"allowed": request.json()["spec"]["user"] == "ann"}}),
            ))
        });

        let file = tempfile::NamedTempFile::new().expect("a file");
        let kubeconfig = json!({"clusters": [{"cluster": {"server": hook.url()}}], "contexts": [{}]});
        std::fs::write(&file, kubeconfig.to_string()).expect("written");
        let flags = Flags {
            modes: vec!["Webhook".to_owned()],
            webhook_config_file: Some(file.path().into()),
            ..Flags::default()
        };
        let Authorizer::Webhook(config) = flags.configuration().expect("valid").authorizers.remove(0) else {
            panic!("not a webhook")
        };

        let clock = SimClock::default();
        let webhook = WebhookAuthorizer::load(&config, &Services::for_tests(Arc::new(clock.clone())))
            .await
            .expect("loaded");

        // Seconds to advance, the user, the length of the path, and the calls so far.
        for (seconds, user, length, calls) in [
            (0, "ann", 1, 1),
            (0, "bob", 1, 2),
            (29, "bob", 1, 2),
            (1, "bob", 1, 3),
            (269, "ann", 1, 3),
            (1, "ann", 1, 4),
            (0, "ann", 9_999, 5),
            (0, "ann", 9_999, 5),
            (0, "ann", 10_000, 6),
            (0, "ann", 10_000, 7),
        ] {
            clock.advance(Duration::from_secs(seconds));
            let request = Attributes {
                user: crate::testing::user(user, &[]),
                path: "/".repeat(length),
                ..Attributes::default()
            };
            let (decision, error) = webhook.authorize(&request, &Selectors::default()).await;
            assert_eq!(
                (matches!(decision, Decision::Allow(_)), error, hook.requests().len()),
                (user == "ann", None, calls)
            );
        }
    }
}
