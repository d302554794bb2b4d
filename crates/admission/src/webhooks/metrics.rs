//! The metrics of admission webhooks, under upstream's names.

use std::sync::Arc;
use std::time::Duration;

use coffer_runtime::metrics::{Family, Registry};

use crate::expressions::conditions::ConditionMetrics;

/// The buckets of upstream's duration histogram, in seconds.
const SECONDS: &[f64] = &[0.005, 0.025, 0.1, 0.5, 1.0, 2.5, 10.0, 25.0];
/// The highest status code in the metrics, as which all higher ones are counted. A webhook may return any code, and
/// each would add a series.
const MAX_CODE: u32 = 600;

/// The metrics of either the mutating or the validating webhooks.
pub(super) struct WebhookMetrics {
    durations: Arc<Family>,
    rejections: Arc<Family>,
    failed_open: Arc<Family>,
    requests: Arc<Family>,
    pub(super) conditions: ConditionMetrics,
}

/// The reason why a call to a webhook ended in a rejected request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rejection {
    /// The webhook denied the request.
    Denied,
    /// The call failed, and the webhook's `failurePolicy` is `Fail`.
    Calling,
    /// The server could not continue, for example because the webhook's patch did not apply.
    Internal,
}

impl Rejection {
    fn error_type(self) -> &'static str {
        match self {
            Self::Denied => "no_error",
            Self::Calling => "calling_webhook_error",
            Self::Internal => "apiserver_internal_error",
        }
    }
}

impl WebhookMetrics {
    pub(super) fn new(registry: &Registry) -> Self {
        Self {
            durations: registry.histogram(
                "apiserver_admission_webhook_admission_duration_seconds",
                "Duration of admission webhook calls.",
                &["name", "type", "operation", "rejected"],
                SECONDS,
            ),
            rejections: registry.counter(
                "apiserver_admission_webhook_rejection_count",
                "Requests rejected by a webhook, by error type; codes above 600 count as 600.",
                &["name", "type", "operation", "error_type", "rejection_code"],
            ),
            failed_open: registry.counter(
                "apiserver_admission_webhook_fail_open_count",
                "Requests admitted because a webhook failed open.",
                &["name", "type"],
            ),
            requests: registry.counter(
                "apiserver_admission_webhook_request_total",
                "Calls of webhooks, by code and outcome; codes above 600 count as 600.",
                &["name", "type", "operation", "code", "rejected"],
            ),
            conditions: ConditionMetrics::new(registry),
        }
    }

    /// Records one call. `rejection` is `None` if the request continued.
    pub(super) fn record_call(
        &self,
        [name, phase, operation]: [&str; 3],
        code: u32,
        rejection: Option<Rejection>,
        elapsed: Duration,
    ) {
        let rejected = if rejection.is_some() { "true" } else { "false" };
        let code = code.min(MAX_CODE).to_string();

        self.requests.increment(&[name, phase, operation, &code, rejected]);
        self.durations.observe(&[name, phase, operation, rejected], elapsed.as_secs_f64());
        if let Some(rejection) = rejection {
            self.rejections.increment(&[name, phase, operation, rejection.error_type(), &code]);
        }
    }

    pub(super) fn record_failing_open(&self, name: &str, phase: &str) {
        self.failed_open.increment(&[name, phase]);
    }
}
