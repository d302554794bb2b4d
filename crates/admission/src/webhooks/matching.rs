//! Which webhooks are asked about a request: what they match, and their conditions.

use coffer_auth::ports::Admission;
use coffer_types::{Status, Value};

use super::Webhooks;
use super::hook::Hook;
use crate::expressions::conditions::Verdict;
use crate::expressions::inputs::Inputs;
use crate::matching::Matcher;
use crate::rule::Invocation;

/// A request that webhooks are chosen for.
pub(super) struct Chooser<'a> {
    webhooks: &'a Webhooks,
    request: &'a Admission<'a>,
    matcher: Matcher<'a>,
    pub(super) inputs: Inputs<'a>,
}

impl<'a> Chooser<'a> {
    pub(super) fn new(webhooks: &'a Webhooks, request: &'a Admission<'a>) -> Self {
        Self {
            webhooks,
            request,
            matcher: Matcher::new(&webhooks.objects, request),
            inputs: Inputs::new(request, &webhooks.authorizer),
        }
    }

    /// How the webhook is asked about the object as it is now, if it is.
    pub(super) async fn choose(
        &mut self,
        hook: &Hook,
        object: Option<&Value>,
    ) -> Result<Option<Invocation>, Status> {
        let Some(invocation) = self.matcher.matches(&hook.constraints, object).await? else {
            return Ok(None);
        };
        if self.by_conditions(hook, &invocation, object).await? {
            return Ok(Some(invocation));
        }
        Ok(None)
    }

    /// Conditions see the object in the version of the webhook.
    async fn by_conditions(
        &mut self,
        hook: &Hook,
        invocation: &Invocation,
        object: Option<&Value>,
    ) -> Result<bool, Status> {
        let request = self.request;
        let Some(conditions) = &hook.conditions else { return Ok(true) };
        let view = self.inputs.view(invocation, object).await.map_err(Status::internal)?;
        let started = self.webhooks.clock.monotonic();
        let verdict = conditions.verdict(&view.seen_by_conditions(None));
        let elapsed = self.webhooks.clock.monotonic().saturating_sub(started);
        self.webhooks.note(hook, request.operation, &verdict, elapsed);
        self.inputs.took(elapsed).await;
        match verdict {
            Verdict::Asked => Ok(true),
            Verdict::Excluded => Ok(false),
            Verdict::Unknown(..) if hook.fails_open => Ok(false),
            Verdict::Unknown(_, why) => {
                let attributes = request.attributes;
                Err(Status::forbidden(&attributes.group, &attributes.resource, request.context.name, why))
            }
        }
    }
}
