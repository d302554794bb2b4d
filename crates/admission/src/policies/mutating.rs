//! MutatingAdmissionPolicy: one after the other, each sees what the ones before it made of the object.

use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use coffer_auth::ports::{Admission, Admit, Authorizer, GroupResource, Objects, Startup};
use coffer_types::go::quote::go_quote as quote;
use coffer_types::meta::Meta as _;
use coffer_types::status::Cause;
use coffer_types::time::Clock;
use coffer_types::{Status, Value};

use super::metrics::{Checks, error_type};
use super::mutator::{Failure, Mutator};
use super::policy::{self, Binding};
use super::source::{Selection, Source};
use crate::expressions::inputs::View;
use crate::rule::Invocation;
use crate::{forbid, mutated};

type Policy = policy::Policy<Mutator>;

/// The plugin.
pub struct MutatingPolicies {
    source: Source<Mutator>,
    checks: OnceLock<Checks>,
}

impl MutatingPolicies {
    /// Over the stored policies, bindings, parameters and namespaces.
    pub fn new(objects: Arc<dyn Objects>, clock: Arc<dyn Clock>, authorizer: Arc<dyn Authorizer>) -> Self {
        Self { source: Source::new(objects, clock, authorizer), checks: OnceLock::new() }
    }
}

#[async_trait]
impl Admit for MutatingPolicies {
    fn start(self: Arc<Self>, startup: &Startup) {
        self.checks.get_or_init(|| Checks::mutating(&startup.metrics));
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
        let Some(stored) = self.source.stored(request, Some(object)).await? else { return Ok(()) };
        let (reinvocation, forms) = (&request.context.reinvocation.policies, request.context.forms);
        reinvocation.begin(Some(object));
        let round = Round {
            selection: Selection::new(&self.source, request, Some(object)),
            checks: self.checks.get(),
            mutated: None,
            misconfigured: Vec::new(),
            failed: Vec::new(),
        };
        // Boxed: a request in a cluster without policies needs no room for this.
        if let Some(made) = Box::pin(round.ask_all(stored.bound())).await? {
            let made = forms.convert(&made, forms.kind()).await;
            let made = made.map_err(|why| Status::internal(format!("failed to convert object: {why}")))?;
            mutated::replace(object, made, warnings);
            // As upstream, any mutation that did not fail counts as a change, for its own policy too.
            reinvocation.changed();
        }
        reinvocation.end(Some(object));
        Ok(())
    }
}

/// What policies have made of a request so far.
struct Round<'a> {
    selection: Selection<'a, Mutator>,
    checks: Option<&'a Checks>,
    /// The object in the version of the last mutation, once there was one.
    mutated: Option<Value>,
    /// Refusals for what is wrong with policies and bindings, which are told first.
    misconfigured: Vec<String>,
    /// Refusals for expressions and patches that failed.
    failed: Vec<String>,
}

impl Round<'_> {
    async fn ask_all(mut self, policies: Vec<(&Policy, Vec<&Binding>)>) -> Result<Option<Value>, Status> {
        for (policy, bindings) in policies {
            let matched = self.selection.policy(policy).await;
            let matched = matched.inspect_err(|why| self.misconfigured.extend(refusal(policy, None, why)));
            let Ok(Some(matched)) = matched else { continue };
            for binding in bindings {
                match self.selection.binding(&matched, binding).await {
                    Ok(found) => {
                        for params in found {
                            self.ask(policy, binding, &matched.invocation, params.as_ref()).await?;
                        }
                    }
                    Err(why) => self.misconfigured.extend(refusal(policy, Some(binding), &why)),
                }
            }
        }
        self.end()
    }

    /// Makes the mutations of a policy with one set of parameters.
    async fn ask(
        &mut self,
        policy: &Policy,
        binding: &Binding,
        invocation: &Invocation,
        params: Option<&Value>,
    ) -> Result<(), Status> {
        let context = self.selection.request.context;
        let Some(view) = self.view(policy, invocation).await else { return Ok(()) };
        let namespace = self.selection.namespace(Value::clone).await?;
        let holds = self.selection.conditions(policy, &view, params).await;
        drop(view);
        let holds = holds.inspect_err(|why| self.failed.extend(refusal(policy, Some(binding), why)));
        let key = format!("{}/{}", binding.name, params.map(Value::name).unwrap_or_default());
        if holds != Ok(true) || !context.reinvocation.policies.asks(&key) {
            return Ok(());
        }
        let (mutator, mut changed) = (policy.evaluator(), false);
        for mutation in &mutator.mutations {
            let Some(view) = self.view(policy, invocation).await else { break };
            let seen = view.seen(namespace.as_deref(), params);
            let mutate = || mutator.mutate(mutation, &seen, context.forms, &invocation.kind);
            let (outcome, elapsed) = self.selection.timed(mutate).await;
            if let Some(checks) = self.checks {
                let error = match &outcome {
                    Ok(_) => "no_error",
                    Err(Failure::Invalid(why) | Failure::Undecodable(why)) => error_type(why),
                };
                checks.note(&[&policy.name, &binding.name, error], elapsed);
            }
            match outcome {
                Ok(object) => {
                    if self.mutated.as_ref().or(self.selection.object) != Some(&object) {
                        changed = true;
                        self.selection.inputs.changed();
                    }
                    self.mutated = Some(object);
                }
                Err(Failure::Invalid(why)) => self.failed.extend(refusal(policy, Some(binding), &why)),
                Err(Failure::Undecodable(why)) => return Err(Status::internal(why)),
            }
        }
        context.reinvocation.policies.answered(&key, mutator.if_needed, changed);
        Ok(())
    }

    /// The object as it is now, in the version of a policy; that it cannot be had is held against the policy.
    async fn view(&mut self, policy: &Policy, invocation: &Invocation) -> Option<Arc<View>> {
        let view =
            self.selection.inputs.view(invocation, self.mutated.as_ref().or(self.selection.object)).await;
        if let Err(why) = &view {
            self.misconfigured.extend(refusal(policy, None, &format!("failed to configure policy: {why}")));
        }
        view.ok()
    }

    fn end(self) -> Result<Option<Value>, Status> {
        let Some(first) = self.misconfigured.first().or(self.failed.first()) else { return Ok(self.mutated) };
        let mut status = forbid(self.selection.request, self.selection.object, "");
        status.message.clone_from(first);
        if self.misconfigured.is_empty() {
            status.reason = "Invalid".into();
        }
        let all = self.misconfigured.into_iter().chain(self.failed);
        status
            .details
            .get_or_insert_default()
            .causes
            .extend(all.map(|message| Cause { message, ..Cause::default() }));
        Err(status)
    }
}

/// What the client is told of a failure, unless the policy ignores failures.
fn refusal(policy: &Policy, binding: Option<&Binding>, why: &str) -> Option<String> {
    (!policy.fails_open).then(|| match binding {
        Some(binding) => {
            format!("policy '{}' with binding '{}' denied request: {why}", policy.name, binding.name)
        }
        None => format!("policy {} denied request: {why}", quote(&policy.name)),
    })
}
