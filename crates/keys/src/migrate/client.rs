//! Implements [`Objects`] with a Kubernetes client.

use std::time::Duration;

use async_trait::async_trait;
use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_store::stored_resource::{StoredResource, stored_resource};
use kube::api::{ListParams, Patch, PatchParams};
use kube::core::{ApiResource, DynamicObject};
use kube::discovery::{Discovery, Scope, verbs};
use kube::{Api, ResourceExt};
use serde_json::json;

use super::{CallError, Failed, Listed, Objects, Page, Rewritten};

/// A resource that discovery has found on the server.
struct Discovered {
    /// The full name, such as `secrets` or `deployments.apps`.
    name: String,
    resource: ApiResource,
    scope: Scope,
}

/// Lists and rewrites objects through an API server.
pub struct Client {
    client: kube::Client,
    resources: Vec<Discovered>,
}

impl Client {
    /// Looks up resources on the server, and returns the client with the names that match none.
    ///
    /// A name is like `secrets`, `deployments.apps` or `deployments`, or is `*.apps` or `*.*` as in an
    /// EncryptionConfiguration.
    ///
    /// # Errors
    /// Discovery failed.
    pub async fn new(client: kube::Client, names: &[String]) -> Result<(Self, Vec<String>), ApiError> {
        let mut resources = Vec::<Discovered>::new();
        let mut unknown = Vec::new();
        for name in names {
            let (plural, group) = name.split_once('.').unwrap_or((name, ""));
            let mut found = discover(&client, plural, group).await?;
            if found.is_empty() && !name.contains('.') {
                found = discover(&client, plural, "*").await?;
            }
            if found.is_empty() {
                unknown.push(name.clone());
            }

            found.retain(|new| resources.iter().all(|known| known.name != new.name));
            resources.extend(found);
        }
        Ok((Self { client, resources }, unknown))
    }

    /// Returns the full names of the resources that were found, such as `secrets` or `deployments.apps`.
    pub fn resources(&self) -> Vec<String> {
        self.resources.iter().map(|found| found.name.clone()).collect()
    }

    fn lookup(&self, resource: &str) -> Result<&Discovered, CallError> {
        let found = self.resources.iter().find(|found| found.name == resource);
        found.ok_or_else(|| ApiError::unreachable(format!("{resource} was not looked up")).into())
    }

    fn api(&self, resource: &str, namespace: &str) -> Result<Api<DynamicObject>, CallError> {
        let Discovered { resource, scope, .. } = self.lookup(resource)?;
        Ok(match scope {
            Scope::Namespaced if !namespace.is_empty() => {
                Api::namespaced_with(self.client.clone(), namespace, resource)
            }
            _ => Api::all_with(self.client.clone(), resource),
        })
    }
}

#[async_trait]
impl Objects for Client {
    async fn page(&self, resource: &str, limit: u32, token: &str) -> Result<Page, CallError> {
        let mut parameters = ListParams::default().limit(limit);
        if !token.is_empty() {
            parameters = parameters.continue_token(token);
        }
        let list = self.api(resource, "")?.list_metadata(&parameters).await;
        let list = list
            .map_err(|error| CallError { unreadable: unreadable(&error, resource), ..call_error(error) })?;

        let objects = list.items.iter().map(|item| Listed {
            key: ObjectKey::new(item.namespace().unwrap_or_default(), item.name_any()),
            uid: item.uid().unwrap_or_default(),
            resource_version: item.resource_version().unwrap_or_default(),
        });
        Ok(Page {
            objects: objects.collect(),
            token: list.metadata.continue_.unwrap_or_default(),
            remaining: list.metadata.remaining_item_count.and_then(|count| u64::try_from(count).ok()),
        })
    }

    async fn rewrite(&self, resource: &str, object: &Listed, dry_run: bool) -> Result<Rewritten, CallError> {
        // The patch has only the UID, so it cannot undo a concurrent change or apply to a recreated object.
        let patch = Patch::Merge(json!({"metadata": {"uid": object.uid}}));
        let parameters = PatchParams { dry_run, ..PatchParams::default() };
        let api = self.api(resource, &object.key.namespace)?;
        let patched = api.patch_metadata(&object.key.name, &parameters, &patch).await.map_err(call_error)?;
        let same = patched.resource_version().is_some_and(|version| version == object.resource_version);
        Ok(if same || dry_run { Rewritten::NotNeeded } else { Rewritten::Yes })
    }
}

/// Finds the matching resources that can be listed and patched, each in its most stable version. `*` matches any.
async fn discover(client: &kube::Client, plural: &str, group: &str) -> Result<Vec<Discovered>, ApiError> {
    let discovery = Discovery::new(client.clone());
    // Only the named group is queried, because the server of another, aggregated one may be down.
    let discovery = match group {
        "*" => discovery.run_aggregated().await?,
        _ => discovery.filter(&[group]).run().await?,
    };

    let mut found = Vec::new();
    for (resource, capabilities) in discovery.groups().flat_map(|group| group.resources_by_stability()) {
        let can_migrate =
            capabilities.supports_operation(verbs::LIST) && capabilities.supports_operation(verbs::PATCH);
        if can_migrate && (plural == "*" || plural == resource.plural) {
            let name = StoredResource::of(&resource.group, &resource.plural).to_string();
            found.push(Discovered { name, resource, scope: capabilities.scope });
        }
    }

    found.sort_by(|one, other| (&one.name, &one.resource.group).cmp(&(&other.name, &other.resource.group)));
    found.dedup_by(|one, other| one.name == other.name);
    Ok(found)
}

/// Returns the first object that a failed list reports as unreadable. The error names it by its etcd key.
fn unreadable(error: &kube::Error, resource: &str) -> Option<Box<Failed>> {
    let kube::Error::Api(status) = error else { return None };
    let cause = status.details.as_ref().filter(|_| status.reason == "StorageReadError")?.causes.first()?;
    let key = &cause.field;
    // The server's etcd prefix is unknown, so each slash is tried as its end.
    let mut readings = key.match_indices('/').filter_map(|(slash, _)| stored_resource(&key[..=slash], key));
    let (_, name) = readings.find(|(found, _)| found.is(resource))?;
    Some(Box::new(Failed { name: name.to_owned(), reason: cause.message.clone() }))
}

/// Converts an error, and keeps the delay and the continue token that the server has sent with it.
fn call_error(error: kube::Error) -> CallError {
    let mut retry_after = Duration::ZERO;
    let mut token = String::new();
    if let kube::Error::Api(status) = &error {
        let seconds = status.details.as_ref().map_or(0, |details| details.retry_after_seconds);
        retry_after = Duration::from_secs(u64::from(seconds));
        token = status.metadata.as_ref().and_then(|list| list.continue_.clone()).unwrap_or_default();
    }
    CallError { error: error.into(), retry_after, token, unreadable: None }
}
