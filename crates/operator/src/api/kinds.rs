//! Finds the resource of a generic target's kind.

use std::collections::HashMap;

use coffer_model::eso::external_secret::Manifest;
use coffer_model::tree::Tree;
use coffer_runtime::api::{Api, ApiError, ObjectKey, Resource};
use parking_lot::Mutex;
use serde_json::Value as Json;

/// The resources of the target kinds that discovery has found so far.
#[derive(Default)]
pub(crate) struct Kinds(Mutex<HashMap<Manifest, Resource>>);

impl Kinds {
    /// Reads a target that is not a Secret, and returns it with its resource. An unknown kind is an error with code
    /// 404.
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

    /// Finds the resource of `kind` through the API server's discovery, and caches it.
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
