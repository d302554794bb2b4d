//! Decides which webhooks are called for a request, by their rules, selectors and match conditions.

use coffer_auth::ports::Admission;
use coffer_types::{Status, Value};

use super::Webhooks;
use super::hook::Hook;
use crate::expressions::conditions::Verdict;
use crate::expressions::inputs::Inputs;
use crate::matching::Matcher;
use crate::rule::{Invocation, operation_name};

/// Matches one request against any number of webhooks.
pub(super) struct HookMatcher<'a> {
    webhooks: &'a Webhooks,
    request: &'a Admission<'a>,
    matcher: Matcher<'a>,
    pub(super) inputs: Inputs<'a>,
}

impl<'a> HookMatcher<'a> {
    pub(super) fn new(webhooks: &'a Webhooks, request: &'a Admission<'a>) -> Self {
        Self {
            webhooks,
            request,
            matcher: Matcher::new(&webhooks.objects, request),
            inputs: Inputs::new(request, &webhooks.authorizer),
        }
    }

    /// Returns the resource and kind with which a webhook is called for the current object, or `None` to skip it.
    pub(super) async fn matches(
        &mut self,
        hook: &Hook,
        object: Option<&Value>,
    ) -> Result<Option<Invocation>, Status> {
        let Some(invocation) = self.matcher.matches(&hook.constraints, object).await? else {
            return Ok(None);
        };
        Ok(self.conditions_hold(hook, &invocation, object).await?.then_some(invocation))
    }

    /// Evaluates a webhook's match conditions. If they fail, the webhook's `failurePolicy` skips it or
    /// rejects the request.
    async fn conditions_hold(
        &mut self,
        hook: &Hook,
        invocation: &Invocation,
        object: Option<&Value>,
    ) -> Result<bool, Status> {
        let Self { webhooks, request, .. } = *self;
        let Some(conditions) = &hook.conditions else { return Ok(true) };
        let view = self.inputs.view(invocation, object).await.map_err(Status::internal)?;

        let started = webhooks.clock.monotonic();
        let verdict = conditions.verdict(&view.input_for_conditions(None));
        let elapsed = webhooks.clock.monotonic().saturating_sub(started);

        if let Some(metrics) = webhooks.metrics.get() {
            let labels =
                [hook.name.as_str(), "webhook", webhooks.phase.label(), operation_name(request.operation)];
            metrics.conditions.record(labels, &verdict, elapsed);
        }
        self.inputs.yield_if_due(elapsed).await;

        match verdict {
            Verdict::Matched => Ok(true),
            Verdict::Excluded => Ok(false),
            Verdict::Failed { .. } if hook.fails_open => Ok(false),
            Verdict::Failed { message, .. } => {
                let attributes = request.attributes;
                Err(Status::forbidden(&attributes.group, &attributes.resource, request.context.name, message))
            }
        }
    }
}
