//! The metrics of admission policies, under upstream's names.

use std::sync::Arc;
use std::time::Duration;

use coffer_runtime::metrics::{Family, Registry};

use crate::expressions::evaluation::OUT_OF_BUDGET;

/// The buckets of upstream's duration histograms, in seconds.
const SECONDS: &[f64] = &[0.000_000_5, 0.001, 0.01, 0.1, 1.0];

/// The number and duration of the evaluations of either mutating or validating policies.
pub(super) struct PolicyMetrics {
    total: Arc<Family>,
    durations: Arc<Family>,
}

impl PolicyMetrics {
    pub(super) fn mutating(registry: &Registry) -> Self {
        const LABELS: &[&str] = &["policy", "policy_binding", "error_type"];
        Self {
            total: registry.counter(
                "apiserver_mutating_admission_policy_check_total",
                "Mutations attempted.",
                LABELS,
            ),
            durations: registry.histogram(
                "apiserver_mutating_admission_policy_check_duration_seconds",
                "Time of one mutation.",
                LABELS,
                SECONDS,
            ),
        }
    }

    pub(super) fn validating(registry: &Registry) -> Self {
        const LABELS: &[&str] = &["policy", "policy_binding", "error_type", "enforcement_action"];
        Self {
            total: registry.counter(
                "apiserver_validating_admission_policy_check_total",
                "Validations that denied a request or failed, by enforcement action.",
                LABELS,
            ),
            durations: registry.histogram(
                "apiserver_validating_admission_policy_check_duration_seconds",
                "Duration of policies that denied a request or failed.",
                LABELS,
                SECONDS,
            ),
        }
    }

    pub(super) fn record(&self, labels: &[&str], elapsed: Duration) {
        self.total.increment(labels);
        self.durations.observe(labels, elapsed.as_secs_f64());
    }
}

/// Classifies the message of a failed evaluation for the metric label `error_type`.
pub(super) fn error_type(message: &str) -> &'static str {
    match message {
        OUT_OF_BUDGET => "out_of_budget",
        _ if message.starts_with("compilation") => "compile_error",
        _ => "invalid_error",
    }
}
