//! ValidatingAdmissionPolicy: evaluates every matching policy, and denies, warns or audits as its bindings specify.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use coffer_auth::ports::{Admission, Admit, Authorizer, GroupResource, Objects, Startup};
use coffer_types::status::Cause;
use coffer_types::time::Clock;
use coffer_types::validation::field::go_json;
use coffer_types::{Status, Value};

use super::metrics::{PolicyMetrics, error_type};
use super::policy::{self, Action, Binding};
use super::source::{Matched, PolicyMatcher, Source};
use super::validator::{Annotation, DEFAULT_REASON, FailedValidation, Report, Validator};
use crate::forbid;

/// The audit annotation that lists the failed validations of bindings with the action `Audit`.
pub(super) const FAILURES_ANNOTATION: &str = "validation.policy.admission.k8s.io/validation_failure";
/// The maximum number of failed validations that one request's audit event lists.
const MAX_AUDITED_FAILURES: usize = 50;
/// The length in bytes at which the value of a policy's audit annotation is cut off.
const MAX_ANNOTATION_BYTES: usize = 10 * 1024;

type Policy = policy::Policy<Validator>;

/// Checks each request against the stored ValidatingAdmissionPolicies.
pub struct ValidatingPolicies {
    pub(super) source: Source<Validator>,
    metrics: OnceLock<PolicyMetrics>,
}

impl ValidatingPolicies {
    /// Creates the plugin, which reads policies, bindings, parameters and namespaces from `objects`.
    pub fn new(objects: Arc<dyn Objects>, clock: Arc<dyn Clock>, authorizer: Arc<dyn Authorizer>) -> Self {
        Self { source: Source::new(objects, clock, authorizer), metrics: OnceLock::new() }
    }
}

#[async_trait]
impl Admit for ValidatingPolicies {
    fn start(self: Arc<Self>, startup: &Startup) {
        self.metrics.get_or_init(|| PolicyMetrics::validating(&startup.metrics));
        self.source.start(startup);
    }

    async fn caught_up(&self, written: &GroupResource) {
        self.source.caught_up(written).await;
    }

    async fn validate(
        &self,
        request: &Admission<'_>,
        object: Option<&Value>,
        warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        let Some(snapshot) = self.source.snapshot(request, object).await? else { return Ok(()) };
        let pass = ValidationPass {
            matcher: PolicyMatcher::new(&self.source, request, object),
            metrics: self.metrics.get(),
            warnings,
            denial: None,
            audited_failures: Vec::new(),
            annotations: BTreeMap::new(),
        };

        // The future is large. Boxing it spares that memory for requests in a cluster without policies.
        Box::pin(pass.run(snapshot.bound_policies())).await
    }
}

/// The state of one pass of a request through all validating policies.
struct ValidationPass<'a> {
    matcher: PolicyMatcher<'a, Validator>,
    metrics: Option<&'a PolicyMetrics>,
    warnings: &'a mut Vec<String>,
    /// The first denial. Later policies still run, for their warnings and audit annotations.
    denial: Option<Denial>,
    /// The failed validations of bindings with the action `Audit`, each as a JSON object for the audit event.
    audited_failures: Vec<String>,
    /// The distinct values of the policies' audit annotations, by key.
    annotations: BTreeMap<String, Vec<String>>,
}

struct Denial {
    message: String,
    reason: String,
}

