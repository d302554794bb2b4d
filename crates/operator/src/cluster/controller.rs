//! Creates, updates and deletes the children of both cluster kinds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coffer_runtime::api::{ApiError, NAMESPACES, ObjectKey, Preconditions};
use coffer_runtime::events::Severity;
use coffer_runtime::informer::{Change, Informer};
use coffer_runtime::metrics::Registry;
use coffer_runtime::queue::{Outcome, Urgency, WorkQueue};
use coffer_types::go::duration;
use coffer_types::names::is_qualified_name;
use serde_json::{Value as Json, json};
use tokio_util::sync::CancellationToken;

use super::Kind;
use super::child::{self, Child};
use super::spec::Spec;
use crate::external_secret::spec::Condition;
use crate::external_secret::status::conditions_json;
use crate::metrics::KindMetrics;
use crate::object::{FIELD_MANAGER, Meta, kept, merge_diff, retry};
use crate::schedule;
use crate::shared::Shared;
use crate::watches::Watches;

const FINALIZER: &str = "externalsecrets.external-secrets.io/clusterexternalsecret-cleanup";
const NAMESPACE_FINALIZER: &str = "externalsecrets.external-secrets.io/ces-";
const DEFAULT_REFRESH: Duration = Duration::from_secs(3600);
const NAMESPACES_FAILED: &str = "one or more namespaces failed";

struct Parent {
    meta: Meta,
    /// The spec with its refresh time, or the reason why it is invalid.
    spec: Result<(Spec, Duration), String>,
    status: Json,
}

/// The errors of one reconcile.
#[derive(Default)]
struct Failures {
    by_namespace: BTreeMap<String, String>,
    /// A request failed.
    retry: bool,
    /// A cache was behind. That is not worth a status update.
    conflict: bool,
}

impl Failures {
    fn record<T>(&mut self, namespace: &str, action: &str, result: Result<T, ApiError>) {
        if let Err(error) = result {
            self.retry = true;
            self.conflict |= error.is_conflict() || error.is_already_exists();
            self.by_namespace.insert(namespace.to_owned(), format!("{action}: {error}"));
        }
    }
}

/// The controller of one kind.
pub(crate) struct Controller {
    kind: &'static Kind,
    shared: Arc<Shared>,
    queue: Arc<WorkQueue<String, ()>>,
    metrics: KindMetrics,
    parents: Informer<Parent>,
    children: Informer<Option<Box<Child>>>,
    namespaces: Informer<Meta>,
}

impl Controller {
    pub(super) fn new(kind: &'static Kind, shared: Arc<Shared>, registry: &Registry) -> Arc<Self> {
        Arc::new(Self {
            kind,
            queue: shared.queue(kind.name, |_| 0),
            shared,
            metrics: KindMetrics::new(registry, kind.metrics.0, kind.metrics.1),
            parents: Informer::default(),
            children: Informer::default(),
            namespaces: Informer::default(),
        })
    }

