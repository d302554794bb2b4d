//! NamespaceLifecycle: rejects new objects in a missing or terminating namespace, and protects system namespaces.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use coffer_auth::ports::{Admission, Admit, GroupResource, Objects, Operation};
use coffer_types::time::Clock;
use coffer_types::{Status, Value};
use parking_lot::Mutex;

use super::forbid;

/// The namespaces that may not be deleted.
pub(crate) const IMMORTAL: [&str; 3] = ["default", "kube-system", "kube-public"];
/// How long to wait for a namespace that is missing from the cache, which may have been created a moment ago.
const CACHE_DELAY: Duration = Duration::from_millis(50);
/// How long after a namespace's deletion its phase is read from storage, because the cache may still show it as active.
const LIVE_READ_PERIOD: Duration = Duration::from_secs(30);
/// The phase of a namespace that is being deleted.
const TERMINATING: &str = "Terminating";
/// The number of recently deleted namespaces that the plugin tracks before it clears the list.
const MAX_RECENT_DELETIONS: usize = 100;

/// Admits new objects only into active namespaces, and rejects the deletion of the [`IMMORTAL`] ones.
pub struct NamespaceLifecycle {
    objects: Arc<dyn Objects>,
    clock: Arc<dyn Clock>,
    /// Recently deleted namespaces, each with the monotonic time until which its cached phase may be stale.
    deleted: Mutex<HashMap<String, Duration>>,
}

impl NamespaceLifecycle {
    /// Creates the plugin, which reads namespaces from `objects`.
    pub fn new(objects: Arc<dyn Objects>, clock: Arc<dyn Clock>) -> Self {
        Self { objects, clock, deleted: Mutex::new(HashMap::new()) }
    }

    async fn check(&self, request: &Admission<'_>, object: Option<&Value>) -> Result<(), Status> {
        let attributes = request.attributes;
        if attributes.group.is_empty() && request.kind == "Namespace" {
            return self.check_namespace_deletion(request);
        }

        // Rejecting an access review would reveal to an unprivileged user whether the namespace exists.
        let is_access_review =
            attributes.group == "authorization.k8s.io" && attributes.resource == "localsubjectaccessreviews";
        let name = &attributes.namespace;
        if name.is_empty() || request.operation != Operation::Create || is_access_review {
            return Ok(());
        }

        let phase =
            self.current_phase(name).await?.ok_or_else(|| Status::not_found("", "namespaces", name))?;
        if phase != TERMINATING {
            return Ok(());
        }
        let message =
            format!("unable to create new content in namespace {name} because it is being terminated");
        let cause = format!("namespace {name} is being terminated");
        Err(forbid(request, object, message).with_cause("NamespaceTerminating", cause, "metadata.namespace"))
    }

    fn check_namespace_deletion(&self, request: &Admission<'_>) -> Result<(), Status> {
        if request.operation != Operation::Delete {
            return Ok(());
        }
        let name = request.attributes.name.as_str();
        if IMMORTAL.contains(&name) {
            return Err(forbid(request, None, "this namespace may not be deleted"));
        }

        self.record_deletion(name);
        Ok(())
    }

    /// Returns the phase of a namespace if it exists. Storage is read only when the cache may be behind.
    async fn current_phase(&self, name: &str) -> Result<Option<String>, Status> {
        let mut cached = self.read_phase(name, false).await?;
        if cached.is_none() {
            self.clock.sleep(CACHE_DELAY).await;
            cached = self.read_phase(name, false).await?;
        }

        match cached {
            Some(phase) if phase == TERMINATING || !self.was_recently_deleted(name) => Ok(Some(phase)),
            _ => self.read_phase(name, true).await,
        }
    }

    async fn read_phase(&self, name: &str, live: bool) -> Result<Option<String>, Status> {
        let resource = GroupResource::new("", "namespaces");
        let phase = self.objects.field(&resource, "", name, "status.phase", live).await;
        phase.map_err(|status| Status::internal(status.message))
    }

    fn record_deletion(&self, name: &str) {
        let now = self.clock.monotonic();
        let mut deleted = self.deleted.lock();
        deleted.retain(|_, until| now < *until);
        if MAX_RECENT_DELETIONS <= deleted.len() {
            deleted.clear();
        }
        deleted.insert(name.to_owned(), now + LIVE_READ_PERIOD);
    }

    fn was_recently_deleted(&self, name: &str) -> bool {
        let now = self.clock.monotonic();
        self.deleted.lock().get(name).is_some_and(|until| now < *until)
    }
}

#[async_trait]
impl Admit for NamespaceLifecycle {
    async fn mutate(
        &self,
        request: &Admission<'_>,
        object: Option<&mut Value>,
        _warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        self.check(request, object.as_deref()).await
    }
}
