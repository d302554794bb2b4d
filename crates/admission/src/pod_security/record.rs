//! The audit annotations and metrics of PodSecurity, under upstream's names.

use std::sync::Arc;

use coffer_auth::ports::{Admission, Operation};
use coffer_config::admission::pod_security::{Level, Standard, Version};
use coffer_runtime::metrics::{Family, Registry};

use super::PREFIX;

/// The newest known version of the Pod Security Standards. Later ones share the metric label `future`, which bounds the
/// number of series.
const CURRENT: Version = Version::Minor(37);

pub(super) struct Metrics {
    evaluations: Arc<Family>,
    exemptions: Arc<Family>,
    errors: Arc<Family>,
}

impl Metrics {
    pub(super) fn new(registry: &Registry) -> Self {
        Self {
            evaluations: registry.counter(
                "pod_security_evaluations_total",
                "Evaluations of a Pod Security Standard.",
                &[
                    "decision",
                    "mode",
                    "policy_level",
                    "policy_version",
                    "request_operation",
                    "resource",
                    "subresource",
                ],
            ),
            exemptions: registry.counter(
                "pod_security_exemptions_total",
                "Requests that were exempt from PodSecurity.",
                &["request_operation", "resource", "subresource"],
            ),
            errors: registry.counter(
                "pod_security_errors_total",
                "Requests whose namespace was unreadable or had invalid PodSecurity labels.",
                &["fatal", "request_operation", "resource", "subresource"],
            ),
        }
    }
}

/// Records the outcome of one request's Pod Security check in its audit event and in the metrics.
pub(super) struct Recorder<'a> {
    pub(super) request: &'a Admission<'a>,
    pub(super) metrics: Option<&'a Metrics>,
}

impl Recorder<'_> {
    pub(super) fn annotate(&self, key: &str, value: String) {
        self.request.context.trail.annotate(format_args!("{PREFIX}{key}"), || value);
    }

    pub(super) fn evaluation(&self, mode: &str, standard: Standard, decision: &str) {
        let version = match standard.version {
            version if version == Version::Latest || standard.level == Level::Privileged => {
                "latest".to_owned()
            }
            version if version <= CURRENT => version.to_string(),
            _ => "future".to_owned(),
        };
        self.count(|metrics| &metrics.evaluations, &[decision, mode, standard.level.as_str(), &version]);
    }

    pub(super) fn exemption(&self, reason: &str) {
        self.annotate("exempt", reason.to_owned());
        self.count(|metrics| &metrics.exemptions, &[]);
    }

    pub(super) fn error(&self, is_fatal: bool, message: String) {
        self.annotate("error", message);
        self.count(|metrics| &metrics.errors, &[&is_fatal.to_string()]);
    }

    fn count(&self, family: fn(&Metrics) -> &Arc<Family>, labels: &[&str]) {
        let Some(metrics) = self.metrics else { return };
        let attributes = self.request.attributes;
        let operation = if self.request.operation == Operation::Create { "create" } else { "update" };
        let resource = if attributes.resource == "pods" { "pod" } else { "controller" };
        family(metrics).increment(&[labels, &[operation, resource, &attributes.subresource]].concat());
    }
}
