//! What is counted about webhooks, under upstream's names.

use std::sync::Arc;
use std::time::Duration;

use coffer_runtime::metrics::{Family, Registry};

use crate::expressions::conditions::ConditionMetrics;

/// Upstream's bounds.
const SECONDS: &[f64] = &[0.005, 0.025, 0.1, 0.5, 1.0, 2.5, 10.0, 25.0];
/// The largest code that is told: a webhook may answer with any.
const MAX_CODE: u32 = 600;

/// The metrics of one phase.
pub(super) struct WebhookMetrics {
    durations: Arc<Family>,
    rejections: Arc<Family>,
    failed_open: Arc<Family>,
    requests: Arc<Family>,
    pub(super) conditions: ConditionMetrics,
}

/// Why a webhook stood in the way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rejection {
    /// It said no.
    Denied,
    /// It could not be asked.
    Calling,
    /// A fault of the server's own.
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

    pub(super) fn asked(
        &self,
        [name, step, operation]: [&str; 3],
        code: u32,
        rejected: bool,
        elapsed: Duration,
    ) {
        let rejected = if rejected { "true" } else { "false" };
        let code = code.min(MAX_CODE).to_string();
        self.requests.increment(&[name, step, operation, &code, rejected]);
        self.durations.observe(&[name, step, operation, rejected], elapsed.as_secs_f64());
    }

    pub(super) fn rejected(&self, [name, step, operation]: [&str; 3], why: Rejection, code: u32) {
        let code = code.min(MAX_CODE).to_string();
        self.rejections.increment(&[name, step, operation, why.error_type(), &code]);
    }

    pub(super) fn failed_open(&self, name: &str, step: &str) {
        self.failed_open.increment(&[name, step]);
    }
}
