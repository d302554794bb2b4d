//! Calls the mutating webhooks in order, each on the result of the previous one.

use std::sync::Arc;

use coffer_auth::ports::{Admission, Forms, UndecodablePatch};
use coffer_types::codec::json;
use coffer_types::go::quote::go_quote as quote;
use coffer_types::meta::{GroupVersionKind, Meta as _};
use coffer_types::{Status, Value, patch};

use super::Webhooks;
use super::call::{Failure, UNAVAILABLE, encode};
use super::hook::Hook;
use super::matching::HookMatcher;
use super::review::{Encoded, EncodedObjects, JSON_PATCH, Response};
use crate::mutated;
use crate::rule::Invocation;

impl Webhooks {
    /// Calls each matching webhook, and replaces `object` with the result of their patches.
    pub(super) async fn mutate_with(
        &self,
        hooks: &[Arc<Hook>],
        request: &Admission<'_>,
        mut object: Option<&mut Value>,
        warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        // The webhooks run a second time if a mutation changed the object. `reinvocation` tracks across both passes
        // which of them are due: `asks` queries that, and `answered` records a call.
        let reinvocation = &request.context.reinvocation.webhooks;
        reinvocation.begin(object.as_deref());

        let mut matcher = HookMatcher::new(self, request);
        let mut working_copy: Option<WorkingCopy<'_>> = None;
        for (index, hook) in hooks.iter().enumerate() {
            let current = working_copy.as_ref().map_or(object.as_deref(), |copy| copy.object.as_ref());
            let Some(invocation) = matcher.matches(hook, current).await? else { continue };
            if !reinvocation.asks(&hook.uid) {
                continue;
            }

            // The patches go to a copy of the object, which is made only once a webhook matches. Convert it to the
            // version that this webhook expects (`invocation.kind`).
            let copy = working_copy
                .get_or_insert_with(|| WorkingCopy::new(request.context.forms, object.as_deref()));
            copy.convert(&invocation.kind, request.old).await.map_err(Status::internal)?;

            let started = self.clock.monotonic();
            let outcome = self.call_and_patch(hook, &invocation, request, copy, warnings).await;
            let elapsed = self.clock.monotonic().saturating_sub(started);

            let changed = matches!(outcome, Ok(true));
            // The next webhook's match conditions must see the patched object.
            matcher.inputs.invalidate();
            reinvocation.answered(&hook.uid, hook.reinvoke_if_needed, changed);
            request.context.trail.annotate(self.audit_key(request, index), || audit_entry(hook, changed));
            self.apply_failure_policy(hook, index, request, outcome.map(drop), elapsed)?;
        }

        // If any webhook has patched the copy, convert it back and let it replace the object.
        if let (Some(object), Some(copy)) = (object.as_deref_mut(), working_copy)
            && copy.is_patched
        {
            mutated::replace(object, copy.into_requested_kind().await?, warnings);
        }
        reinvocation.end(object.as_deref());
        Ok(())
    }

    /// Calls one webhook and applies its patch. Returns whether the object has changed.
    async fn call_and_patch(
        &self,
        hook: &Hook,
        invocation: &Invocation,
        request: &Admission<'_>,
        copy: &mut WorkingCopy<'_>,
        warnings: &mut Vec<String>,
    ) -> Result<bool, Failure> {
        let objects = copy.encode(request, invocation).map_err(Failure::Fatal)?;
        let response = self.call(hook, invocation, request, objects, warnings).await?;
        copy.patch(hook, &response)
    }
}

/// Formats the audit annotation that records whether a webhook changed the object.
fn audit_entry(hook: &Hook, changed: bool) -> String {
    let configuration = quote(hook.configuration());
    let name = quote(&hook.name);
    format!(r#"{{"configuration":{configuration},"webhook":{name},"mutated":{changed}}}"#)
}

/// The object on its way through the webhooks, in the kind that the last webhook received.
struct WorkingCopy<'a> {
    forms: &'a dyn Forms,
    kind: GroupVersionKind,
    /// The object with the patches so far, or `None` if the request is a deletion.
    object: Option<Value>,
    /// The old object converted to `kind`. Until the first conversion, the request's own old object is used.
    old: Option<Value>,
    /// Whether any patch has been applied, even one that changed nothing.
    is_patched: bool,
    /// The JSON of the object and of the old object, which later webhooks reuse until a patch or a conversion outdates
    /// it.
    encoded: Option<Encoded>,
    encoded_old: Option<Encoded>,
}

