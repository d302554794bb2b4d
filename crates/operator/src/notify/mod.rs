//! Refresh on notification: an HTTP endpoint for the change events of external stores.
//!
//! A message names remote keys and is never a source of values. Any replica accepts it and sets `coffer.dev/notified-at` on
//! the ExternalSecrets that read those keys. The leader treats that like any edit, so it bypasses shared reads,
//! and the request survives a failover.
//!
//! A replica that crashes loses the notifications that it has not passed on. With `-v`, the operator logs the counts of
//! each notification, but not its keys or body.

mod marker;
mod matching;
mod message;
mod tokens;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use coffer_providers::contract::Environment;
use coffer_runtime::metrics::Registry;
use coffer_runtime::serve::{Handler, Reply, reply, status_reply};
use coffer_runtime::token_bucket::{Rate, TokenBucket};
use coffer_types::time::Clock;
use futures::future::BoxFuture;
use http::header::{ALLOW, RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderValue, Method, Request, StatusCode};
use parking_lot::Mutex;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use self::marker::{Counts, Marker};
use self::message::Message;
use self::tokens::TokenFile;
use crate::context::metrics::NotificationMetrics;
use crate::context::shared::Shared;

/// The endpoint's path.
pub const PATH: &str = "/notify";
/// The largest request body. An event has a few kilobytes, so this allows for a batch.
const BODY_LIMIT: usize = 256 * 1024;

/// The settings of an [`Endpoint`].
pub struct Settings {
    /// The path of a file with one accepted token per line.
    pub token_file: String,
    /// The environment through which the token file is read.
    pub environment: Arc<dyn Environment>,
    /// Authenticated requests per second, and the largest burst.
    pub rate: u32,
    /// How long notifications about one ExternalSecret are collected before it refreshes.
    pub delay: Duration,
}

/// The HTTP handler. It responds with 503 unless an operator that has it in its [`crate::Options`] is running.
pub struct Endpoint {
    clock: Arc<dyn Clock>,
    tokens: TokenFile,
    /// The limit for authenticated requests. It allows a burst of one second's requests.
    rate: Rate,
    bucket: Mutex<TokenBucket>,
    delay: Duration,
    metrics: NotificationMetrics,
    marker: Mutex<Option<Arc<Marker>>>,
}

impl Endpoint {
    /// Creates the handler.
    ///
    /// # Errors
    /// If the token file is unreadable or invalid. The text does not quote it.
    pub async fn new(settings: Settings, clock: Arc<dyn Clock>, metrics: &Registry) -> Result<Self, String> {
        let now = clock.monotonic();
        Ok(Self {
            tokens: TokenFile::open(settings.token_file, settings.environment, now)
                .await
                .map_err(|error| error.to_string())?,
            rate: Rate::per_second(settings.rate, settings.rate.max(1)),
            bucket: Mutex::default(),
            delay: settings.delay,
            metrics: NotificationMetrics::new(metrics),
            marker: Mutex::default(),
            clock,
        })
    }

    /// Accepts notifications until `stop`, then writes those that are pending. The caches must be filled.
    pub(crate) fn start(
        self: Arc<Self>,
        shared: Arc<Shared>,
        stop: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        let marker = Arc::new(Marker::new(shared, self.delay));
        *self.marker.lock() = Some(marker.clone());
        Box::pin(async move {
            marker.clone().run(stop).await;
            *self.marker.lock() = None;
            marker.drain().await;
        })
    }

    /// Authenticates, throttles and handles a request. Returns the `result` label of the metric, and the response.
    async fn respond(&self, request: &Request<Bytes>) -> (&'static str, Reply) {
        let now = self.clock.monotonic();
        match self.tokens.accepts(request, now).await {
            None => return unavailable("the token file is not usable"),
            // SNS sends its credentials only after this challenge.
            Some(false) => {
                let response = status_reply(StatusCode::UNAUTHORIZED);
                return ("unauthorized", with_header(response, WWW_AUTHENTICATE, "Basic realm=\"coffer\""));
            }
            Some(true) => {}
        }

        // Throttling comes after authentication, so that strangers cannot use up the senders' rate.
        if !self.bucket.lock().try_take(self.rate, now) {
            return ("throttled", with_header(status_reply(StatusCode::TOO_MANY_REQUESTS), RETRY_AFTER, "1"));
        }

        if request.method() == Method::POST {
            return self.receive(request.body());
        }
        let origin = request.headers().get("webhook-request-origin");
        let (result, response) = match origin.filter(|_| request.method() == Method::OPTIONS) {
            // The validation handshake of CloudEvents.
            Some(origin) => {
                let mut response = status_reply(StatusCode::OK);
                response.headers_mut().insert("webhook-allowed-origin", origin.clone());
                response.headers_mut().insert("webhook-allowed-rate", HeaderValue::from_static("*"));
                ("handshake", response)
            }
            None => ("invalid", status_reply(StatusCode::METHOD_NOT_ALLOWED)),
        };
        (result, with_header(response, ALLOW, "POST"))
    }

    /// Handles the body of a POST: a handshake, or changes whose readers are scheduled for a refresh.
    fn receive(&self, body: &[u8]) -> (&'static str, Reply) {
        let changes = match message::parse(body) {
            Ok(Message::Changes(changes)) => changes,
            Ok(Message::EventGridValidation(code)) => {
                return ("handshake", json_reply(StatusCode::OK, &json!({"validationResponse": code})));
            }
            Ok(Message::SnsConfirmation { topic, token }) => {
                tracing::warn!(
                    "an SNS subscription waits for confirmation; if you created it, run: aws sns \
                    confirm-subscription --authenticate-on-unsubscribe true --topic-arn {topic} --token {token}"
                );
                return ("handshake", status_reply(StatusCode::OK));
            }
            Err(why) => {
                tracing::info!(%why, "rejected a notification");
                return ("invalid", reply(StatusCode::BAD_REQUEST, "text/plain", format!("{why}\n")));
            }
        };

        let marker = self.marker.lock().clone();
        let Some(counts) = marker.and_then(|marker| marker.accept(&changes)) else {
            return unavailable("the operator is starting or stopping");
        };
        let keys = changes.len();
        let Counts { matched, skipped } = counts;
        tracing::info!(keys, matched, skipped, "accepted a notification");
        let result = match (keys, matched + skipped) {
            (0, _) => "ignored",
            (_, 0) => "unmatched",
            _ => "matched",
        };
        let body = json!({"keys": keys, "matched": matched, "skipped": skipped});
        (result, json_reply(StatusCode::ACCEPTED, &body))
    }
}

#[async_trait]
impl Handler for Endpoint {
    async fn handle(&self, request: Request<Bytes>) -> Reply {
        if request.uri().path() != PATH {
            return reply(StatusCode::NOT_FOUND, "text/plain", format!("send notifications to {PATH}\n"));
        }
        let (result, response) = self.respond(&request).await;
        self.metrics.requests.increment(&[result]);
        response
    }

    fn body_limit(&self) -> usize {
        BODY_LIMIT
    }
}

fn unavailable(why: &str) -> (&'static str, Reply) {
    let response = reply(StatusCode::SERVICE_UNAVAILABLE, "text/plain", format!("{why}\n"));
    ("unavailable", with_header(response, RETRY_AFTER, "5"))
}

fn json_reply(status: StatusCode, body: &serde_json::Value) -> Reply {
    reply(status, "application/json", format!("{body}\n"))
}

fn with_header(mut response: Reply, name: http::HeaderName, value: &'static str) -> Reply {
    response.headers_mut().insert(name, HeaderValue::from_static(value));
    response
}
