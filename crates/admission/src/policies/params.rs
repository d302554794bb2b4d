//! The parameters that a binding takes.

use std::sync::Arc;

use coffer_auth::ports::{Objects, ServedResource};
use coffer_types::Value;
use coffer_types::meta::{GroupVersionKind, Meta as _};
use coffer_types::patch::to_json_form;

use super::policy::ParamRef;

/// A kind of parameters, as it is served.
pub(super) struct ParamResource {
    kind: GroupVersionKind,
    pub(super) served: ServedResource,
}

impl ParamResource {
    /// Looks for the resource whose objects are of `kind`.
    pub(super) fn find(objects: &dyn Objects, kind: &GroupVersionKind) -> Result<Self, String> {
        let served = objects.versions();
        let found = served
            .iter()
            .find(|one| one.kind == kind.kind && one.name.group == kind.group && one.version == kind.version);
        let found = found.cloned().ok_or_else(|| {
            let GroupVersionKind { group, version, kind } = kind;
            format!("failed to find resource referenced by paramKind: '{group}/{version}, Kind={kind}'")
        })?;
        Ok(Self { kind: kind.clone(), served: found })
    }

    /// The parameters, in JSON's form.
    pub(super) async fn collect(
        &self,
        objects: &Arc<dyn Objects>,
        wanted: &ParamRef,
        namespace: &str,
    ) -> Result<Vec<Value>, String> {
        let namespace = self.namespace(wanted, namespace)?;
        let resource = &self.served;
        let found = match &wanted.selector {
            Some(_) if !wanted.name.is_empty() => {
                return Err("paramRef.name and paramRef.selector are mutually exclusive".to_owned());
            }
            None if wanted.name.is_empty() => {
                return Err("one of name or selector must be provided".to_owned());
            }
            None => named(objects, resource, namespace, &wanted.name).await?.into_iter().collect(),
            Some(selector) => {
                let selector = selector.as_ref().map_err(Clone::clone)?;
                objects.selected(resource, namespace, selector).await.map_err(|status| status.message)?
            }
        };
        if found.is_empty() && wanted.needed {
            return Err("no params found for policy binding with `Deny` parameterNotFoundAction".to_owned());
        }
        let api_version = self.kind.api_version();
        let seen = found.iter().map(|param| {
            let mut seen = to_json_form(param);
            seen.set_type(&api_version, &self.kind.kind);
            seen
        });
        Ok(seen.collect())
    }

    fn namespace<'a>(&self, wanted: &'a ParamRef, namespace: &'a str) -> Result<&'a str, String> {
        match (self.served.namespaced, wanted.namespace.as_str(), namespace) {
            (true, "", "") => {
                Err("cannot use namespaced paramRef in policy binding that matches cluster-scoped resources"
                    .to_owned())
            }
            (true, "", own) => Ok(own),
            (true, other, _) => Ok(other),
            (false, "", _) => Ok(""),
            (false, _, _) => {
                Err("paramRef.namespace must not be provided for a cluster-scoped `paramKind`".to_owned())
            }
        }
    }
}

/// What was written just now is found too.
async fn named(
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
