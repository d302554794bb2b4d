//! The metrics of one webhook authorizer, under upstream's names.

use std::sync::Arc;

use coffer_runtime::metrics::{Family, One, Registry, SECONDS};

const CONDITION_SECONDS: &[f64] = &[0.001, 0.005, 0.01, 0.025, 0.1, 0.2, 0.25];
const BY_AUTHORIZER: &[&str] = &["type", "name"];
const BY_RESULT: &[&str] = &["name", "result"];

pub(super) struct Metrics {
    pub(super) condition_errors: One,
    pub(super) condition_exclusions: One,
    pub(super) condition_seconds: One,
    pub(super) calls: Arc<Family>,
    pub(super) call_seconds: Arc<Family>,
    pub(super) failed_open: Arc<Family>,
}

impl Metrics {
    pub(super) fn new(registry: &Registry, name: &str) -> Self {
        let series = |family: Arc<Family>| family.one(&["Webhook", name]);
        Self {
            condition_errors: series(registry.counter(
                "apiserver_authorization_match_condition_evaluation_errors_total",
                "Requests for which a match condition of an authorizer failed to evaluate.",
                BY_AUTHORIZER,
            )),
            condition_exclusions: series(registry.counter(
                "apiserver_authorization_match_condition_exclusions_total",
                "Requests that skipped an authorizer because a match condition was false.",
                BY_AUTHORIZER,
            )),
            condition_seconds: series(registry.histogram(
                "apiserver_authorization_match_condition_evaluation_seconds",
                "Time to evaluate the match conditions of an authorizer.",
                BY_AUTHORIZER,
                CONDITION_SECONDS,
            )),
            calls: registry.counter(
                "apiserver_authorization_webhook_evaluations_total",
                "Calls to authorization webhooks, including retries.",
                BY_RESULT,
            ),
            call_seconds: registry.histogram(
                "apiserver_authorization_webhook_duration_seconds",
                "Duration of calls to authorization webhooks.",
                BY_RESULT,
                SECONDS,
            ),
            failed_open: registry.counter(
                "apiserver_authorization_webhook_evaluations_fail_open_total",
                "Requests that passed to the next authorizer because a webhook failed.",
                BY_RESULT,
            ),
        }
    }
}
