//! Requires the author of a policy or binding to have read access to its parameters.
//!
//! A policy's messages and mutations can reveal everything in its parameters, and those may be Secrets.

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

/// Authorizes the `paramKind` of a policy and the `paramRef` of a binding. Upstream does so in its storage layer.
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

        let (field, result) = match resource.strip_suffix("policybindings") {
            Some(prefix) => {
                ("paramRef", self.check_binding(user, object, &format!("{prefix}policies")).await)
            }
            None => ("paramKind", self.check_policy(user, object, request.old).await),
        };
        result.map_err(|message| {
            let error = FieldError::forbidden(&Path::of(&["spec", field]), message);
            to_status(GROUP, request.kind, object.name(), &[error])
        })
    }
}

impl ParamAccess {
    /// Creates the plugin, which reads the policy that a binding refers to from `objects`.
    pub fn new(objects: Arc<dyn Objects>, authorizer: Arc<dyn Authorizer>) -> Self {
        Self { objects, authorizer }
    }

    /// Checks that a user who sets or changes a policy's `paramKind` may get all objects of that kind.
    async fn check_policy(&self, user: &UserInfo, policy: &Value, old: Option<&Value>) -> Result<(), String> {
        let Some(kind) = param_kind(policy) else { return Ok(()) };
        if old.and_then(param_kind).as_ref() == Some(&kind) {
            return Ok(());
        }

        let read = Attributes {
            namespace: "*".to_owned(),
            name: "*".to_owned(),
            ..self.read_request(user, "get", Some(&kind))
        };
        if self.allows(&read).await {
            return Ok(());
        }
        Err(format!(
            "user {} must have \"get\" permission on all objects of the referenced paramKind (kind={}, apiVersion={})",
            format_user(user),
            kind.kind,
            kind.api_version()
        ))
    }

    /// Checks that the user may read the objects of a binding's `paramRef`. As upstream, every write is checked.
    ///
    /// `policies` is the plural name of the resource in which the binding's policy is stored.
    async fn check_binding(&self, user: &UserInfo, binding: &Value, policies: &str) -> Result<(), String> {
        let Some(reference) = binding.get("spec").and_then(|spec| spec.present("paramRef")) else {
            return Ok(());
        };
        let policy_name = binding.str_at(&["spec", "policyName"]);
        let policy = self
            .objects
            .get(&GroupResource::new(GROUP, policies), "", policy_name, true)
            .await
            .ok()
            .flatten();
        let kind = policy.as_ref().and_then(param_kind);

        let name = reference.str_at(&["name"]);
        let verb = if name.is_empty() { "list" } else { "get" };
        let read = Attributes {
            namespace: reference.str_at(&["namespace"]).to_owned(),
            name: name.to_owned(),
            ..self.read_request(user, verb, kind.as_ref())
        };
        if self.allows(&read).await {
            return Ok(());
        }

        let denial = format!("user {} does not have \"{verb}\" permission", format_user(user));
        let failed_step = match (policy, kind) {
            (None, _) => format!("get policy {policy_name}"),
            (_, Some(kind)) if read.resource == "*" => {
                format!("resolve paramKind &{{{} {}}}", kind.api_version(), kind.kind)
            }
            _ => return Err(format!("{denial} on the object referenced by paramRef")),
        };
        Err(format!(
            "unable to {failed_step} to determine minimum required permissions and {denial} for all groups, versions and resources"
        ))
    }

    /// Describes a read of parameters for the authorizer. An unknown group, version or resource becomes `*`.
    fn read_request(&self, user: &UserInfo, verb: &str, kind: Option<&GroupVersionKind>) -> Attributes {
        let resource = kind.and_then(|kind| ParamResource::find(&*self.objects, kind).ok());
        Attributes {
            user: user.clone(),
            verb: verb.to_owned(),
            group: kind.map_or("*", |kind| &kind.group).to_owned(),
            version: kind.map_or("*", |kind| &kind.version).to_owned(),
            resource: resource.map_or_else(|| "*".to_owned(), |resource| resource.served.name.resource),
            resource_request: true,
            ..Attributes::default()
        }
    }

    async fn allows(&self, attributes: &Attributes) -> bool {
        matches!(self.authorizer.authorize(attributes).await.0, Decision::Allow(_))
    }
}

/// Formats a user as Go's `%v` does, because upstream's messages contain that form.
fn format_user(user: &UserInfo) -> String {
    let extra: Vec<_> =
        user.extra.iter().map(|(key, values)| format!("{key}:[{}]", values.join(" "))).collect();
    format!("&{{{} {} [{}] map[{}]}}", user.name, user.uid, user.groups.join(" "), extra.join(" "))
}
