//! Creates, updates and deletes the children of both cluster kinds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coffer_model::duration;
use coffer_model::eso::Condition;
use coffer_model::eso::cluster::Failure;
use coffer_resolver::spec::CreationPolicy;
use coffer_runtime::api::{ApiError, NAMESPACES, ObjectKey};
use coffer_runtime::events::Severity;
use coffer_runtime::informer::{Change, Informer};
use coffer_runtime::metrics::Registry;
use coffer_runtime::queue::{Outcome, Urgency, WorkQueue};
use parking_lot::Mutex;
use serde::de::IgnoredAny;
use serde_json::{Value as Json, json};
use tokio_util::sync::CancellationToken;

use super::child::{self, Child, Readiness};
use super::namespace_finalizers;
use super::pace::Pace;
use super::removal::{self, Existing, Goal, Removal, SELECTORS};
use super::report::{NAMESPACES_FAILED, Report};
use super::spec::Spec;
use super::status::Status;
use super::{Kind, only_copy};
use crate::api::denial;
use crate::api::object::{Meta, merge_diff, retry};
use crate::context::caches::Stale;
use crate::context::caches::is_parent_finalizer;
use crate::context::metrics::KindMetrics;
use crate::context::schedule;
use crate::context::shared::{FIELD_MANAGER, Shared};
use crate::context::watches::Watches;
use crate::generated::Stored;

/// The key in the queue for removing the finalizers of namespaces. No parent has this name.
const RELEASE_NAMESPACES: &str = "";
const DEFAULT_REFRESH: Duration = Duration::from_secs(3600);

/// A cached ClusterExternalSecret or ClusterPushSecret.
pub(super) struct Parent {
    pub(super) meta: Meta,
    /// The spec with its refresh time, or the reason why it is invalid.
    pub(super) spec: Result<(Spec, Duration), String>,
    /// The status as it is stored, so that a patch also removes what cannot be decoded.
    status: Json,
    /// The children's name in `status`.
    child_name: String,
}

impl Parent {
    pub(super) fn parse(kind: &Kind, meta: Meta, object: &Json) -> Self {
        Self {
            meta,
            spec: coffer_model::tree::check(object).and_then(|()| Self::parse_spec(kind, &object["spec"])),
            status: object["status"].clone(),
            child_name: (kind.decode_status)(&object["status"]).child_name,
        }
    }

    fn parse_spec(kind: &Kind, spec: &Json) -> Result<(Spec, Duration), String> {
        let spec = (kind.parse)(spec).map_err(|error| format!("invalid spec: {error}"))?;
        for selector in &spec.selectors {
            selector.valid().map_err(|error| format!("failed to convert label selector: {error}"))?;
        }
        let refresh = spec.refresh_time.as_deref().map_or(Ok(DEFAULT_REFRESH), duration::parse_upstream);
        Ok((spec, refresh.map_err(|error| format!("invalid refreshTime: {error}"))?))
    }
}

/// The controller of ClusterExternalSecrets, or that of ClusterPushSecrets.
pub(crate) struct Controller {
    pub(super) kind: &'static Kind,
    pub(super) shared: Arc<Shared>,
    queue: Arc<WorkQueue<String, ()>>,
    pace: Mutex<Pace>,
    metrics: KindMetrics,
    parents: Informer<Parent>,
    pub(super) children: Informer<Option<Box<Child>>>,
    pub(super) namespaces: Informer<Meta>,
}

impl Controller {
    pub(super) fn new(kind: &'static Kind, shared: Arc<Shared>, registry: &Registry) -> Arc<Self> {
        Arc::new(Self {
            kind,
            queue: shared.queue(kind.name, |_| 0),
            shared,
            pace: Mutex::default(),
            metrics: KindMetrics::new(registry, kind.metrics.0, kind.metrics.1),
            parents: Informer::default(),
            children: Informer::default(),
            namespaces: Informer::default(),
        })
    }

