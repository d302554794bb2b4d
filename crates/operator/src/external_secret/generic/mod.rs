//! Generic targets: `spec.target.manifest` names another kind to write instead of a Secret.

mod path;
pub(crate) mod render;
mod write;

use std::collections::HashMap;

use coffer_model::annotations::{HASH_ANNOTATION, MANAGED_LABEL};
use coffer_model::eso::external_secret::Manifest;
use coffer_model::tree::Tree;
use coffer_runtime::api::{Api, ApiError, ObjectKey, Resource};
use parking_lot::Mutex;
use serde_json::Value as Json;

use super::spec::ExternalSecret;

pub(crate) const DISABLED: &str =
    "generic targets are disabled. Enable with --unsafe-allow-generic-targets flag";

/// The resources of the target kinds that discovery has found so far.
#[derive(Default)]
pub(crate) struct Kinds(Mutex<HashMap<Manifest, Resource>>);

impl Kinds {
    /// Reads a generic target, and returns it with its resource. An unknown kind is an error with code 404.
    pub(crate) async fn get(
        &self,
        api: &Api,
        kind: &Manifest,
        key: &ObjectKey,
    ) -> Result<(Resource, Option<Json>), ApiError> {
        let known = self.0.lock().get(kind).copied();
        let resource = match known {
            Some(resource) => resource,
            None => self.discover(api, kind).await?,
        };
        Ok((resource, api.get(&resource, key).await?.map(Tree::into_marked)))
    }

    async fn discover(&self, api: &Api, kind: &Manifest) -> Result<Resource, ApiError> {
        let unknown = || ApiError {
            code: 404,
            reason: "NotFound".to_owned(),
            message: format!(
                "no matches for namespaced kind {:?} in version {:?}",
                kind.kind, kind.api_version
            ),
        };
        if !kind.api_version.splitn(2, '/').all(is_path_segment) {
            return Err(unknown());
        }
        let (group, version) = kind.api_version.split_once('/').unwrap_or(("", &kind.api_version));
        let root = if group.is_empty() { "api" } else { "apis" };
        let request = http::Request::get(format!("/{root}/{}", kind.api_version)).body(Vec::new());
        let list = api.request::<Json>(request.map_err(|_| unknown())?).await;
        let list = list.map_err(|error| if error.is_not_found() { unknown() } else { error })?;
        let plural = (list["resources"].as_array().into_iter().flatten())
            .filter(|resource| resource["kind"] == kind.kind && resource["namespaced"] == true)
            .find_map(|resource| resource["name"].as_str().filter(|name| is_path_segment(name)))
            .ok_or_else(unknown)?;
        // A `Resource` has static names. This leaks them once for each kind that the cluster really serves.
        let leak = |name: &str| &*name.to_owned().leak();
        let resource = || Resource::namespaced(leak(group), leak(version), leak(plural), leak(&kind.kind));
        Ok(*self.0.lock().entry(kind.clone()).or_insert_with(resource))
    }
}

fn is_path_segment(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-'))
}

/// Whether a generic target's content matches its hash annotation or `stored`, the hash after the last write.
/// The two differ when the API server defaults or prunes fields.
pub(crate) fn is_intact(object: &Json, stored: Option<&str>) -> bool {
    let metadata = &object["metadata"];
    let matches = |hash: String| metadata["annotations"][HASH_ANNOTATION] == hash || stored == Some(&hash);
    metadata["labels"][MANAGED_LABEL] == "true" && matches(render::content_hash(object).unwrap_or_default())
}

/// Whether `object` is the controller owner of a generic target.
pub(crate) fn controls(object: &ExternalSecret, target: &Json) -> bool {
    let mut owners = target["metadata"]["ownerReferences"].as_array().into_iter().flatten();
    owners.any(|owner| owner["controller"] == true && owner["uid"] == object.uid)
}
