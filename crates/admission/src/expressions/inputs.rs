//! What expressions see of a request, made once for all webhooks or policies that see it as the same kind.

use std::sync::Arc;
use std::time::Duration;

use coffer_auth::ports::{Admission, Authorizer};
use coffer_lang::cel::libraries::authorizer;
use coffer_lang::cel::value::Value as CelValue;
use coffer_types::Value;
use coffer_types::meta::{GroupVersionKind, Meta as _};
use coffer_types::patch::to_json_form;

use super::asker::{Asker, resource_of, user_of};
use super::evaluation::Seen;
use crate::request::told;
use crate::rule::Invocation;

/// How long a request evaluates before others get the thread.
const TURN: Duration = Duration::from_millis(2);

/// The views of one request.
pub(crate) struct Inputs<'a> {
    request: &'a Admission<'a>,
    authorizer: &'a Arc<dyn Authorizer>,
    views: Vec<Arc<View>>,
    /// How long was evaluated since others had their turn.
    busy: Duration,
}

/// A request as one kind; objects are in JSON's form.
pub(crate) struct View {
    invocation: Invocation,
    object: Option<Value>,
    old: Option<Value>,
    request: Value,
    /// With the resource that was asked for, where another one has matched.
    own_request: Option<Value>,
    asked: [CelValue<'static>; 2],
    secret: bool,
}

impl<'a> Inputs<'a> {
    pub(crate) fn new(request: &'a Admission<'a>, authorizer: &'a Arc<dyn Authorizer>) -> Self {
        Self { request, authorizer, views: Vec::new(), busy: Duration::ZERO }
    }

    /// The request with `object`, which may be in any version, as it has matched. Fails when a conversion does.
    pub(crate) async fn view(
        &mut self,
        invocation: &Invocation,
        object: Option<&Value>,
    ) -> Result<Arc<View>, String> {
        if let Some(view) = self.views.iter().find(|view| view.invocation == *invocation) {
            return Ok(Arc::clone(view));
        }
        let (request, kind) = (self.request, &invocation.kind);
        let (attributes, api_version) = (request.attributes, kind.api_version());
        let mut objects = [None, None];
        for (seen, object) in objects.iter_mut().zip([object, request.old]) {
            *seen = match object {
                Some(object) if object.api_version() == api_version => Some(to_json_form(object)),
                Some(object) => Some(to_json_form(&request.context.forms.convert(object, kind).await?)),
                None => None,
            };
        }
        let [mut object, old] = objects;
        if let Some(object) = &mut object {
            restore_status(object, request, kind);
        }
        let own = [&attributes.group, &attributes.version, &attributes.resource];
        let (asker, user) = (Arc::new(Asker::new(self.authorizer, attributes)), user_of(attributes));
        let view = Arc::new(View {
            invocation: invocation.clone(),
            object,
            old,
            request: told(invocation, request),
            own_request: (invocation.resource.each_ref() != own)
                .then(|| told(&Invocation { resource: own.map(Clone::clone), kind: kind.clone() }, request)),
            asked: [
                authorizer::authorizer_value(asker.clone(), user.clone()),
                authorizer::resource_check_value(asker, user, resource_of(request)),
            ],
            secret: attributes.group.is_empty() && attributes.resource == "secrets",
        });
        self.views.push(Arc::clone(&view));
        Ok(view)
    }

    /// The object is another one from now on.
    pub(crate) fn changed(&mut self) {
        self.views.clear();
    }

    /// Notes the time of an evaluation, and lets others run now and then. Budgets bound each evaluation and nothing
    /// bounds their number: here a request whose time is up, or whose client has gone, ends.
    pub(crate) async fn took(&mut self, elapsed: Duration) {
        self.busy += elapsed;
        if TURN < self.busy {
            self.busy = Duration::ZERO;
            tokio::task::yield_now().await;
        }
    }
}

/// A status that was reset is gone from our tree, and is an empty struct of Go's.
fn restore_status(object: &mut Value, request: &Admission<'_>, kind: &GroupVersionKind) {
    if object.get("status").is_none() {
        let mut empty = Value::object();
        empty.set_type(&kind.api_version(), &kind.kind);
        let zero = request.context.forms.decode(&empty, kind).ok();
        if let Some(status) = zero.and_then(|(mut zero, _)| zero.remove(&["status"])) {
            object.set(&["status"], status);
        }
    }
}

impl View {
    /// What an expression sees, with a policy's parameters if there are any.
    pub(crate) fn seen<'v>(&'v self, namespace: Option<&'v Value>, params: Option<&'v Value>) -> Seen<'v> {
        let is_secret = |params: &Value| (params.api_version(), params.kind()) == ("v1", "Secret");
        Seen {
            object: self.object.as_ref(),
            old: self.old.as_ref(),
            request: &self.request,
            namespace,
            params,
            asked: self.asked.clone(),
            secret: self.secret || params.is_some_and(is_secret),
        }
    }

    /// Match conditions see no namespace, and the resource of the request whatever it has matched as.
    pub(crate) fn seen_by_conditions<'v>(&'v self, params: Option<&'v Value>) -> Seen<'v> {
        Seen { request: self.own_request.as_ref().unwrap_or(&self.request), ..self.seen(None, params) }
    }
}
