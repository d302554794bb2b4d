//! The stored policies and bindings of one kind, and which of them are about a request.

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
use crate::followed::Followed;
use crate::forbid;
use crate::matching::{Constraints, Matcher, is_exempt_from_policies};
use crate::rule::{Invocation, name_of};

/// Follows policies and bindings.
pub(super) struct Source<E> {
    objects: Arc<dyn Objects>,
    clock: Arc<dyn Clock>,
    /// Whom expressions ask.
    authorizer: Arc<dyn Authorizer>,
    pub(super) policies: Arc<Followed<Policy<E>>>,
    pub(super) bindings: Arc<Followed<Binding>>,
    metrics: OnceLock<ConditionMetrics>,
}

/// Policies and bindings at one moment, each in the order of their names.
pub(super) struct Stored<E> {
    policies: Arc<[Arc<Policy<E>>]>,
    bindings: Arc<[Arc<Binding>]>,
}

impl<E> Stored<E> {
    /// The policies that have bindings, with those.
    pub(super) fn bound(&self) -> Vec<(&Policy<E>, Vec<&Binding>)> {
        let mut all: Vec<_> = self.policies.iter().map(|policy| (&**policy, Vec::new())).collect();
        for binding in &*self.bindings {
            if let Ok(place) = self.policies.binary_search_by(|policy| policy.name.cmp(&binding.policy)) {
                all[place].1.push(&**binding);
            }
        }
        all.retain(|(_, bindings)| !bindings.is_empty());
        all
    }
}

impl<E: Evaluator> Source<E> {
    pub(super) fn new(
        objects: Arc<dyn Objects>,
        clock: Arc<dyn Clock>,
        authorizer: Arc<dyn Authorizer>,
    ) -> Self {
        let [policies, bindings] = E::RESOURCES.map(|plural| GroupResource::new(GROUP, plural));
        let policies =
            Followed::new(policies, objects.clone(), clock.clone(), |one, _| vec![Arc::new(Policy::of(one))]);
        let bindings = Followed::new(bindings, objects.clone(), clock.clone(), |one, _| {
            vec![Arc::new(Binding::of(one))]
        });
        let (policies, bindings) = (Arc::new(policies), Arc::new(bindings));
        Self { objects, clock, authorizer, policies, bindings, metrics: OnceLock::new() }
    }

    pub(super) fn start(&self, startup: &Startup) {
        self.metrics.get_or_init(|| ConditionMetrics::new(&startup.metrics));
        tokio::spawn(Arc::clone(&self.policies).follow(startup.stop.clone()));
        tokio::spawn(Arc::clone(&self.bindings).follow(startup.stop.clone()));
    }

    pub(super) async fn caught_up(&self, written: &GroupResource) {
        match E::RESOURCES.map(|plural| written.resource == plural) {
            [true, _] => self.policies.caught_up().await,
            [_, true] => self.bindings.caught_up().await,
            _ => {}
        }
    }

    /// What may be about a request; `None` when nothing can.
    pub(super) async fn stored(
        &self,
        request: &Admission<'_>,
        object: Option<&Value>,
    ) -> Result<Option<Stored<E>>, Status> {
        if is_exempt_from_policies(request) {
            return Ok(None);
        }
        let unready = || forbid(request, object, "not yet ready to handle request");
        let bindings = self.bindings.items().await.ok_or_else(unready)?;
        if bindings.is_empty() {
            return Ok(None);
        }
        Ok(Some(Stored { policies: self.policies.items().await.ok_or_else(unready)?, bindings }))
    }
}

/// A request that policies are held against.
pub(super) struct Selection<'a, E> {
    source: &'a Source<E>,
    pub(super) request: &'a Admission<'a>,
    /// The object as it came: what policies change has no bearing on which of them match.
    pub(super) object: Option<&'a Value>,
    pub(super) inputs: Inputs<'a>,
    matcher: Matcher<'a>,
    namespace: Option<Arc<Value>>,
}