impl<'a> WorkingCopy<'a> {
    fn new(forms: &'a dyn Forms, object: Option<&Value>) -> Self {
        Self {
            forms,
            kind: forms.kind().clone(),
            object: object.cloned(),
            old: None,
            is_patched: false,
            encoded: None,
            encoded_old: None,
        }
    }

    /// Converts the object and the request's `old` object to `kind`, unless the copy already has that kind.
    async fn convert(&mut self, kind: &GroupVersionKind, old: Option<&Value>) -> Result<(), String> {
        // A patch may have changed the object's own `apiVersion` or `kind`.
        let has_kind =
            |object: &Value| object.api_version() == kind.api_version() && object.kind() == kind.kind;
        if self.kind == *kind && self.object.as_ref().is_none_or(has_kind) {
            return Ok(());
        }

        let convert = async |object: Option<&Value>| match object {
            Some(object) => self.forms.convert(object, kind).await.map(Some),
            None => Ok(None),
        };
        let object = convert(self.object.as_ref()).await?;
        let old = convert(old).await?;

        self.kind = kind.clone();
        self.object = object;
        self.old = old;
        self.encoded = None;
        self.encoded_old = None;
        Ok(())
    }

    /// Returns the patched object in the kind that the client used. As upstream, a conversion error has no prefix.
    async fn into_requested_kind(mut self) -> Result<Value, Status> {
        self.convert(self.forms.kind(), None).await.map_err(Status::plain)?;
        Ok(self.object.unwrap_or_default())
    }

    /// Encodes both objects for the next call, unless their encodings are still current.
    fn encode(&mut self, request: &Admission<'_>, invocation: &Invocation) -> Result<EncodedObjects, Status> {
        let object = match &self.encoded {
            Some(encoded) => encoded.clone(),
            None => encode(request, self.object.as_ref(), invocation)?,
        };
        let old = match &self.encoded_old {
            Some(encoded) => encoded.clone(),
            None => encode(request, self.old.as_ref().or(request.old), invocation)?,
        };

        self.encoded = Some(object.clone());
        self.encoded_old = Some(old.clone());
        Ok(EncodedObjects { object, old })
    }

    /// Applies the patch of a response, if it has one, and fills in defaults.
    ///
    /// Returns whether the patch changed the object.
    fn patch(&mut self, hook: &Hook, response: &Response) -> Result<bool, Failure> {
        let operations = decode_patch(&response.patch).map_err(|error| {
            Failure::calling(format!("received undecodable patch in webhook response: {error}"), UNAVAILABLE)
        })?;
        let Some(operations) = operations else { return Ok(false) };

        let Some(object) = &self.object else {
            return Err(Failure::internal(format!(
                "admission webhook {} attempted to modify the object, which is not supported for this operation",
                quote(&hook.name)
            )));
        };
        let patch_type = response.patch_type.as_deref().unwrap_or_default();
        if patch_type != JSON_PATCH {
            return Err(Failure::calling(format!("unsupported patch type {}", quote(patch_type)), 400));
        }

        let mut document = patch::to_json_form(object);
        patch::json::apply(&mut document, &operations).map_err(Failure::internal)?;
        let (mut patched, _unknown_fields) = self.forms.decode(&document, &self.kind).map_err(|error| {
            // Upstream notices a changed kind only in a later conversion, whose error has no prefix.
            match error {
                UndecodablePatch::OtherKind(message) => Failure::Fatal(Status::plain(message)),
                UndecodablePatch::Invalid(message) => Failure::internal(message),
            }
        })?;

        let changed = patched != *object;
        self.forms.default(&mut patched, &self.kind);
        self.object = Some(patched);
        self.is_patched = true;
        self.encoded = None;
        Ok(changed)
    }
}

/// Decodes a JSON patch, and returns `None` if it has no operations. Errors have the wording of Go's decoder.
fn decode_patch(bytes: &[u8]) -> Result<Option<Value>, String> {
    if bytes.is_empty() {
        return Ok(None);
    }
    let type_error = |found: &Value, go_type: &str| {
        format!("json: cannot unmarshal {} into Go value of type jsonpatch.{go_type}", found.json_kind())
    };

    let patch = json::decode_untyped(bytes).map_err(|error| error.0)?.object;
    let operations = match &patch {
        Value::Null => return Ok(None),
        Value::Array(operations) => operations,
        other => return Err(type_error(other, "Patch")),
    };
    if let Some(invalid) = operations.iter().find(|it| it.as_object().is_none() && !it.is_null()) {
        return Err(type_error(invalid, "Operation"));
    }
    Ok((!operations.is_empty()).then_some(patch))
}
