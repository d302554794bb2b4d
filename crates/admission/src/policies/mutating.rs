//! MutatingAdmissionPolicy: runs the matching policies in order, each on the result of the previous one.

use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use coffer_auth::ports::{Admission, Admit, Authorizer, GroupResource, Objects, Startup};
use coffer_types::go::quote::go_quote as quote;
use coffer_types::meta::Meta as _;
use coffer_types::status::Cause;
use coffer_types::time::Clock;
use coffer_types::{Status, Value};

use super::metrics::{PolicyMetrics, error_type};
use super::mutator::{Failure, Mutator};
use super::policy::{self, Binding};
use super::source::{PolicyMatcher, Source};
use crate::expressions::inputs::View;
use crate::rule::Invocation;
use crate::{forbid, mutated};

type Policy = policy::Policy<Mutator>;

/// Applies the stored MutatingAdmissionPolicies to each request.
pub struct MutatingPolicies {
    source: Source<Mutator>,
    metrics: OnceLock<PolicyMetrics>,
}

impl MutatingPolicies {
    /// Creates the plugin, which reads policies, bindings, parameters and namespaces from `objects`.
    pub fn new(objects: Arc<dyn Objects>, clock: Arc<dyn Clock>, authorizer: Arc<dyn Authorizer>) -> Self {
        Self { source: Source::new(objects, clock, authorizer), metrics: OnceLock::new() }
    }
}

#[async_trait]
impl Admit for MutatingPolicies {
    fn start(self: Arc<Self>, startup: &Startup) {
        self.metrics.get_or_init(|| PolicyMetrics::mutating(&startup.metrics));
        self.source.start(startup);
    }

    async fn caught_up(&self, written: &GroupResource) {
        self.source.caught_up(written).await;
    }

    async fn mutate(
        &self,
        request: &Admission<'_>,
        object: Option<&mut Value>,
        warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        let Some(object) = object else { return Ok(()) };
        let Some(snapshot) = self.source.snapshot(request, Some(object)).await? else { return Ok(()) };

        let reinvocation = &request.context.reinvocation.policies;
        reinvocation.begin(Some(object));
        let pass = MutationPass {
            matcher: PolicyMatcher::new(&self.source, request, Some(object)),
            metrics: self.metrics.get(),
            mutated: None,
            configuration_errors: Vec::new(),
            evaluation_errors: Vec::new(),
        };

        // The future is large. Boxing it spares that memory for requests in a cluster without policies.
        if let Some(result) = Box::pin(pass.run(snapshot.bound_policies())).await? {
            let forms = request.context.forms;
            let converted = forms.convert(&result, forms.kind()).await;
            let converted =
                converted.map_err(|error| Status::internal(format!("failed to convert object: {error}")))?;
            mutated::replace(object, converted, warnings);

            // As upstream, any mutation that did not fail counts as a change, for its own policy too.
            reinvocation.changed();
        }
        reinvocation.end(Some(object));
        Ok(())
    }
}

/// The state of one pass of a request through all mutating policies.
struct MutationPass<'a> {
    matcher: PolicyMatcher<'a, Mutator>,
    metrics: Option<&'a PolicyMetrics>,
    /// The result of the last successful mutation, in the version that its policy matched.
    mutated: Option<Value>,
    /// Denial messages for misconfigured policies and bindings. They are reported before `evaluation_errors`.
    configuration_errors: Vec<String>,
    /// Denial messages for expressions and patches that failed.
    evaluation_errors: Vec<String>,
}