    pub(crate) fn name(&self) -> &'static str {
        self.kind.name
    }

    /// Fills the caches. Children and namespaces are watched only once a parent exists, or a namespace has the
    /// finalizer of one.
    pub(crate) async fn watch(self: Arc<Self>, watches: Watches) {
        // Cancelling this token starts the watches of children and namespaces.
        let needed = watches.stop.child_token();
        let parse = |meta, object: &Json| Parent::parse(self.kind, meta, object);
        let resource = &self.kind.parent;
        let parents = watches.run(resource.plural.to_owned(), resource, &self.parents, parse, |change| {
            needed.cancel();
            self.parent_changed(&change);
        });

        let dependents = async {
            tokio::select! {
                () = needed.cancelled() => {}
                () = namespace_finalizers::wait_for_any(&self.shared), if self.kind.is_external_secret() => {}
            }
            let parse = |meta, object: &Json| Child::parse(self.kind, meta, object);
            let name = |plural| format!("{}/{plural}", self.kind.parent.plural);
            let child = &self.kind.child;
            let children = watches
                .run(name(child.plural), child, &self.children, parse, |change| self.child_changed(&change));
            let namespaces = watches.run(
                name(NAMESPACES.plural),
                &NAMESPACES,
                &self.namespaces,
                |meta, _| meta,
                |change| self.namespace_changed(&change),
            );
            tokio::join!(children, namespaces);
        };
        tokio::join!(parents, dependents);
    }

    /// Queues the parent `name` for a change of another object.
    fn enqueue(&self, name: &str) {
        let namespaces = self.namespaces.len();
        let wait = self.pace.lock().wait(name, namespaces, self.shared.clock.monotonic());
        if wait.is_zero() {
            self.queue.add(name.to_owned(), (), Urgency::Fresh);
        } else {
            self.queue.add_after(name.to_owned(), (), wait);
        }
    }

    fn enqueue_where(&self, affected: impl Fn(&Parent) -> bool) {
        for name in self.parents.select("", |key, parent| affected(parent).then(|| key.name.clone())) {
            self.enqueue(&name);
        }
    }

    /// Queues a parent that has changed. For a ClusterExternalSecret, also publishes the name that it gives its
    /// children.
    fn parent_changed(&self, change: &Change<'_, Parent>) {
        let parent = &change.key.name;
        if self.kind.is_external_secret() {
            let mut names = self.shared.child_names.lock();
            match change.new.as_ref().and_then(|new| Some(new.spec.as_ref().ok()?.0.child_name(&new.meta))) {
                Some(name) => names.insert(parent.clone(), name.to_owned()),
                None => names.remove(parent),
            };
        }
        self.queue.add(parent.clone(), (), Urgency::Fresh);
    }

    fn child_changed(&self, change: &Change<'_, Option<Box<Child>>>) {
        if change.old == change.new {
            return;
        }
        for child in change.old.iter().chain(&change.new).filter_map(|child| child.as_deref()) {
            self.enqueue(&child.parent);
            for name in &child.waiting {
                self.enqueue(name);
            }
        }
        if change.new.is_none() {
            // It may have been in the way of another parent's child.
            self.enqueue_where(|parent| parent.child_name == change.key.name);
        }
    }

    fn namespace_changed(&self, change: &Change<'_, Meta>) {
        let is_held = change.new.as_ref().is_some_and(|it| it.finalizers.iter().any(is_parent_finalizer));
        if is_held && self.kind.is_external_secret() {
            self.queue.add(RELEASE_NAMESPACES.to_owned(), (), Urgency::Fresh);
        }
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
        if name == RELEASE_NAMESPACES {
            return namespace_finalizers::remove_all(&self.shared, &self.namespaces).await;
        }
        let Some(parent) = self.parents.get(&ObjectKey::new("", name)) else {
            self.pace.lock().forget(name);
            self.metrics.forget(name, "");
            self.shared.probes.forget(self.kind.parent.kind, &ObjectKey::new("", name));
            return Outcome::Done;
        };

        let started = self.shared.clock.monotonic();
        self.pace.lock().start(name, started);
        let result = match &parent.spec {
            _ if parent.meta.is_deleting() => self.finalize(&parent).await,
            Ok((spec, refresh)) => self.provision(&parent, spec, *refresh).await,
            Err(error) => self.reject(&parent, error).await,
        };
        self.metrics.took(name, "", self.shared.clock.monotonic().saturating_sub(started));

        let result = result.inspect(|_| {
            crate::api::object::updated(&self.shared, self.kind.parent.kind, &parent.meta.key())
        });
        result.unwrap_or_else(|error| retry(&self.shared, &parent.meta.reference(&self.kind.parent), &error))
    }

    /// Passes the children of a deleted parent to their successors, deletes the others, and removes its finalizer.
    /// As in upstream, a ClusterPushSecret leaves the children without a successor to the garbage collector.
    ///
    /// A successor is another parent that wants the same child.
    async fn finalize(&self, object: &Parent) -> Result<Outcome, ApiError> {
        let parent = &object.meta;
        if !parent.has_finalizer(self.kind.finalizer) {
            return Ok(Outcome::Done);
        }
        self.require_current()?;

        let mut report = Report::default();
        let mut children = self.children_of(object);
        // Pass on the children that have a successor. A cascading deletion would destroy the values of the rest, so
        // those can also pass to a parent that seems to have a typo in its selector. Whether a child has the only copy
        // of a value is part of that guess.
        let cascades = !parent.has_finalizer("orphan");
        if cascades && self.kind.is_external_secret() {
            for child in &mut children {
                child.has_only_copy = self.has_only_copy(child, &mut report);
            }
        }
        let mut unwanted = self.pass_on(parent, children, |child| &child.key, &mut report).await?;
        if cascades {
            unwanted = self.pass_on_misspelled(parent, unwanted, &mut report).await?;
        }

        // A cascading deletion deletes the remaining ExternalSecrets. PushSecrets only get `deletionPolicy: None` if
        // they are "too destructive": their own policy deletes their values, but the parent's would leave them.
        if !self.kind.is_external_secret() {
            for child in unwanted.iter().filter(|child| child.is_too_destructive) {
                self.leave_values(&child.key, &mut report).await;
            }
        } else if cascades {
            for removal in removal::decide(Goal::NoChildren, unwanted).removals {
                self.delete_child(removal, &mut report).await;
            }
        }

        // The parent keeps its own finalizer until no step needs a retry.
        if report.retry {
            let kind = self.kind.parent.kind;
            tracing::warn!(name = parent.name, errors = ?report.failed, "could not clean up a {kind}");
            if let Some(error) = &report.denial {
                denial::report(&self.shared.recorder, &parent.reference(&self.kind.parent), error);
            }
            return Ok(Outcome::Retry);
        }
        parent.set_finalizer(&self.shared.api, &self.kind.parent, self.kind.finalizer, false).await?;
        Ok(Outcome::Done)
    }

    /// Reports an invalid spec and keeps all children.
    async fn reject(&self, parent: &Parent, error: &str) -> Result<Outcome, ApiError> {
        coffer_runtime::queue::Remark::Failed.record();
        let mut status = (self.kind.decode_status)(&parent.status);
        status.namespaces.failed_namespaces = vec![Failure::new("unknown", error.to_string())];
        if self.kind.is_external_secret() {
            self.write_status(parent, status, "", NAMESPACES_FAILED).await?;
        } else {
            let reason = "Errored";
            let message = "failed to get target Namespaces";
            let recorder = self.shared.recorder.with_source("external-secrets-controller");
            recorder.record(&parent.meta.reference(&self.kind.parent), Severity::Warning, reason, message);
            self.write_status(parent, status, reason, message).await?;
        }
        Ok(Outcome::Done)
    }

    /// Writes a child into each selected namespace, removes the children that are no longer wanted unless that is
    /// held, and reports the result in the parent's status.
    async fn provision(&self, parent: &Parent, spec: &Spec, refresh: Duration) -> Result<Outcome, ApiError> {
        let meta = &parent.meta;
        let needs_finalizer = self.needs_finalizer(parent, spec);
        meta.set_finalizer(&self.shared.api, &self.kind.parent, self.kind.finalizer, needs_finalizer).await?;

        // Write the child into each selected namespace. `written` gets the readiness of those that are now current.
        let name = spec.child_name(meta);
        let selected = self.namespaces.select("", |key, namespace| {
            (spec.selects(namespace) && !namespace.is_deleting()).then(|| key.name.clone())
        });
        let selected = BTreeSet::from_iter(selected);
        let mut report = Report::default();
        let mut written = BTreeMap::new();
        let desired = child::desired(self.kind, meta, spec, name);
        for namespace in &selected {
            let readiness =
                self.write_child(meta, &ObjectKey::new(namespace, name), &desired, &mut report).await;
            if let Some(readiness) = readiness {
                written.insert(namespace.clone(), readiness);
            }
        }

        // Find out which of the unwanted children have the only copy of a value.
        let mut children = self.children_of(parent);
        let target = child::target(self.kind, &spec.child, name);
        self.mark_only_copies(&mut children, name, &target, &selected, &mut report);

        // The writes can take long, and a spec that was corrected in the meantime must not delete anything.
        if self.parents.get(&meta.key()).is_none_or(|current| current.meta.generation != meta.generation) {
            return Ok(crate::api::object::stale());
        }

        // Stop waiting to inherit those children of other parents that this one no longer wants.
        self.stop_waiting(meta, name, &selected, &mut report).await;

        // Remove the unwanted children. `goal` describes the wanted ones, and `recorded` the namespace selectors that
        // the parent has accepted before, so that a new one can be suspected of a typo.
        let namespaces = self.namespaces.select("", |_, namespace| Some(namespace.clone()));
        let recorded = meta.annotations.get(SELECTORS).map(String::as_str);
        let goal = Goal::Children {
            spec,
            name,
            recorded,
            namespaces: &namespaces,
            target: target.as_deref(),
            written: &written,
        };
        self.remove_unwanted(meta, goal, children, &mut report).await?;
        if report.conflict {
            return Ok(crate::api::object::stale());
        }

        // Report the result, and schedule the next reconcile.
        self.write_status(parent, report.status(name), "", report.message()).await?;
        if selected.is_empty() {
            self.warn_about_empty_selection(meta, spec);
        }
        if !report.failed.is_empty() {
            coffer_runtime::queue::Remark::Failed.record();
        }
        Ok(match refresh {
            _ if report.retry => Outcome::Retry,
            Duration::ZERO => Outcome::Done,
            refresh => Outcome::After(schedule::period(&meta.name, refresh, self.shared.clock.now())),
        })
    }

    /// Holds, passes to another parent or deletes each of the `children` that `goal` does not want. Then records the
    /// namespace selectors that the parent has accepted, if those have changed.
    async fn remove_unwanted(
        &self,
        parent: &Meta,
        goal: Goal<'_>,
        children: Vec<Existing>,
        report: &mut Report,
    ) -> Result<(), ApiError> {
        let too_destructive: BTreeSet<ObjectKey> =
            children.iter().filter(|child| child.is_too_destructive).map(|child| child.key.clone()).collect();
        let decision = removal::decide(goal, children);
        for (key, hold) in &decision.held {
            report.held(self.kind, key, hold);
            if !self.kind.is_external_secret() && too_destructive.contains(key) {
                self.leave_values(key, report).await;
            }
        }
        for removal in self.pass_on(parent, decision.removals, Removal::key, report).await? {
            self.delete_child(removal, report).await;
        }
        if let Some(selectors) = decision.record {
            self.record_selectors(parent, &selectors, report).await;
        }
        Ok(())
    }

    /// Works out `has_only_copy` for the `children` that the parent no longer wants. It wants a child called `name` in
    /// each `selected` namespace, and an ExternalSecret among those writes the Secret `target`.
    fn mark_only_copies(
        &self,
        children: &mut [Existing],
        name: &str,
        target: &Option<String>,
        selected: &BTreeSet<String>,
        report: &mut Report,
    ) {
        for child in children {
            let is_wanted = child.key.name == name && selected.contains(&child.key.namespace);
            let has_successor = child.target == *target && selected.contains(&child.key.namespace);
            if self.kind.is_external_secret() && !is_wanted {
                child.has_only_copy = self.has_only_copy(child, report);
            }
            child.has_only_copy |= !is_wanted && !has_successor && self.rarely_generates(&child.key);
        }
    }

    /// Whether `parent` needs its finalizer. ESO never removes one from a ClusterPushSecret, so that kind gets it
    /// only if a value could be lost.
    fn needs_finalizer(&self, parent: &Parent, spec: &Spec) -> bool {
        self.kind.is_external_secret()
            || crate::push_record::object::generates_once(&spec.child)
            || child::destroys(self.kind, &spec.child)
            || self.children_of(parent).iter().any(|child| child.has_only_copy || child.is_too_destructive)
    }

    /// Creates or patches the child at `key`, and adds the result to `report`. Returns its readiness if it is now
    /// current and not being deleted, so that it can take over from a child with an earlier name.
    async fn write_child(
        &self,
        parent: &Meta,
        key: &ObjectKey,
        desired: &Json,
        report: &mut Report,
    ) -> Option<Readiness> {
        let api = &self.shared.api;
        let resource = &self.kind.child;
        let mut readiness = Readiness::Pending;
        let mut deleting = false;
        let (resource_version, cached) = self.children.get_versioned(key).unzip();
        let resource_version = resource_version.unwrap_or_default();

        // The child is missing, is this parent's, is another parent's, or has no parent.
        let result: Result<IgnoredAny, ApiError> = match cached.as_deref() {
            None => api.create(resource, key, "", desired, FIELD_MANAGER).await,
            Some(Some(child)) if child.parent == parent.name => {
                deleting = child.deleting;
                if !deleting || child.readiness == Readiness::Failing {
                    readiness = child.readiness;
                }
                match child.patch(self.kind, desired, &resource_version) {
                    Some(patch) => api.merge_patch(resource, key, "", &patch, FIELD_MANAGER).await,
                    None => Ok(IgnoredAny),
                }
            }
            Some(Some(child)) => {
                // Report the name as taken, and wait to inherit the child by becoming its second owner, unless this
                // parent's spec could delete pushed values that the child would leave.
                report.taken(self.kind, key, Some(child.parent.as_str()));
                let waits = !child.is_endangered_by(self.kind, &desired["spec"]);
                self.set_waiting(parent, key, waits, report).await;
                return None;
            }
            Some(None) => {
                report.taken(self.kind, key, None);
                return None;
            }
        };

        if result.is_err() {
            report.record(&key.namespace, &format!("could not create or update {}", resource.kind), result);
            return None;
        }
        report.written(self.kind, &key.namespace, readiness);
        (!deleting).then_some(readiness)
    }

    /// The cached children of `parent` that are not being deleted.
    fn children_of(&self, parent: &Parent) -> Vec<Existing> {
        let keeps = parent.spec.as_ref().is_ok_and(|(spec, _)| !child::destroys(self.kind, &spec.child));
        let is_own = |child: &Child| child.parent == parent.meta.name && !child.deleting;
        let keys = self.children.select("", |key, child| is_own(child.as_deref()?).then(|| key.clone()));
        let existing = keys.into_iter().filter_map(|key| {
            let (resource_version, cached) = self.children.get_versioned(&key)?;
            let child = cached.as_deref().filter(|child| is_own(child))?;
            // An ExternalSecret counts as having the only copy until `Self::has_only_copy` has shown otherwise.
            let has_only_copy = self.kind.is_external_secret() || child.pushes_only_copy(self.kind);
            let target = child.target(self.kind, &key.name);
            let is_too_destructive = keeps && child.destroys(self.kind);
            Some(Existing {
                key,
                uid: child.uid.clone(),
                resource_version,
                has_only_copy,
                is_too_destructive,
                target,
            })
        });
        existing.collect()
    }

    /// Whether an ExternalSecret `child` owns values that are generated only once. If the caches disagree about its
    /// version, this assumes so and reports a conflict.
    fn has_only_copy(&self, child: &Existing, report: &mut Report) -> bool {
        let object = self.shared.caches.external_secrets.get(&child.key);
        let Some(object) = object.filter(|object| object.resource_version == child.resource_version) else {
            report.conflict = true;
            return true;
        };
        let has_record =
            object.spec.as_deref().is_ok_and(|spec| Stored::is_needed(&self.shared, &object, spec));
        only_copy::generates_once(&object, has_record)
    }

    /// Whether the child `key` owns a password with an interval that stands for "never", and no other parent
    /// waits to continue it.
    fn rarely_generates(&self, key: &ObjectKey) -> bool {
        let object = self.shared.caches.external_secrets.get(key);
        let cached = self.children.get(key);
        let child = cached.as_deref().and_then(Option::as_deref);
        let is_awaited = child.is_some_and(|child| {
            let is_continued_by = |spec: &Spec| child.is_continued_by(self.kind, &spec.child, &key.name);
            let mut parents =
                child.waiting.iter().filter_map(|name| self.parents.get(&ObjectKey::new("", name)));
            parents.any(|parent| {
                !parent.meta.is_deleting()
                    && self.wants(&parent, key)
                    && parent.spec.as_ref().is_ok_and(|(spec, _)| is_continued_by(spec))
            })
        });
        if is_awaited {
            return false;
        }

        if self.kind.is_external_secret() {
            let mut specs = object.iter().flat_map(|it| &it.spec);
            specs.any(|spec| {
                only_copy::rarely_generates(spec) && spec.target.creation == CreationPolicy::Owner
            })
        } else {
            child.is_some_and(|child| child.pushes_rare_password(self.kind))
        }
    }

    /// Records an event that `parent` selects no namespace. It stays Ready, as in ESO, because its namespaces may
    /// be created later.
    fn warn_about_empty_selection(&self, parent: &Meta, spec: &Spec) {
        let about = parent.reference(&self.kind.parent);
        let message =
            format!("no {} is created, because {}", self.kind.child.kind, spec.explain_empty_selection());
        self.shared.recorder.record(&about, Severity::Warning, "NoNamespaceSelected", message);
    }

    /// Sets `deletionPolicy: None` on a PushSecret child that gets no other edit, so that its values stay when the
    /// garbage collector deletes it with the parent.
    async fn leave_values(&self, key: &ObjectKey, report: &mut Report) {
        let patch = json!({"spec": {"deletionPolicy": "None"}});
        let result: Result<IgnoredAny, ApiError> =
            self.shared.api.merge_patch(&self.kind.child, key, "", &patch, FIELD_MANAGER).await;
        report.record(&key.namespace, &format!("could not set the deletionPolicy of {}", key.name), result);
    }

    fn require_current(&self) -> Result<(), Stale> {
        Stale::check(self.kind.parent.plural, &self.parents)?;
        Stale::check(self.kind.child.plural, &self.children)?;
        Stale::check("namespaces", &self.namespaces)
    }

    async fn delete_child(&self, removal: Removal, report: &mut Report) {
        let api = &self.shared.api;
        let resource = &self.kind.child;
        let key = removal.key();
        let result = if let Err(stale) = self.require_current() {
            report.provisioned.insert(key.namespace.clone());
            Err(stale.into())
        } else if removal.orphans() {
            api.delete_orphaning(resource, key, removal.preconditions()).await
        } else {
            api.delete(resource, key, removal.preconditions()).await
        };
        let action = format!("{} in non matching namespace could not be deleted", self.kind.noun);
        report.record(&removal.key().namespace, &action, result);
    }

    /// Records the parent's namespace selectors in [`SELECTORS`], so that they are no longer suspected of a typo. A
    /// failure only prolongs that suspicion, so it causes a retry but does not fail the parent.
    async fn record_selectors(&self, parent: &Meta, selectors: &str, report: &mut Report) {
        let patch = json!({"metadata": {"uid": parent.uid, "annotations": {SELECTORS: selectors}}});
        let result: Result<IgnoredAny, ApiError> =
            self.shared.api.merge_patch(&self.kind.parent, &parent.key(), "", &patch, FIELD_MANAGER).await;
        if let Err(error) = result {
            tracing::warn!(name = parent.name, %error, "could not record the namespace selectors");
            report.retry = true;
        }
    }

    /// Patches the parent's status if it differs, with a Ready condition that is true if `message` is empty.
    async fn write_status(
        &self,
        parent: &Parent,
        status: Status,
        reason: &str,
        message: &str,
    ) -> Result<(), ApiError> {
        let condition = Condition::new("Ready", (message.is_empty(), reason, message), String::new());
        self.metrics.condition(&parent.meta.name, "", &condition);
        let status = (self.kind.encode_status)(status, condition);
        if status != parent.status {
            let patch = merge_diff(&parent.status, &status);
            parent.meta.patch_status(&self.shared.api, &self.kind.parent, patch).await?;
        }
        Ok(())
    }
}
