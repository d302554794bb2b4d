//! Calls one admission webhook, and applies its failure policy to the outcome.

use std::time::Duration;

use coffer_auth::ports::Admission;
use coffer_types::go::quote::go_quote as quote;
use coffer_types::{Status, Value, random};

use super::hook::{Hook, SideEffects};
use super::metrics::Rejection;
use super::review::{self, Encoded, EncodedObjects, Response, ResponseError};
use super::{Phase, Webhooks};
use crate::rule::{Invocation, operation_name};

/// The code under which metrics count a call that allowed the request.
const ALLOWED: u32 = 200;
/// The code under which metrics count a call that got no response, or a 2xx response that is unusable.
pub(super) const UNAVAILABLE: u32 = 503;

/// The reason why a call to an admission webhook did not allow the request.
#[derive(Debug)]
pub(super) enum Failure {
    /// The call failed or its response was unusable, so the webhook's `failurePolicy` decides. `code` is for metrics.
    Calling { message: String, code: u32 },
    /// The webhook denied the request.
    Denied(Status),
    /// The server rejects the request with this status, regardless of the `failurePolicy`.
    Fatal(Status),
}

impl Failure {
    pub(super) fn calling(message: impl Into<String>, code: u32) -> Self {
        Self::Calling { message: message.into(), code }
    }

    /// Builds the failure that rejects the request with a 500 status.
    pub(super) fn internal(error: impl std::fmt::Display) -> Self {
        Self::Fatal(Status::internal(error))
    }
}

impl Webhooks {
    /// Sends an AdmissionReview to a webhook, and returns the response if it allows the request.
    ///
    /// The response's warnings and audit annotations are recorded even if it denies the request.
    pub(super) async fn call(
        &self,
        hook: &Hook,
        invocation: &Invocation,
        request: &Admission<'_>,
        objects: EncodedObjects,
        warnings: &mut Vec<String>,
    ) -> Result<Response, Failure> {
        if request.dry_run {
            check_supports_dry_run(hook)?;
        }
        let Some(version) = hook.review_version else {
            let message = "could not create admission objects: webhook does not accept known AdmissionReview versions (v1, v1beta1)";
            return Err(Failure::calling(message, 400));
        };
        let uid = random::uuid(&*self.random).map_err(Failure::internal)?;
        let client = (*hook.client)
            .as_ref()
            .map_err(|error| Failure::calling(format!("could not get REST client: {error}"), 500))?;

        // Send the review and parse the response. A failure's code is the HTTP status that is recorded for the call.
        let call_failed =
            |cause: &str, code: u32| Failure::calling(format!("failed to call webhook: {cause}"), code);
        let body = review::encode_request(version, &uid, invocation, request, objects);
        let bytes = client
            .post(body, self.timeout(hook, request))
            .await
            .map_err(|error| call_failed(&error.text, error.code.map_or(UNAVAILABLE, u32::from)))?;
        let response =
            review::parse_response(version, self.phase, &uid, &bytes).map_err(|error| match error {
                ResponseError::Undecodable(cause) => call_failed(&cause, UNAVAILABLE),
                ResponseError::Invalid(cause) => {
                    Failure::calling(format!("received invalid webhook response: {cause}"), UNAVAILABLE)
                }
            })?;

        warnings.extend(response.warnings.iter().cloned());
        for (key, value) in response.audit_annotations.as_object().into_iter().flatten() {
            let value = value.as_str().unwrap_or_default();
            request.context.trail.annotate(format_args!("{}/{key}", hook.name), || value.to_owned());
        }

        if !response.allowed {
            return Err(Failure::Denied(review::denial_status(&hook.name, response.status.as_ref())));
        }
        Ok(response)
    }

    /// Returns the webhook's timeout, or the time until the request's deadline if that is shorter.
    fn timeout(&self, hook: &Hook, request: &Admission<'_>) -> Duration {
        let remaining =
            request.context.deadline.map(|deadline| deadline.saturating_sub(self.clock.monotonic()));
        remaining.map_or(hook.timeout, |remaining| remaining.min(hook.timeout))
    }

    /// Returns the key of the audit annotation for a call to the webhook at `index`. Its `round` is 1 if the webhook is
    /// called again after a mutation, and otherwise 0.
    pub(super) fn audit_key(&self, request: &Admission<'_>, index: usize) -> String {
        let phase = if self.phase == Phase::Mutating { "mutation" } else { "validating" };
        let round = u8::from(request.context.reinvocation.is_second());
        format!("{phase}.webhook.admission.k8s.io/round_{round}_index_{index}")
    }

    /// Decides whether the outcome of a call rejects the request, and records the call in the metrics.
    ///
    /// `index` identifies the webhook in audit annotations.
    pub(super) fn apply_failure_policy(
        &self,
        hook: &Hook,
        index: usize,
        request: &Admission<'_>,
        outcome: Result<(), Failure>,
        elapsed: Duration,
    ) -> Result<(), Status> {
        let (code, rejection, result) = match outcome {
            Ok(()) => (ALLOWED, None, Ok(())),
            Err(Failure::Calling { message, code }) if hook.fails_open => {
                self.record_failing_open(hook, index, request, &message);
                (code, None, Ok(()))
            }
            Err(Failure::Calling { message, code }) => {
                tracing::warn!(webhook = hook.name, why = message, "failed calling webhook, failing closed");
                let status =
                    Status::internal(format!("failed calling webhook {}: {message}", quote(&hook.name)));
                (code, Some(Rejection::Calling), Err(status))
            }
            Err(Failure::Denied(status)) => (u32::from(status.code), Some(Rejection::Denied), Err(status)),
            Err(Failure::Fatal(status)) => (0, Some(Rejection::Internal), Err(status)),
        };

        if let Some(metrics) = self.metrics.get() {
            let labels = [hook.name.as_str(), self.phase.label(), operation_name(request.operation)];
            metrics.record_call(labels, code, rejection, elapsed);
        }
        result
    }

    /// Reports an ignored failure in the log, the metrics and the audit event.
    fn record_failing_open(&self, hook: &Hook, index: usize, request: &Admission<'_>, message: &str) {
        tracing::warn!(webhook = hook.name, why = message, "failed calling webhook, failing open");
        if let Some(metrics) = self.metrics.get() {
            metrics.record_failing_open(&hook.name, self.phase.label());
        }

        let key = self.audit_key(request, index);
        request.context.trail.annotate(format_args!("failed-open.{key}"), || hook.name.clone());
    }
}

fn check_supports_dry_run(hook: &Hook) -> Result<(), Failure> {
    match hook.side_effects {
        SideEffects::NoneOnDryRun => Ok(()),
        SideEffects::Unspecified => Err(Failure::calling("Webhook SideEffects is nil", 400)),
        SideEffects::Possible => {
            let message = format!("admission webhook {} does not support dry run", quote(&hook.name));
            Err(Failure::Fatal(Status::bad_request(message)))
        }
    }
}

/// Encodes an object for an AdmissionReview. The object must already be of the invocation's kind.
pub(super) fn encode(
    request: &Admission<'_>,
    object: Option<&Value>,
    invocation: &Invocation,
) -> Result<Encoded, Status> {
    let Some(object) = object else { return Ok(Encoded::null()) };
    let bytes = request.context.forms.encode(object, &invocation.kind).map_err(Status::internal)?;
    Ok(Encoded::new(bytes))
}
