//! Watches the stored policies and bindings of one kind, and finds those that apply to a request.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use coffer_auth::ports::{Admission, Authorizer, GroupResource, Objects, Startup};
use coffer_types::patch::to_json_form;
use coffer_types::time::Clock;
use coffer_types::{Status, Value};

use super::params::ParamResource;
use super::policy::{Binding, Evaluator, GROUP, Policy};
use crate::expressions::conditions::{ConditionMetrics, Verdict};
use crate::expressions::inputs::{Inputs, View};
use crate::forbid;
use crate::matching::{Constraints, Matcher, is_exempt_from_policies};
use crate::rule::{Invocation, operation_name};
use crate::watched::Watched;

/// The watched policies and bindings of either the mutating or the validating plugin, and the plugin's dependencies.
pub(super) struct Source<E> {
    objects: Arc<dyn Objects>,
    clock: Arc<dyn Clock>,
    /// Backs the `authorizer` variable of expressions.
    authorizer: Arc<dyn Authorizer>,
    pub(super) policies: Arc<Watched<Policy<E>>>,
    pub(super) bindings: Arc<Watched<Binding>>,
    metrics: OnceLock<ConditionMetrics>,
}

/// The policies and bindings that one request is evaluated against, each sorted by name.
pub(super) struct Snapshot<E> {
    policies: Arc<[Arc<Policy<E>>]>,
    bindings: Arc<[Arc<Binding>]>,
}

impl<E> Snapshot<E> {
    /// Returns each policy that has bindings, together with those bindings.
    pub(super) fn bound_policies(&self) -> Vec<(&Policy<E>, Vec<&Binding>)> {
        let mut bound: Vec<_> = self.policies.iter().map(|policy| (&**policy, Vec::new())).collect();
        for binding in &*self.bindings {
            if let Ok(index) = self.policies.binary_search_by(|policy| policy.name.cmp(&binding.policy_name))
            {
                bound[index].1.push(&**binding);
            }
        }

        bound.retain(|(_, bindings)| !bindings.is_empty());
        bound
    }
}

impl<E: Evaluator> Source<E> {
    pub(super) fn new(
        objects: Arc<dyn Objects>,
        clock: Arc<dyn Clock>,
        authorizer: Arc<dyn Authorizer>,
    ) -> Self {
        let policies = Watched::new(
            GroupResource::new(GROUP, E::POLICIES),
            objects.clone(),
            clock.clone(),
            |policy, _| vec![Arc::new(Policy::of(policy))],
        );
        let bindings = Watched::new(
            GroupResource::new(GROUP, E::BINDINGS),
            objects.clone(),
            clock.clone(),
            |binding, _| vec![Arc::new(Binding::of(binding))],
        );

        Self {
            objects,
            clock,
            authorizer,
            policies: Arc::new(policies),
            bindings: Arc::new(bindings),
            metrics: OnceLock::new(),
        }
    }

    pub(super) fn start(&self, startup: &Startup) {
        self.metrics.get_or_init(|| ConditionMetrics::new(&startup.metrics));
        tokio::spawn(Arc::clone(&self.policies).run(startup.stop.clone()));
        tokio::spawn(Arc::clone(&self.bindings).run(startup.stop.clone()));
    }

    /// After a write of a policy or binding, waits briefly until the cache has it, so that it applies to the client's
    /// next request.
    pub(super) async fn caught_up(&self, written: &GroupResource) {
        if written.resource == E::POLICIES {
            self.policies.caught_up().await;
        } else if written.resource == E::BINDINGS {
            self.bindings.caught_up().await;
        }
    }

    /// Returns the current policies and bindings, or `None` if the request is exempt or no binding exists.
    ///
    /// The request is rejected if the watches do not deliver their initial lists in time.
    pub(super) async fn snapshot(
        &self,
        request: &Admission<'_>,
        object: Option<&Value>,
    ) -> Result<Option<Snapshot<E>>, Status> {
        if is_exempt_from_policies(request) {
            return Ok(None);
        }

        let not_ready = || forbid(request, object, "not yet ready to handle request");
        let bindings = self.bindings.items().await.ok_or_else(not_ready)?;
        if bindings.is_empty() {
            return Ok(None);
        }
        let policies = self.policies.items().await.ok_or_else(not_ready)?;
        Ok(Some(Snapshot { policies, bindings }))
    }
}

/// Matches one request against policies and bindings, and prepares the inputs of their expressions.
pub(super) struct PolicyMatcher<'a, E> {
    source: &'a Source<E>,
    pub(super) request: &'a Admission<'a>,
    /// The object before any policy has mutated it. Mutations do not affect which rules and selectors match.
    pub(super) object: Option<&'a Value>,
    pub(super) inputs: Inputs<'a>,
    matcher: Matcher<'a>,
    namespace_object: Option<Arc<Value>>,
}

