//! Connects the `authorizer` variable of CEL expressions to the server's authorizer.

use std::sync::Arc;

use coffer_auth::authz::Selectors;
use coffer_auth::ports::{Admission, Attributes, Authorizer, Decision, UserInfo};
use coffer_lang::cel::libraries::authorizer::{self, Asked, User, Verdict};
use coffer_lang::cel::value::Value as CelValue;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::runtime::{Handle, RuntimeFlavor};

/// Builds the values of `authorizer` and `authorizer.requestResource` for one request.
pub(super) fn variables(server: &Arc<dyn Authorizer>, request: &Admission<'_>) -> [CelValue<'static>; 2] {
    let attributes = request.attributes;
    let blocking =
        Arc::new(BlockingAuthorizer { authorizer: Arc::clone(server), requester: attributes.user.clone() });

    let user = User {
        name: attributes.user.name.clone(),
        uid: attributes.user.uid.clone(),
        groups: attributes.user.groups.clone(),
        extra: attributes.user.extra.iter().map(|(key, values)| (key.clone(), values.clone())).collect(),
    };
    let resource = authorizer::Resource {
        group: attributes.group.clone(),
        resource: attributes.resource.clone(),
        subresource: attributes.subresource.clone(),
        namespace: attributes.namespace.clone(),
        name: request.context.name.to_owned(),
        ..authorizer::Resource::default()
    };

    [
        authorizer::authorizer_value(blocking.clone(), user.clone()),
        authorizer::resource_check_value(blocking, user, resource),
    ]
}

/// Gives expressions, which are evaluated synchronously, access to the asynchronous authorizer.
struct BlockingAuthorizer {
    authorizer: Arc<dyn Authorizer>,
    requester: UserInfo,
}

impl BlockingAuthorizer {
    /// Returns the user whose access is checked: the requester, unless the expression names a service account.
    fn subject(&self, user: &User) -> UserInfo {
        if user.name == self.requester.name {
            return self.requester.clone();
        }
        UserInfo {
            name: user.name.clone(),
            uid: user.uid.clone(),
            groups: user.groups.clone(),
            extra: user.extra.iter().cloned().collect(),
        }
    }
}

impl authorizer::Authorizer for BlockingAuthorizer {
    fn authorize(&self, user: &User, check: &Asked) -> Verdict {
        let mut attributes = Attributes { user: self.subject(user), ..Attributes::default() };
        let mut selectors = Selectors::default();
        match check {
            Asked::Path { path, verb } => {
                attributes.path.clone_from(path);
                attributes.verb.clone_from(verb);
            }
            Asked::Resource(resource, verb) => {
                selectors = Selectors::parse(&resource.field_selector, &resource.label_selector);
                attributes = Attributes {
                    resource_request: true,
                    verb: verb.clone(),
                    group: resource.group.clone(),
                    version: "*".to_owned(),
                    resource: resource.resource.clone(),
                    subresource: resource.subresource.clone(),
                    namespace: resource.namespace.clone(),
                    name: resource.name.clone(),
                    selected_node: selectors.node().to_owned(),
                    ..attributes
                };
            }
        }

        match block_on(self.authorizer.authorize_selected(&attributes, &selectors)) {
            Some((Decision::Allow(reason), error)) => Verdict { allowed: true, reason, error },
            Some((Decision::Deny(reason) | Decision::NoOpinion(reason), error)) => {
                Verdict { allowed: false, reason, error }
            }
            None => Verdict { error: Some("the decision takes too long".to_owned()), ..Verdict::default() },
        }
    }
}

/// Waits for a decision, or returns `None` if that would block a single-threaded runtime.
///
/// Most decisions are immediate. For a call to a webhook, the runtime moves its other tasks off this thread.
fn block_on<T>(mut decision: BoxFuture<'_, T>) -> Option<T> {
    if let Some(ready) = (&mut decision).now_or_never() {
        return Some(ready);
    }

    let runtime = Handle::try_current().ok()?;
    let can_block = runtime.runtime_flavor() == RuntimeFlavor::MultiThread;
    can_block.then(|| tokio::task::block_in_place(|| runtime.block_on(decision)))
}
