//! ValidatingAdmissionPolicy: every policy is asked, and its bindings say what comes of a no.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use coffer_auth::ports::{Admission, Admit, Authorizer, GroupResource, Objects, Startup};
use coffer_types::status::Cause;
use coffer_types::time::Clock;
use coffer_types::validation::field::go_json;
use coffer_types::{Status, Value};

use super::metrics::{Checks, error_type};
use super::policy::{self, Action, Binding};
use super::source::{Matched, Selection, Source};
use super::validator::{Annotation, INVALID, Refusal, Validator, Verdict};
use crate::forbid;

/// The key of refusals in the audit log.
pub(super) const FAILURES: &str = "validation.policy.admission.k8s.io/validation_failure";
/// Most refusals that the audit log is told.
const MOST_FAILURES: usize = 50;
/// Longest value of an annotation of the audit log, in bytes.
const LONGEST_ANNOTATION: usize = 10 * 1024;

type Policy = policy::Policy<Validator>;

/// The plugin.
pub struct ValidatingPolicies {
    pub(super) source: Source<Validator>,
    checks: OnceLock<Checks>,
}

impl ValidatingPolicies {
    /// Over the stored policies, bindings, parameters and namespaces.
    pub fn new(objects: Arc<dyn Objects>, clock: Arc<dyn Clock>, authorizer: Arc<dyn Authorizer>) -> Self {
        Self { source: Source::new(objects, clock, authorizer), checks: OnceLock::new() }
    }
}

#[async_trait]
impl Admit for ValidatingPolicies {
    fn start(self: Arc<Self>, startup: &Startup) {
        self.checks.get_or_init(|| Checks::validating(&startup.metrics));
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
        let Some(stored) = self.source.stored(request, object).await? else { return Ok(()) };
        let round = Round {
            selection: Selection::new(&self.source, request, object),
            checks: self.checks.get(),
            warnings,
            refused: None,
            failures: Vec::new(),
            published: BTreeMap::new(),
        };
        // Boxed: a request in a cluster without policies needs no room for this.
        Box::pin(round.ask_all(stored.bound())).await
    }
}

/// What policies have said of a request so far.
struct Round<'a> {
    selection: Selection<'a, Validator>,
    checks: Option<&'a Checks>,
    warnings: &'a mut Vec<String>,
    /// Message and reason of the first refusal.
    refused: Option<(String, String)>,
    /// Refusals for the audit log, in JSON.
    failures: Vec<String>,
    /// The values of audit annotations, by key.
    published: BTreeMap<String, Vec<String>>,
}

