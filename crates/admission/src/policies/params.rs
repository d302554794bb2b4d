//! Loads the parameter objects that a binding's `paramRef` selects.

use std::sync::Arc;

use coffer_auth::ports::{Objects, ServedResource};
use coffer_types::Value;
use coffer_types::meta::{GroupVersionKind, Meta as _};
use coffer_types::patch::to_json_form;

use super::policy::ParamRef;

/// A policy's `paramKind`, with the resource under which the server serves it.
pub(super) struct ParamResource {
    kind: GroupVersionKind,
    pub(super) served: ServedResource,
}

impl ParamResource {
    /// Finds the served resource whose objects are of `kind`.
    pub(super) fn find(objects: &dyn Objects, kind: &GroupVersionKind) -> Result<Self, String> {
        let serves_kind = |resource: &&ServedResource| {
            resource.kind == kind.kind
                && resource.name.group == kind.group
                && resource.version == kind.version
        };
        let Some(served) = objects.versions().iter().find(serves_kind).cloned() else {
            let GroupVersionKind { group, version, kind } = kind;
            return Err(format!(
                "failed to find resource referenced by paramKind: '{group}/{version}, Kind={kind}'"
            ));
        };
        Ok(Self { kind: kind.clone(), served })
    }

    /// Loads the objects that `reference` names or selects, in the form that expressions see as `params`.
    pub(super) async fn load(
        &self,
        objects: &Arc<dyn Objects>,
        reference: &ParamRef,
        request_namespace: &str,
    ) -> Result<Vec<Value>, String> {
        let namespace = self.namespace(reference, request_namespace)?;
        let found = match (reference.name.as_str(), &reference.selector) {
            ("", None) => return Err("one of name or selector must be provided".to_owned()),
            ("", Some(selector)) => {
                let selector = selector.as_ref().map_err(Clone::clone)?;
                objects.selected(&self.served, namespace, selector).await.map_err(|status| status.message)?
            }
            (name, None) => read_by_name(objects, &self.served, namespace, name).await?.into_iter().collect(),
            (_, Some(_)) => {
                return Err("paramRef.name and paramRef.selector are mutually exclusive".to_owned());
            }
        };
        if found.is_empty() && reference.is_required {
            return Err("no params found for policy binding with `Deny` parameterNotFoundAction".to_owned());
        }

        let api_version = self.kind.api_version();
        let all_params = found.iter().map(|object| {
            let mut params = to_json_form(object);
            params.set_type(&api_version, &self.kind.kind);
            params
        });
        Ok(all_params.collect())
    }

    /// Returns the namespace of the parameters. For a namespaced kind, it defaults to that of the request.
    fn namespace<'a>(
        &self,
        reference: &'a ParamRef,
        request_namespace: &'a str,
    ) -> Result<&'a str, &'static str> {
        match (self.served.namespaced, reference.namespace.as_str()) {
            (true, "") if request_namespace.is_empty() => {
                Err("cannot use namespaced paramRef in policy binding that matches cluster-scoped resources")
            }
            (true, "") => Ok(request_namespace),
            (true, namespace) => Ok(namespace),
            (false, "") => Ok(""),
            (false, _) => Err("paramRef.namespace must not be provided for a cluster-scoped `paramKind`"),
        }
    }
}

/// Reads an object from the cache, and then from storage in case it was created a moment ago.
async fn read_by_name(
    objects: &Arc<dyn Objects>,
    resource: &ServedResource,
    namespace: &str,
    name: &str,
) -> Result<Option<Value>, String> {
    for live in [false, true] {
        let found = objects.get_in(resource, namespace, name, live).await.map_err(|status| status.message)?;
        if found.is_some() {
            return Ok(found);
        }
    }
    Ok(None)
}
