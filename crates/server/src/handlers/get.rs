//! GET of one object. Where possible, its stored bytes are transcoded without being decoded.

use coffer_types::Status;
use http::{Response, StatusCode};

use super::answer::{accept_object, answer_object};
use super::call::{Call, Output};
use super::options;
use crate::body::Body;
use crate::query::Query;
use crate::resources::Resource;

pub(super) async fn handle(call: &Call, resource: &Resource) -> Result<Response<Body>, Status> {
    let accepted = accept_object(call, &resource.info)?;
    reject_export(&call.query)?;
    if call.info.name.contains('\0') {
        // No key in the store can contain a NUL, so there is no such object.
        return Err(Status::not_found(&resource.info.group, &resource.info.plural, &call.info.name));
    }
    let at = options::get_at(call.query.text("resourceVersion"))?;
    let stored = resource.registry()?.get(&call.storage_namespace(resource), &call.info.name, at).await?;
    answer_object(call, resource, &accepted, StatusCode::OK, &Output::Stored(stored))
}

/// Rejects the parameter `export`, which Kubernetes has removed.
fn reject_export(query: &Query) -> Result<(), Status> {
    if !query.text("export").is_empty() && query.flag("export") == Some(true) {
        return Err(Status::bad_request(
            "the export parameter, deprecated since v1.14, is no longer supported",
        ));
    }
    Ok(())
}

impl Call {
    /// Returns the namespace in the object's key: "" for cluster-scoped objects, including Namespaces.
    pub(crate) fn storage_namespace(&self, resource: &Resource) -> String {
        if resource.info.namespaced { self.info.namespace.clone() } else { String::new() }
    }
}