impl MutationPass<'_> {
    /// Applies every matching policy, and returns the mutated object if any mutation ran.
    async fn run(mut self, policies: Vec<(&Policy, Vec<&Binding>)>) -> Result<Option<Value>, Status> {
        for (policy, bindings) in policies {
            let matched = match self.matcher.match_policy(policy).await {
                Ok(Some(matched)) => matched,
                Ok(None) => continue,
                Err(error) => {
                    self.configuration_errors.extend(denial(policy, None, &error));
                    continue;
                }
            };

            for binding in bindings {
                match self.matcher.match_binding(&matched, binding).await {
                    Ok(all_params) => {
                        for params in all_params {
                            self.apply(policy, binding, &matched.invocation, params.as_ref()).await?;
                        }
                    }
                    Err(error) => self.configuration_errors.extend(denial(policy, Some(binding), &error)),
                }
            }
        }
        self.finish()
    }

    /// Applies the mutations of a policy with one parameter object, if the policy's match conditions hold.
    async fn apply(
        &mut self,
        policy: &Policy,
        binding: &Binding,
        invocation: &Invocation,
        params: Option<&Value>,
    ) -> Result<(), Status> {
        // Evaluate the match conditions on `view`, the request as the policy's expressions see it. An error counts as
        // no match, and is kept as a denial unless the policy's `failurePolicy` ignores it.
        let context = self.matcher.request.context;
        let Some(view) = self.view(policy, invocation).await else { return Ok(()) };
        let namespace = self.matcher.namespace_object(Value::clone).await?;
        let conditions_hold =
            self.matcher.conditions_hold(policy, &view, params).await.unwrap_or_else(|error| {
                self.evaluation_errors.extend(denial(policy, Some(binding), &error));
                false
            });
        drop(view);

        // The policies run a second time if a mutation changed the object. `asks` says whether this binding and
        // parameter object take part in the current pass.
        let key = format!("{}/{}", binding.name, params.map(Value::name).unwrap_or_default());
        if !conditions_hold || !context.reinvocation.policies.asks(&key) {
            return Ok(());
        }

        let mutator = policy.evaluator();
        let mut changed = false;
        // Each mutation sees the result of the one before. `denial` drops an error under `failurePolicy: Ignore`.
        for mutation in &mutator.mutations {
            let Some(view) = self.view(policy, invocation).await else { break };
            let input = view.input(namespace.as_deref(), params);
            let mutate = || mutator.mutate(mutation, &input, context.forms, &invocation.kind);
            let (outcome, elapsed) = self.matcher.timed(mutate).await;

            if let Some(metrics) = self.metrics {
                metrics.record(&[&policy.name, &binding.name, outcome_label(&outcome)], elapsed);
            }
            match outcome {
                Ok(object) => changed |= self.replace_object(object),
                Err(Failure::Invalid(error)) => {
                    self.evaluation_errors.extend(denial(policy, Some(binding), &error))
                }
                Err(Failure::Undecodable(error)) => return Err(Status::internal(error)),
            }
        }

        // Record the outcome, which decides who runs in the second pass.
        context.reinvocation.policies.answered(&key, mutator.reinvoke_if_needed, changed);
        Ok(())
    }

    /// Makes the result of a mutation the current object, and returns whether it differs from the previous one.
    fn replace_object(&mut self, object: Value) -> bool {
        let changed = self.mutated.as_ref().or(self.matcher.object) != Some(&object);
        if changed {
            self.matcher.inputs.invalidate();
        }
        self.mutated = Some(object);
        changed
    }

    /// Returns the current object in the version that a policy matched. A failed conversion is a configuration error.
    async fn view(&mut self, policy: &Policy, invocation: &Invocation) -> Option<Arc<View>> {
        let current = self.mutated.as_ref().or(self.matcher.object);
        let view = self.matcher.inputs.view(invocation, current).await;
        if let Err(error) = &view {
            self.configuration_errors.extend(denial(
                policy,
                None,
                &format!("failed to configure policy: {error}"),
            ));
        }
        view.ok()
    }

    /// Returns the mutated object, or a status with the first error as its message and all errors as its causes.
    fn finish(self) -> Result<Option<Value>, Status> {
        let Some(first) = self.configuration_errors.first().or(self.evaluation_errors.first()) else {
            return Ok(self.mutated);
        };

        let mut status = forbid(self.matcher.request, self.matcher.object, "");
        status.message.clone_from(first);
        if self.configuration_errors.is_empty() {
            status.reason = "Invalid".into();
        }

        let errors = self.configuration_errors.into_iter().chain(self.evaluation_errors);
        let causes = errors.map(|message| Cause { message, ..Cause::default() });
        status.details.get_or_insert_default().causes.extend(causes);
        Err(status)
    }
}

/// Returns the value of the metric label `error_type` for one mutation.
fn outcome_label(outcome: &Result<Value, Failure>) -> &'static str {
    match outcome {
        Ok(_) => "no_error",
        Err(Failure::Invalid(error) | Failure::Undecodable(error)) => error_type(error),
    }
}

/// Formats the message with which an error denies the request. Returns `None` under `failurePolicy: Ignore`.
fn denial(policy: &Policy, binding: Option<&Binding>, error: &str) -> Option<String> {
    (!policy.fails_open).then(|| match binding {
        Some(binding) => {
            format!("policy '{}' with binding '{}' denied request: {error}", policy.name, binding.name)
        }
        None => format!("policy {} denied request: {error}", quote(&policy.name)),
    })
}
