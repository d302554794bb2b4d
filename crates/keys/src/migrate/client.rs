//! The migration's calls over a Kubernetes client.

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

/// A resource of the server, with its full name.
type Found = (String, ApiResource, Scope);

/// Over a client of the API server.
pub struct Client {
    client: kube::Client,
    resources: Vec<Found>,
}

impl Client {
    /// Finds resources among those of the server: `secrets`, `deployments.apps` or `deployments`, and `*.apps` and
    /// `*.*` as in an EncryptionConfiguration. With it come the names that stand for none.
    ///
    /// # Errors
    /// When the server does not tell what it has.
    pub async fn new(client: kube::Client, names: &[String]) -> Result<(Self, Vec<String>), ApiError> {
        let (mut resources, mut unknown) = (Vec::<Found>::new(), Vec::new());
        for name in names {
            let (plural, group) = name.split_once('.').unwrap_or((name, ""));
            let mut found = find(&client, plural, group).await?;
            if found.is_empty() && !name.contains('.') {
                found = find(&client, plural, "*").await?;
            }
            if found.is_empty() {
                unknown.push(name.clone());
            }
            found.retain(|(name, ..)| resources.iter().all(|(known, ..)| known != name));
            resources.extend(found);
        }
        Ok((Self { client, resources }, unknown))
    }

    /// What was found, as `secrets` or `deployments.apps`.
    pub fn resources(&self) -> Vec<String> {
        self.resources.iter().map(|(name, ..)| name.clone()).collect()
    }

    fn found(&self, resource: &str) -> Result<&Found, CallError> {
        let found = self.resources.iter().find(|(name, ..)| name == resource);
        found.ok_or_else(|| ApiError::unreachable(format!("{resource} was not looked up")).into())
    }

    fn api(&self, resource: &str, namespace: &str) -> Result<Api<DynamicObject>, CallError> {
        let (_, resource, scope) = self.found(resource)?;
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
        let list =
            list.map_err(|error| CallError { unreadable: unreadable(&error, resource), ..told(error) })?;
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
        // Only the UID: whatever others change meanwhile stays, and the server merges nothing into it.
        let patch = Patch::Merge(json!({"metadata": {"uid": object.uid}}));
        let parameters = PatchParams { dry_run, ..PatchParams::default() };
        let api = self.api(resource, &object.key.namespace)?;
        let patched = api.patch_metadata(&object.key.name, &parameters, &patch).await.map_err(told)?;
        let same = patched.resource_version().is_some_and(|version| version == object.resource_version);
        Ok(if same || dry_run { Rewritten::NotNeeded } else { Rewritten::Yes })
    }
}

/// The resources that can be listed and patched, in whichever version has them; `*` stands for any.
async fn find(client: &kube::Client, plural: &str, group: &str) -> Result<Vec<Found>, ApiError> {
    let discovery = Discovery::new(client.clone());
    // No group is asked that was not named: one that is served elsewhere may be down.
    let discovery = match group {
        "*" => discovery.run_aggregated().await?,
        _ => discovery.filter(&[group]).run().await?,
    };
    let mut found = Vec::new();
    for (resource, can) in discovery.groups().flat_map(|group| group.resources_by_stability()) {
        let able = can.supports_operation(verbs::LIST) && can.supports_operation(verbs::PATCH);
        if able && (plural == "*" || plural == resource.plural) {
            found.push((
                StoredResource::of(&resource.group, &resource.plural).to_string(),
                resource,
                can.scope,
            ));
        }
    }
    found.sort_by(|one, other| (&one.0, &one.1.group).cmp(&(&other.0, &other.1.group)));
    found.dedup_by(|one, other| one.0 == other.0);
    Ok(found)
}

/// The first of the objects that a list names as unreadable, by their keys in etcd.
fn unreadable(error: &kube::Error, resource: &str) -> Option<Box<Failed>> {
    let kube::Error::Api(status) = error else { return None };
    let cause = status.details.as_ref().filter(|_| status.reason == "StorageReadError")?.causes.first()?;
    let key = &cause.field;
    // The server's prefix is not known: it ends where the resource's path begins.
    let mut readings = key.match_indices('/').filter_map(|(slash, _)| stored_resource(&key[..=slash], key));
    let (_, name) = readings.find(|(found, _)| found.is(resource))?;
    Some(Box::new(Failed { name: name.to_owned(), reason: cause.message.clone() }))
}

/// An error with what the server says about going on.
fn told(error: kube::Error) -> CallError {
    let (mut retry_after, mut token) = (Duration::ZERO, String::new());
    if let kube::Error::Api(status) = &error {
        let seconds = status.details.as_ref().map_or(0, |details| details.retry_after_seconds);
        retry_after = Duration::from_secs(u64::from(seconds));
        token = status.metadata.as_ref().and_then(|list| list.continue_.clone()).unwrap_or_default();
    }
    CallError { error: error.into(), retry_after, token, unreadable: None }
}
