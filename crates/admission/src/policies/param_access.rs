//! Who gives a policy parameters must be allowed to read them: its messages and mutations can show all of them,
//! and they may be Secrets.

use std::sync::Arc;

use async_trait::async_trait;
use coffer_auth::ports::{
    Admission, Admit, Attributes, Authorizer, Decision, GroupResource, Objects, UserInfo,
};
use coffer_types::meta::{GroupVersionKind, Meta as _};
use coffer_types::validation::field::{FieldError, Path, to_status};
use coffer_types::{Status, Value};

use super::params::ParamResource;
use super::policy::{GROUP, param_kind};

/// The step; upstream has it in its storage.
pub struct ParamAccess {
    objects: Arc<dyn Objects>,
    authorizer: Arc<dyn Authorizer>,
}

#[async_trait]
impl Admit for ParamAccess {
    async fn validate(
        &self,
        request: &Admission<'_>,
        object: Option<&Value>,
        _warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        let Attributes { group, resource, user, .. } = request.attributes;
        let Some(object) = object.filter(|_| group == GROUP) else { return Ok(()) };
        if user.groups.iter().any(|group| group == "system:masters") {
            return Ok(());
        }
        let (field, refusal) = match resource.strip_suffix("policybindings") {
            Some(phase) => ("paramRef", self.of_binding(user, object, phase).await),
            None => ("paramKind", self.of_policy(user, object, request.old).await),
        };
        let Some(why) = refusal else { return Ok(()) };
        let error = FieldError::forbidden(&Path::of(&["spec", field]), why);
        Err(to_status(GROUP, request.kind, object.name(), &[error]))
    }
}

impl ParamAccess {
    /// Over the stored policies.
    pub fn new(objects: Arc<dyn Objects>, authorizer: Arc<dyn Authorizer>) -> Self {
        Self { objects, authorizer }
    }

    /// Why the user may not write the policy.
    async fn of_policy(&self, user: &UserInfo, policy: &Value, old: Option<&Value>) -> Option<String> {
        let kind = param_kind(policy).filter(|kind| old.and_then(param_kind).as_ref() != Some(kind))?;
        let wanted = self.reading(user, Some(&kind), ["get", "*", "*"]);
        (!self.allows(&wanted).await).then(|| {
            let (user, api_version, kind) = (printed(user), kind.api_version(), &kind.kind);
            format!(
                "user {user} must have \"get\" permission on all objects of the referenced paramKind (kind={kind}, apiVersion={api_version})"
            )
        })
    }

    /// Why the user may not write the binding. As upstream, each write is asked about.
    async fn of_binding(&self, user: &UserInfo, binding: &Value, phase: &str) -> Option<String> {
        let reference = binding.get("spec")?.present("paramRef")?;
        let (name, policy_name) = (reference.str_at(&["name"]), binding.str_at(&["spec", "policyName"]));
        let policies = GroupResource::new(GROUP, &format!("{phase}policies"));
        let policy = self.objects.get(&policies, "", policy_name, true).await.ok().flatten();
        let kind = policy.as_ref().and_then(param_kind);
        let verb = if name.is_empty() { "list" } else { "get" };
        let wanted = self.reading(user, kind.as_ref(), [verb, reference.str_at(&["namespace"]), name]);
        if self.allows(&wanted).await {
            return None;
        }
        let lacks = format!("user {} does not have \"{verb}\" permission", printed(user));
        let unknown = match (policy, kind) {
            (None, _) => format!("get policy {policy_name}"),
            (_, Some(kind)) if wanted.resource == "*" => {
                format!("resolve paramKind &{{{} {}}}", kind.api_version(), kind.kind)
            }
            _ => return Some(format!("{lacks} on the object referenced by paramRef")),
        };
        Some(format!(
            "unable to {unknown} to determine minimum required permissions and {lacks} for all groups, versions and resources"
        ))
    }

    /// The read of parameters; what is not known of them could be anything.
    fn reading(
        &self,
        user: &UserInfo,
        kind: Option<&GroupVersionKind>,
        [verb, namespace, name]: [&str; 3],
    ) -> Attributes {
        let found = kind.and_then(|kind| ParamResource::find(&*self.objects, kind).ok());
        Attributes {
            user: user.clone(),
            verb: verb.to_owned(),
            group: kind.map_or("*", |kind| &kind.group).to_owned(),
            version: kind.map_or("*", |kind| &kind.version).to_owned(),
            resource: found.map_or_else(|| "*".to_owned(), |found| found.served.name.resource),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            resource_request: true,
            ..Attributes::default()
        }
    }

    async fn allows(&self, wanted: &Attributes) -> bool {
        matches!(self.authorizer.authorize(wanted).await.0, Decision::Allow(_))
    }
}

/// A user as Go prints one.
fn printed(user: &UserInfo) -> String {
    let extra: Vec<_> =
        user.extra.iter().map(|(key, values)| format!("{key}:[{}]", values.join(" "))).collect();
    format!("&{{{} {} [{}] map[{}]}}", user.name, user.uid, user.groups.join(" "), extra.join(" "))
}