/// A policy that is about the request.
pub(super) struct Matched {
    pub(super) invocation: Invocation,
    params: Option<ParamResource>,
}

impl<'a, E: Evaluator> Selection<'a, E> {
    pub(super) fn new(source: &'a Source<E>, request: &'a Admission<'a>, object: Option<&'a Value>) -> Self {
        let (inputs, matcher) =
            (Inputs::new(request, &source.authorizer), Matcher::new(&source.objects, request));
        Self { source, request, object, inputs, matcher, namespace: None }
    }

    /// As what a policy is about the request, if it is. The error says what is wrong with the policy.
    pub(super) async fn policy(&self, policy: &Policy<E>) -> Result<Option<Matched>, String> {
        let wrong = |why| format!("failed to configure policy: {why}");
        let Some(invocation) = self.matches(&policy.constraints).await.map_err(wrong)? else {
            return Ok(None);
        };
        let params = policy.param_kind.as_ref().map(|kind| ParamResource::find(&*self.source.objects, kind));
        Ok(Some(Matched { invocation, params: params.transpose().map_err(wrong)? }))
    }

    /// The parameters of each evaluation that a binding asks for. The error says what is wrong with the binding.
    pub(super) async fn binding(
        &self,
        matched: &Matched,
        binding: &Binding,
    ) -> Result<Vec<Option<Value>>, String> {
        let wrong = |why| format!("failed to configure binding: {why}");
        if let Some(constraints) = &binding.constraints
            && self.matches(constraints).await.map_err(wrong)?.is_none()
        {
            return Ok(Vec::new());
        }
        let (Some(resource), Some(wanted)) = (&matched.params, &binding.params) else {
            return Ok(vec![None]);
        };
        let found = resource.collect(&self.source.objects, wanted, &self.request.attributes.namespace).await;
        Ok(found.map_err(wrong)?.into_iter().map(Some).collect())
    }

    async fn matches(&self, constraints: &Result<Constraints, String>) -> Result<Option<Invocation>, String> {
        let constraints = constraints.as_ref().map_err(Clone::clone)?;
        self.matcher.matches(constraints, self.object).await.map_err(|status| status.message)
    }

    /// Whether the match conditions of a policy hold. An error is one that the policy does not ignore.
    pub(super) async fn conditions(
        &mut self,
        policy: &Policy<E>,
        view: &View,
        params: Option<&Value>,
    ) -> Result<bool, String> {
        let Some(conditions) = policy.conditions() else { return Ok(true) };
        let (verdict, elapsed) = self.timed(|| conditions.verdict(&view.seen_by_conditions(params))).await;
        if let Some(metrics) = self.source.metrics.get() {
            metrics.note(
                [&policy.name, "policy", "validate", name_of(self.request.operation)],
                &verdict,
                elapsed,
            );
        }
        match verdict {
            Verdict::Unknown(_, why) if !policy.fails_open => Err(why),
            verdict => Ok(verdict == Verdict::Asked),
        }
    }

    /// Evaluates something, and tells how long that took.
    pub(super) async fn timed<T>(&mut self, evaluate: impl FnOnce() -> T) -> (T, Duration) {
        let started = self.source.clock.monotonic();
        let outcome = evaluate();
        let elapsed = self.source.clock.monotonic().saturating_sub(started);
        self.inputs.took(elapsed).await;
        (outcome, elapsed)
    }

    /// `namespaceObject`, with what `shown` leaves of it; made once. A namespace is in none.
    pub(super) async fn namespace(
        &mut self,
        shown: fn(&Value) -> Value,
    ) -> Result<Option<Arc<Value>>, Status> {
        let attributes = self.request.attributes;
        let is_namespace = attributes.group.is_empty() && attributes.resource == "namespaces";
        if self.namespace.is_none() && !attributes.namespace.is_empty() && !is_namespace {
            self.namespace = Some(Arc::new(to_json_form(&shown(self.matcher.namespace().await?))));
        }
        Ok(self.namespace.clone())
    }
}