impl ValidationPass<'_> {
    async fn run(mut self, policies: Vec<(&Policy, Vec<&Binding>)>) -> Result<(), Status> {
        for (policy, bindings) in policies {
            match self.matcher.match_policy(policy).await {
                Ok(Some(matched)) => {
                    for binding in bindings {
                        self.evaluate(policy, binding, &matched).await?;
                    }
                }
                Ok(None) => {}
                Err(error) => self.configuration_error(policy, None, &error),
            }
        }
        self.finish()
    }

    /// Evaluates a policy once for each parameter object of a binding, and acts on the results.
    async fn evaluate(
        &mut self,
        policy: &Policy,
        binding: &Binding,
        matched: &Matched,
    ) -> Result<(), Status> {
        let all_params = self.matcher.match_binding(matched, binding).await.unwrap_or_else(|error| {
            self.configuration_error(policy, Some(binding), &error);
            Vec::new()
        });

        for params in all_params {
            let params = params.as_ref();
            let view = match self.matcher.inputs.view(&matched.invocation, self.matcher.object).await {
                Ok(view) => view,
                Err(error) => {
                    let error =
                        format!("failed to configure binding: failed to convert object version: {error}");
                    self.configuration_error(policy, Some(binding), &error);
                    break;
                }
            };
            let namespace = self.matcher.namespace_object(visible_namespace_fields).await?;

            let validate = || policy.evaluator().validate(&view.input(namespace.as_deref(), params));
            let (report, elapsed) = match self.matcher.conditions_hold(policy, &view, params).await {
                Ok(true) => self.matcher.timed(validate).await,
                Ok(false) => continue,
                Err(error) => (policy.evaluator().error_report(error), Duration::ZERO),
            };
            self.enforce(policy, binding, report, elapsed);
        }
        Ok(())
    }

    /// Applies a binding's actions to the failed validations of a report, and collects its audit annotations.
    fn enforce(&mut self, policy: &Policy, binding: &Binding, report: Report, elapsed: Duration) {
        let metrics = self.metrics;
        let record = |message: &str, action: &str| {
            if let Some(metrics) = metrics {
                metrics.record(&[&policy.name, &binding.name, error_type(message), action], elapsed);
            }
        };
        for error in &report.ignored_errors {
            record(error, "allow");
        }

        for FailedValidation { index, message, reason } in report.failures {
            for action in &binding.actions {
                record(&message, &action.as_str().to_lowercase());
                match action {
                    Action::Deny => self.deny(policy, Some(binding), &message, &reason),
                    Action::Warn => self.warnings.push(format!(
                        "Validation failed for ValidatingAdmissionPolicy '{}' with binding '{}': {message}",
                        policy.name, binding.name
                    )),
                    Action::Audit if self.audited_failures.len() == MAX_AUDITED_FAILURES => {}
                    Action::Audit => self.audited_failures.push(audit_entry(binding, index, &message)),
                }
            }
        }

        for annotation in report.annotations {
            match annotation {
                Annotation::Publish { key, value } => self.annotate(policy, &key, &value),
                // An annotation that fails denies the request, whatever the binding's actions are.
                Annotation::Error(error) => {
                    record(&error, "deny");
                    self.deny(policy, Some(binding), &error, DEFAULT_REASON);
                }
            }
        }
    }

    fn annotate(&mut self, policy: &Policy, key: &str, value: &str) {
        let value = &value[..value.floor_char_boundary(MAX_ANNOTATION_BYTES)];
        let values = self.annotations.entry(format!("{}/{key}", policy.name)).or_default();
        if values.iter().all(|other| other != value) {
            values.push(value.to_owned());
        }
    }

    /// Denies the request because of a misconfigured policy or binding, unless the policy has `failurePolicy: Ignore`.
    fn configuration_error(&mut self, policy: &Policy, binding: Option<&Binding>, error: &str) {
        if !policy.fails_open {
            self.deny(policy, binding, error, DEFAULT_REASON);
        }
    }

    fn deny(&mut self, policy: &Policy, binding: Option<&Binding>, cause: &str, reason: &str) {
        if self.denial.is_some() {
            return;
        }

        let binding = binding.map(|binding| format!(" with binding '{}'", binding.name)).unwrap_or_default();
        let message = format!("ValidatingAdmissionPolicy '{}'{binding} denied request: {cause}", policy.name);
        self.denial = Some(Denial { message, reason: reason.to_owned() });
    }

    /// Writes the collected annotations to the audit event, and returns the first denial as a status.
    fn finish(self) -> Result<(), Status> {
        let PolicyMatcher { request, object, .. } = self.matcher;
        for (key, values) in &self.annotations {
            request.context.trail.annotate(key, || values.join(", "));
        }
        if !self.audited_failures.is_empty() {
            request
                .context
                .trail
                .annotate(FAILURES_ANNOTATION, || format!("[{}]", self.audited_failures.join(",")));
        }

        let Some(Denial { message, reason }) = self.denial else { return Ok(()) };
        let mut status = forbid(request, object, &message);
        status.code = match reason.as_str() {
            "Forbidden" => 403,
            "Unauthorized" => 401,
            "RequestEntityTooLarge" => 413,
            _ => 422,
        };
        status.reason = reason.into();
        if let Some(details) = &mut status.details {
            details.causes.push(Cause { message, ..Cause::default() });
        }
        Err(status)
    }
}

/// Formats a failed validation as an entry of [`FAILURES_ANNOTATION`], with the fields in upstream's order.
fn audit_entry(binding: &Binding, index: usize, message: &str) -> String {
    let json_string = |string: &str| go_json(&string.into());
    let message = json_string(message);
    let policy = json_string(&binding.policy_name);
    let name = json_string(&binding.name);
    let actions =
        go_json(&Value::Array(binding.actions.iter().map(|action| action.as_str().into()).collect()));

    format!(
        r#"{{"message":{message},"policy":{policy},"binding":{name},"expressionIndex":{index},"validationActions":{actions}}}"#
    )
}

/// Copies the fields of a Namespace that validations can read through `namespaceObject`.
fn visible_namespace_fields(namespace: &Value) -> Value {
    const METADATA: [&str; 12] = [
        "name",
        "generateName",
        "namespace",
        "uid",
        "resourceVersion",
        "generation",
        "creationTimestamp",
        "deletionTimestamp",
        "deletionGracePeriodSeconds",
        "labels",
        "annotations",
        "finalizers",
    ];

    let mut visible = Value::object();
    for field in METADATA {
        if let Some(value) = namespace.at(&["metadata", field]) {
            visible.set(&["metadata", field], value.clone());
        }
    }
    for field in ["spec", "status"] {
        visible.set(&[field], namespace.get(field).cloned().unwrap_or_else(Value::object));
    }
    visible
}