/// How a policy matched a request, and the resource from which its bindings load parameters.
pub(super) struct Matched {
    pub(super) invocation: Invocation,
    params: Option<ParamResource>,
}

impl<'a, E: Evaluator> PolicyMatcher<'a, E> {
    pub(super) fn new(source: &'a Source<E>, request: &'a Admission<'a>, object: Option<&'a Value>) -> Self {
        Self {
            source,
            request,
            object,
            inputs: Inputs::new(request, &source.authorizer),
            matcher: Matcher::new(&source.objects, request),
            namespace_object: None,
        }
    }

    /// Matches a policy's `matchConstraints` and resolves its `paramKind`.
    ///
    /// An error means that the policy is misconfigured.
    pub(super) async fn match_policy(&self, policy: &Policy<E>) -> Result<Option<Matched>, String> {
        let misconfigured = |error| format!("failed to configure policy: {error}");
        let Some(invocation) = self.matches(&policy.constraints).await.map_err(misconfigured)? else {
            return Ok(None);
        };

        let params = policy.param_kind.as_ref().map(|kind| ParamResource::find(&*self.source.objects, kind));
        Ok(Some(Matched { invocation, params: params.transpose().map_err(misconfigured)? }))
    }

    /// Returns the `params` of each evaluation that a binding requires.
    ///
    /// The list is empty if the binding does not match, and has a single `None` if the policy runs without
    /// parameters. An error means that the binding is misconfigured.
    pub(super) async fn match_binding(
        &self,
        matched: &Matched,
        binding: &Binding,
    ) -> Result<Vec<Option<Value>>, String> {
        let misconfigured = |error| format!("failed to configure binding: {error}");
        if let Some(constraints) = &binding.constraints
            && self.matches(constraints).await.map_err(misconfigured)?.is_none()
        {
            return Ok(Vec::new());
        }

        let (Some(resource), Some(reference)) = (&matched.params, &binding.params) else {
            return Ok(vec![None]);
        };
        let loaded = resource.load(&self.source.objects, reference, &self.request.attributes.namespace).await;
        Ok(loaded.map_err(misconfigured)?.into_iter().map(Some).collect())
    }

    async fn matches(&self, constraints: &Result<Constraints, String>) -> Result<Option<Invocation>, String> {
        let constraints = constraints.as_ref().map_err(Clone::clone)?;
        self.matcher.matches(constraints, self.object).await.map_err(|status| status.message)
    }

    /// Evaluates a policy's match conditions. Under `failurePolicy: Ignore`, a failure is returned as `false`.
    pub(super) async fn conditions_hold(
        &mut self,
        policy: &Policy<E>,
        view: &View,
        params: Option<&Value>,
    ) -> Result<bool, String> {
        let Some(conditions) = policy.conditions() else { return Ok(true) };

        let (verdict, elapsed) = self.timed(|| conditions.verdict(&view.input_for_conditions(params))).await;
        if let Some(metrics) = self.source.metrics.get() {
            let labels = [policy.name.as_str(), "policy", "validate", operation_name(self.request.operation)];
            metrics.record(labels, &verdict, elapsed);
        }

        match verdict {
            Verdict::Matched => Ok(true),
            Verdict::Failed { message, .. } if !policy.fails_open => Err(message),
            Verdict::Excluded | Verdict::Failed { .. } => Ok(false),
        }
    }

    /// Runs an evaluation and returns its result and duration. Afterwards, the task may yield to other requests.
    pub(super) async fn timed<T>(&mut self, evaluate: impl FnOnce() -> T) -> (T, Duration) {
        let started = self.source.clock.monotonic();
        let outcome = evaluate();
        let elapsed = self.source.clock.monotonic().saturating_sub(started);

        self.inputs.yield_if_due(elapsed).await;
        (outcome, elapsed)
    }

    /// Returns the `namespaceObject` of expressions, which `select_fields` builds once from the stored Namespace.
    ///
    /// It is `None` for cluster-scoped objects, including Namespaces themselves.
    pub(super) async fn namespace_object(
        &mut self,
        select_fields: fn(&Value) -> Value,
    ) -> Result<Option<Arc<Value>>, Status> {
        let attributes = self.request.attributes;
        let is_namespace = attributes.group.is_empty() && attributes.resource == "namespaces";
        if is_namespace || attributes.namespace.is_empty() {
            return Ok(None);
        }

        if self.namespace_object.is_none() {
            let namespace = select_fields(self.matcher.namespace().await?);
            self.namespace_object = Some(Arc::new(to_json_form(&namespace)));
        }
        Ok(self.namespace_object.clone())
    }
}