    pub(crate) fn name(&self) -> &'static str {
        self.kind.name
    }

    /// Fills the caches. Children and namespaces are watched only once a parent exists.
    pub(crate) async fn watch(self: Arc<Self>, watches: Watches) {
        let needed = watches.stop.child_token();
        let parse = |meta, object: &Json| Parent {
            meta,
            spec: crate::tree::check(object).and_then(|()| self.parse_spec(&object["spec"])),
            status: object["status"].clone(),
        };
        let parents = watches.run(&self.kind.parent, &self.parents, parse, |change| {
            needed.cancel();
            self.enqueue(&change.key.name);
        });
        let dependents = async {
            needed.cancelled().await;
            let parse = |meta, object: &Json| Child::parse(self.kind, meta, object);
            tokio::join!(
                watches.run(&self.kind.child, &self.children, parse, |change| self.child_changed(&change)),
                watches.run(
                    &NAMESPACES,
                    &self.namespaces,
                    |meta, _| meta,
                    |change| self.namespace_changed(&change)
                ),
            );
        };
        tokio::join!(parents, dependents);
    }

    fn parse_spec(&self, spec: &Json) -> Result<(Spec, Duration), String> {
        let spec = (self.kind.parse)(spec).map_err(|error| format!("invalid spec: {error}"))?;
        for selector in &spec.selectors {
            selector.valid().map_err(|error| format!("failed to convert label selector: {error}"))?;
        }
        let refresh = spec.refresh_time.as_deref().map_or(Ok(DEFAULT_REFRESH), duration::parse_non_negative);
        Ok((spec, refresh.map_err(|error| format!("invalid refreshTime: {error}"))?))
    }

    fn enqueue(&self, name: &str) {
        self.queue.add(name.to_owned(), (), Urgency::Fresh);
    }

    fn enqueue_where(&self, affected: impl Fn(&Parent) -> bool) {
        for name in self.parents.select("", |key, parent| affected(parent).then(|| key.name.clone())) {
            self.enqueue(&name);
        }
    }

    fn child_changed(&self, change: &Change<'_, Option<Box<Child>>>) {
        if change.old == change.new {
            return;
        }
        for child in change.old.iter().chain(&change.new).filter_map(|child| child.as_deref()) {
            self.enqueue(&child.parent);
        }
        if change.new.is_none() {
            // It may have been in the way of another parent's child.
            self.enqueue_where(|parent| parent.status[self.kind.name_field] == change.key.name);
        }
    }

    fn namespace_changed(&self, change: &Change<'_, Meta>) {
        self.enqueue_where(|parent| {
            let mut states = change.old.iter().chain(&change.new);
            parent.spec.as_ref().map_or(true, |(spec, _)| states.any(|namespace| spec.selects(namespace)))
        });
    }

    /// Reconciles until `stop`.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let queue = self.queue.clone();
        let handler = move |work: coffer_runtime::queue::Work<String>| {
            let controller = self.clone();
            async move {
                work.cancelled
                    .run_until_cancelled(controller.reconcile(&work.key))
                    .await
                    .unwrap_or(Outcome::Done)
            }
        };
        queue.run(stop, handler).await;
    }

    async fn reconcile(&self, name: &str) -> Outcome {
        self.children.wait_synced().await;
        self.namespaces.wait_synced().await;
        let Some(parent) = self.parents.get(&ObjectKey::new("", name)) else {
            self.metrics.forget(name, "");
            return Outcome::Done;
        };
        let started = self.shared.clock.monotonic();
        let result = match &parent.spec {
            _ if parent.meta.is_deleting() => self.finalize(&parent.meta).await,
            Ok((spec, refresh)) => self.provision(&parent, spec, *refresh).await,
            Err(error) => self.reject(&parent, error).await,
        };
        self.metrics.took(name, "", self.shared.clock.monotonic().saturating_sub(started));
        result.unwrap_or_else(|error| retry(&(self.kind.parent.kind, name), &error))
    }

    /// The children of a ClusterPushSecret are left to the garbage collector, as upstream.
    async fn finalize(&self, parent: &Meta) -> Result<Outcome, ApiError> {
        if !parent.has_finalizer(FINALIZER) {
            return Ok(Outcome::Done);
        }
        let mut failures = Failures::default();
        self.delete_children(parent, |_| parent.has_finalizer("orphan"), &mut failures).await;
        self.hold_namespaces(parent, |_| false, &mut failures).await;
        if failures.retry {
            tracing::warn!(name = parent.name, errors = ?failures.by_namespace, "could not clean up a ClusterExternalSecret");
            return Ok(Outcome::Retry);
        }
        parent.set_finalizer(&self.shared.api, &self.kind.parent, FINALIZER, false).await?;
        Ok(Outcome::Done)
    }

    /// Reports an invalid spec and keeps all children.
    async fn reject(&self, parent: &Parent, error: &str) -> Result<Outcome, ApiError> {
        let mut failures = Failures::default();
        let finalizer = format!("{NAMESPACE_FINALIZER}{}", parent.meta.name);
        let keep = |namespace: &Meta| namespace.has_finalizer(&finalizer) && !namespace.is_deleting();
        self.hold_namespaces(&parent.meta, keep, &mut failures).await;
        let mut status = parent.status.clone();
        status["failedNamespaces"] = json!([{"namespace": "unknown", "reason": error}]);
        if self.kind.is_external_secret() {
            self.write_status(parent, status, "", NAMESPACES_FAILED).await?;
        } else {
            let (reason, message) = ("Errored", "failed to get target Namespaces");
            let recorder = self.shared.recorder.with_source("external-secrets-controller");
            recorder.record(&parent.meta.reference(&self.kind.parent), Severity::Warning, reason, message);
            self.write_status(parent, status, reason, message).await?;
        }
        Ok(if failures.retry { Outcome::Retry } else { Outcome::Done })
    }

    async fn provision(&self, parent: &Parent, spec: &Spec, refresh: Duration) -> Result<Outcome, ApiError> {
        let meta = &parent.meta;
        if self.kind.is_external_secret() {
            meta.set_finalizer(&self.shared.api, &self.kind.parent, FINALIZER, true).await?;
        }
        let name = spec.name.as_ref().map_or(&meta.name, |name| &name.0);
        let mut targets = BTreeSet::from_iter(self.namespaces.select("", |key, namespace| {
            (spec.selects(namespace) && !namespace.is_deleting()).then(|| key.name.clone())
        }));
        let mut failures = Failures::default();
        self.delete_children(
            meta,
            |key| key.name == *name && targets.contains(&key.namespace),
            &mut failures,
        )
        .await;
        let desired = child::desired(self.kind, meta, spec, name);
        for namespace in &targets {
            self.write_child(meta, &ObjectKey::new(namespace, name), &desired, &mut failures).await;
        }
        targets.retain(|namespace| !failures.by_namespace.contains_key(namespace));
        if failures.conflict {
            return Ok(Outcome::Retry);
        }
        self.hold_namespaces(meta, |namespace| targets.contains(&namespace.name), &mut failures).await;
        if failures.conflict {
            return Ok(Outcome::Retry);
        }

        let mut status = json!({self.kind.name_field: name});
        if !targets.is_empty() {
            status["provisionedNamespaces"] = json!(targets);
        }
        let mut message = "";
        if !failures.by_namespace.is_empty() {
            let entry = |(namespace, reason)| json!({"namespace": namespace, "reason": reason});
            status["failedNamespaces"] = failures.by_namespace.iter().map(entry).collect();
            message = NAMESPACES_FAILED;
        }
        self.write_status(parent, status, "", message).await?;
        Ok(match refresh {
            _ if failures.retry => Outcome::Retry,
            Duration::ZERO => Outcome::Done,
            refresh => Outcome::After(schedule::period(&meta.name, refresh, self.shared.clock.now())),
        })
    }

    async fn write_child(&self, parent: &Meta, key: &ObjectKey, desired: &Json, failures: &mut Failures) {
        let (api, resource) = (&self.shared.api, &self.kind.child);
        let result: Result<serde::de::IgnoredAny, _> = match self.children.get(key).as_deref() {
            None => api.create(resource, key, "", desired, FIELD_MANAGER).await,
            Some(Some(child)) if child.parent == parent.name => {
                let Some(patch) = child.patch(desired) else { return };
                api.merge_patch(resource, key, "", &patch, FIELD_MANAGER).await
            }
            Some(_) => {
                let reason = format!("{} already exists in namespace", self.kind.noun);
                failures.by_namespace.insert(key.namespace.clone(), reason);
                return;
            }
        };
        failures.record(&key.namespace, &format!("could not create or update {}", resource.kind), result);
    }

    async fn delete_children(
        &self,
        parent: &Meta,
        keep: impl Fn(&ObjectKey) -> bool,
        failures: &mut Failures,
    ) {
        let unwanted = self.children.select("", |key, child| {
            let child = child.as_deref()?;
            (child.parent == parent.name && !child.deleting && !keep(key))
                .then(|| (key.clone(), child.uid.clone()))
        });
        for (key, uid) in unwanted {
            // The cache may not show yet that the child was orphaned; then its resource version has changed.
            let Some((resource_version, child)) = self.children.get_versioned(&key) else { continue };
            if child.is_some() {
                let preconditions = Preconditions { uid: &uid, resource_version: &resource_version };
                let result = self.shared.api.delete(&self.kind.child, &key, preconditions).await;
                let action = format!("{} in non matching namespace could not be deleted", self.kind.noun);
                failures.record(&key.namespace, &action, result);
            }
        }
    }

    /// Puts the parent's finalizer on the `wanted` namespaces and removes it from all others.
    async fn hold_namespaces(&self, parent: &Meta, wanted: impl Fn(&Meta) -> bool, failures: &mut Failures) {
        let finalizer = format!("{NAMESPACE_FINALIZER}{}", parent.name);
        if !self.kind.is_external_secret() || !is_qualified_name(&finalizer).is_empty() {
            return;
        }
        let outdated = self.namespaces.select("", |_, namespace| {
            (namespace.has_finalizer(&finalizer) != wanted(namespace)).then(|| namespace.clone())
        });
        let mut may_add = true;
        for namespace in outdated {
            let add = wanted(&namespace);
            if add && !may_add {
                continue;
            }
            match namespace.set_finalizer(&self.shared.api, &NAMESPACES, &finalizer, add).await {
                Ok(written) => {
                    if let Some(kept) = written.and_then(|object| kept(&object, |meta, _| meta)) {
                        self.namespaces.write_through(kept);
                    }
                }
                // The roles of older ESO charts cannot update namespaces, and syncing does not depend on it.
                Err(error) if add && error.code == 403 => may_add = false,
                Err(error) if error.is_not_found() => {}
                error if add => failures.record(&namespace.name, "could not add namespace finalizer", error),
                error => failures.record(&namespace.name, "could not remove namespace finalizer", error),
            }
        }
    }

    /// An empty `message` means ready.
    async fn write_status(
        &self,
        parent: &Parent,
        mut status: Json,
        reason: &str,
        message: &str,
    ) -> Result<(), ApiError> {
        let condition = Condition {
            kind: "Ready".into(),
            status: if message.is_empty() { "True" } else { "False" }.into(),
            reason: reason.into(),
            message: message.into(),
            ..Condition::default()
        };
        self.metrics.condition(&parent.meta.name, "", &condition);
        status["conditions"] = conditions_json(&[condition]);
        if status != parent.status {
            parent
                .meta
                .patch_status(&self.shared.api, &self.kind.parent, merge_diff(&parent.status, &status))
                .await?;
        }
        Ok(())
    }
}