impl Round<'_> {
    async fn ask_all(mut self, policies: Vec<(&Policy, Vec<&Binding>)>) -> Result<(), Status> {
        for (policy, bindings) in policies {
            match self.selection.policy(policy).await {
                Ok(Some(matched)) => {
                    for binding in bindings {
                        self.ask(policy, binding, &matched).await?;
                    }
                }
                Ok(None) => {}
                Err(why) => self.misconfigured(policy, None, &why),
            }
        }
        self.end()
    }

    /// Asks a policy with each of the binding's parameters.
    async fn ask(&mut self, policy: &Policy, binding: &Binding, matched: &Matched) -> Result<(), Status> {
        let found = self.selection.binding(matched, binding).await;
        let found = found.inspect_err(|why| self.misconfigured(policy, Some(binding), why));
        for params in found.unwrap_or_default() {
            let selection = &mut self.selection;
            let view = match selection.inputs.view(&matched.invocation, selection.object).await {
                Ok(view) => view,
                Err(why) => {
                    let why = format!("failed to configure binding: failed to convert object version: {why}");
                    self.misconfigured(policy, Some(binding), &why);
                    break;
                }
            };
            let (namespace, params) = (selection.namespace(namespace_object).await?, params.as_ref());
            let validate = || policy.evaluator().validate(&view.seen(namespace.as_deref(), params));
            let (verdict, elapsed) = match selection.conditions(policy, &view, params).await {
                Ok(true) => selection.timed(validate).await,
                Ok(false) => continue,
                Err(why) => (policy.evaluator().failed(why), Duration::ZERO),
            };
            self.take(policy, binding, verdict, elapsed);
        }
        Ok(())
    }

    /// What is wrong with a policy or a binding refuses the request, unless the policy says otherwise.
    fn misconfigured(&mut self, policy: &Policy, binding: Option<&Binding>, why: &str) {
        if !policy.fails_open {
            self.refuse(policy, binding, why, INVALID);
        }
    }

    fn refuse(&mut self, policy: &Policy, binding: Option<&Binding>, why: &str, reason: &str) {
        if self.refused.is_some() {
            return;
        }
        let binding = binding.map(|binding| format!(" with binding '{}'", binding.name)).unwrap_or_default();
        let message = format!("ValidatingAdmissionPolicy '{}'{binding} denied request: {why}", policy.name);
        self.refused = Some((message, reason.to_owned()));
    }

    /// Does what the binding says with what its policy says.
    fn take(&mut self, policy: &Policy, binding: &Binding, verdict: Verdict, elapsed: Duration) {
        let checks = self.checks;
        let count = |message: &str, action: &str| {
            if let Some(checks) = checks {
                checks.note(&[&policy.name, &binding.name, error_type(message), action], elapsed);
            }
        };
        verdict.ignored.iter().for_each(|why| count(why, "allow"));
        for Refusal { index, message, reason } in verdict.refusals {
            for action in &binding.actions {
                count(&message, &action.as_str().to_lowercase());
                match action {
                    Action::Deny => self.refuse(policy, Some(binding), &message, &reason),
                    Action::Warn => self.warnings.push(format!(
                        "Validation failed for ValidatingAdmissionPolicy '{}' with binding '{}': {message}",
                        policy.name, binding.name
                    )),
                    Action::Audit if self.failures.len() == MOST_FAILURES => {}
                    Action::Audit => self.failures.push(failure(binding, index, &message)),
                }
            }
        }
        for annotation in verdict.annotations {
            match annotation {
                Annotation::Publish(key, value) => {
                    let value = &value[..value.floor_char_boundary(LONGEST_ANNOTATION)];
                    let values = self.published.entry(format!("{}/{key}", policy.name)).or_default();
                    if values.iter().all(|other| other != value) {
                        values.push(value.to_owned());
                    }
                }
                // Whatever the binding says.
                Annotation::Error(why) => {
                    count(&why, "deny");
                    self.refuse(policy, Some(binding), &why, INVALID);
                }
            }
        }
    }

    fn end(self) -> Result<(), Status> {
        let Selection { request, object, .. } = self.selection;
        for (key, values) in &self.published {
            request.context.trail.annotate(key, || values.join(", "));
        }
        if !self.failures.is_empty() {
            request.context.trail.annotate(FAILURES, || format!("[{}]", self.failures.join(",")));
        }
        let Some((message, reason)) = self.refused else { return Ok(()) };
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

/// A refusal as the audit log has it.
fn failure(binding: &Binding, index: usize, message: &str) -> String {
    let actions =
        go_json(&Value::Array(binding.actions.iter().map(|action| action.as_str().into()).collect()));
    let [message, policy, name] = [message, &binding.policy, &binding.name].map(|text| go_json(&text.into()));
    format!(
        r#"{{"message":{message},"policy":{policy},"binding":{name},"expressionIndex":{index},"validationActions":{actions}}}"#
    )
}

/// A namespace as validations see it.
fn namespace_object(namespace: &Value) -> Value {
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
    let mut seen = Value::object();
    for field in METADATA {
        if let Some(value) = namespace.at(&["metadata", field]) {
            seen.set(&["metadata", field], value.clone());
        }
    }
    for field in ["spec", "status"] {
        seen.set(&[field], namespace.get(field).cloned().unwrap_or_else(Value::object));
    }
    seen
}
