//! Calls the validating webhooks concurrently, all on the same final object.

use std::sync::Arc;

use coffer_auth::ports::Admission;
use coffer_types::{Status, Value};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;

use super::Webhooks;
use super::call::encode;
use super::hook::Hook;
use super::matching::HookMatcher;
use super::review::{Encoded, EncodedObjects};
use crate::rule::Invocation;

/// A webhook that matches the request, with the objects in the kind that it receives.
struct PreparedCall<'h> {
    hook: &'h Hook,
    invocation: Invocation,
    objects: EncodedObjects,
}

impl Webhooks {
    /// Calls all matching webhooks and waits for every one. As upstream, the first rejection to arrive is returned.
    pub(super) async fn validate_with(
        &self,
        hooks: &[Arc<Hook>],
        request: &Admission<'_>,
        object: Option<&Value>,
        warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        let calls = self.prepare_calls(hooks, request, object).await?;
        let mut warnings_by_call = vec![Vec::new(); calls.len()];

        let mut pending: FuturesUnordered<_> = calls
            .into_iter()
            .enumerate()
            .map(|(index, PreparedCall { hook, invocation, objects })| async move {
                let mut warnings = Vec::new();
                let started = self.clock.monotonic();
                let outcome = self.call(hook, &invocation, request, objects, &mut warnings).await;
                let elapsed = self.clock.monotonic().saturating_sub(started);
                (index, self.apply_failure_policy(hook, index, request, outcome.map(drop), elapsed), warnings)
            })
            .collect();

        let mut result = Ok(());
        while let Some((index, call_result, call_warnings)) = pending.next().await {
            warnings_by_call[index] = call_warnings;
            result = result.and(call_result);
        }

        // Warnings keep the order of the configurations, whichever webhook responded first.
        warnings.extend(warnings_by_call.into_iter().flatten());
        result
    }

    /// Selects the matching webhooks, and encodes the objects once for each kind that they receive.
    async fn prepare_calls<'h>(
        &self,
        hooks: &'h [Arc<Hook>],
        request: &Admission<'_>,
        object: Option<&Value>,
    ) -> Result<Vec<PreparedCall<'h>>, Status> {
        let mut matcher = HookMatcher::new(self, request);
        let mut calls: Vec<PreparedCall<'h>> = Vec::new();
        for hook in hooks {
            let Some(invocation) = matcher.matches(hook, object).await? else { continue };

            let objects = match calls.iter().find(|earlier| earlier.invocation.kind == invocation.kind) {
                Some(earlier) => earlier.objects.clone(),
                None => EncodedObjects {
                    object: convert_and_encode(request, object, &invocation).await?,
                    old: convert_and_encode(request, request.old, &invocation).await?,
                },
            };
            calls.push(PreparedCall { hook, invocation, objects });
        }
        Ok(calls)
    }
}

async fn convert_and_encode(
    request: &Admission<'_>,
    object: Option<&Value>,
    invocation: &Invocation,
) -> Result<Encoded, Status> {
    let forms = request.context.forms;
    match object {
        Some(object) if invocation.kind != *forms.kind() => {
            let converted = forms.convert(object, &invocation.kind).await.map_err(Status::internal)?;
            encode(request, Some(&converted), invocation)
        }
        _ => encode(request, object, invocation),
    }
}
