//! Prepares a request for CEL expressions, once for all webhooks or policies that match it as the same kind.

use std::sync::Arc;
use std::time::Duration;

use coffer_auth::ports::{Admission, Authorizer};
use coffer_lang::cel::value::Value as CelValue;
use coffer_types::Value;
use coffer_types::meta::{GroupVersionKind, Meta as _};
use coffer_types::patch::to_json_form;

use super::authorizer;
use super::evaluation::Input;
use crate::request::admission_request;
use crate::rule::Invocation;

/// How long one request may evaluate expressions before it yields the thread to other tasks.
const TIME_SLICE: Duration = Duration::from_millis(2);

/// Builds and caches the data that CEL expressions see of one request, as one [`View`] for each matched kind. It also
/// tracks how long the expressions have run.
pub(crate) struct Inputs<'a> {
    request: &'a Admission<'a>,
    authorizer: &'a Arc<dyn Authorizer>,
    views: Vec<Arc<View>>,
    /// The time spent on evaluation since the request last yielded.
    busy: Duration,
}

/// A request as CEL expressions see it: its objects are converted to the kind that the policy or webhook matched, and
/// to the form that they have in JSON.
pub(crate) struct View {
    invocation: Invocation,
    object: Option<Value>,
    old: Option<Value>,
    request: Value,
    /// `request` with the resource that the client used, if an equivalent resource has matched instead.
    original_request: Option<Value>,
    authorizer: [CelValue<'static>; 2],
    is_secret: bool,
}

impl<'a> Inputs<'a> {
    pub(crate) fn new(request: &'a Admission<'a>, authorizer: &'a Arc<dyn Authorizer>) -> Self {
        Self { request, authorizer, views: Vec::new(), busy: Duration::ZERO }
    }

    /// Returns the request as expressions see it, converted to the resource and kind that a policy or webhook matched.
    /// `object` may be in any version, and the call fails if its conversion does.
    pub(crate) async fn view(
        &mut self,
        invocation: &Invocation,
        object: Option<&Value>,
    ) -> Result<Arc<View>, String> {
        if let Some(view) = self.views.iter().find(|view| view.invocation == *invocation) {
            return Ok(Arc::clone(view));
        }

        let request = self.request;
        let kind = &invocation.kind;
        let mut object = convert(object, request, kind).await?;
        let old = convert(request.old, request, kind).await?;
        if let Some(object) = &mut object {
            restore_status(object, request, kind);
        }

        let attributes = request.attributes;
        let requested = [&attributes.group, &attributes.version, &attributes.resource];
        let original_request = (invocation.resource.each_ref() != requested).then(|| {
            admission_request(
                &Invocation { resource: requested.map(Clone::clone), kind: kind.clone() },
                request,
            )
        });

        let view = Arc::new(View {
            invocation: invocation.clone(),
            object,
            old,
            request: admission_request(invocation, request),
            original_request,
            authorizer: authorizer::variables(self.authorizer, request),
            is_secret: attributes.group.is_empty() && attributes.resource == "secrets",
        });
        self.views.push(Arc::clone(&view));
        Ok(view)
    }

    /// Discards the cached conversions of the request's objects. The caller must do so after a mutation has changed the
    /// object.
    pub(crate) fn invalidate(&mut self) {
        self.views.clear();
    }

    /// Adds the duration of an evaluation, and yields to other tasks once the time slice is used up.
    ///
    /// Budgets limit each evaluation, but nothing limits their number. Yielding lets the server cancel a request
    /// that has timed out or whose client has disconnected.
    pub(crate) async fn yield_if_due(&mut self, elapsed: Duration) {
        self.busy += elapsed;
        if TIME_SLICE < self.busy {
            self.busy = Duration::ZERO;
            tokio::task::yield_now().await;
        }
    }
}

/// Converts an object to the version of `kind`, in the form that it has in JSON.
async fn convert(
    object: Option<&Value>,
    request: &Admission<'_>,
    kind: &GroupVersionKind,
) -> Result<Option<Value>, String> {
    let Some(object) = object else { return Ok(None) };
    if object.api_version() == kind.api_version() {
        return Ok(Some(to_json_form(object)));
    }
    Ok(Some(to_json_form(&request.context.forms.convert(object, kind).await?)))
}

/// Gives an object without a status its kind's empty status. Coffer removes a status that it resets, whereas
/// upstream's expressions see Go's zero value.
fn restore_status(object: &mut Value, request: &Admission<'_>, kind: &GroupVersionKind) {
    if object.get("status").is_some() {
        return;
    }

    let mut empty = Value::object();
    empty.set_type(&kind.api_version(), &kind.kind);
    if let Ok((mut zero, _)) = request.context.forms.decode(&empty, kind)
        && let Some(status) = zero.remove(&["status"])
    {
        object.set(&["status"], status);
    }
}

impl View {
    /// Returns the input of a policy's expressions, given their `namespaceObject` and `params`.
    pub(crate) fn input<'v>(&'v self, namespace: Option<&'v Value>, params: Option<&'v Value>) -> Input<'v> {
        let is_secret = |params: &Value| (params.api_version(), params.kind()) == ("v1", "Secret");
        Input {
            object: self.object.as_ref(),
            old: self.old.as_ref(),
            request: &self.request,
            namespace,
            params,
            authorizer: self.authorizer.clone(),
            has_secret: self.is_secret || params.is_some_and(is_secret),
        }
    }

    /// Returns the input of match conditions, which see no `namespaceObject` and always the client's own resource.
    pub(crate) fn input_for_conditions<'v>(&'v self, params: Option<&'v Value>) -> Input<'v> {
        Input { request: self.original_request.as_ref().unwrap_or(&self.request), ..self.input(None, params) }
    }
}
