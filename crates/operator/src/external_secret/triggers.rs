//! Which changes in the cluster queue which ExternalSecrets.
//!
//! An edit of a `templateFrom` source refreshes a periodic ExternalSecret at once, unless it has generators or sync
//! windows, or the operator itself writes that source.

use std::sync::Arc;

use coffer_model::Object;
use coffer_model::annotations::MANAGED_LABEL;
use coffer_resolver::spec::{CreationPolicy, ExternalSecret};
use coffer_resolver::stores::Store;
use coffer_runtime::api::{ObjectKey, Resource, SECRETS};
use coffer_runtime::informer::Change;
use coffer_runtime::queue::Urgency;

use super::controller::{Controller, Writing, needs_reconcile};
use super::indexes::Link;
use super::machine;
use crate::api::object::requests_refresh;
use crate::api::wire;
use crate::context::caches::{NamespaceMeta, SecretMeta};
use crate::credential::ledger::owner::is_annotated;
use crate::credential::ledger::record::{Destination, Record};
use crate::credential::ledger::saved;
use crate::generated::writer;
use crate::internal::{self, GENERATED, Lifetime, REPLACED, replaced};

impl Controller {
    /// Updates the indexes and queues an ExternalSecret that has changed, unless only its status has.
    pub(crate) fn changed(&self, change: &Change<'_, ExternalSecret>) {
        // Keep the last synced version of an edited object, until the edit has synced too.
        self.shared.caches.note_edit(change);
        if let (Some(old), Some(new)) = (&change.old, &change.new)
            && !needs_reconcile(old, new)
        {
            return;
        }

        {
            let mut indexes = self.indexes.lock();
            for (object, add) in [(&change.old, false), (&change.new, true)] {
                if let Some(object) = object {
                    indexes.change(object, add);
                }
            }
        }

        // If it was deleted or has another target now, wake the other writers of the old target.
        if let (Some(old), None) = (&change.old, &change.new) {
            self.target_abandoned(old);
        }
        if let (Some(old), Some(new)) = (&change.old, &change.new)
            && old.generation != new.generation
            && old.target() != new.target()
        {
            self.target_abandoned(old);
        }

        // If an annotation asks for a refresh, the next one must not reuse a store's cached response.
        if let (Some(old), Some(new)) = (&change.old, &change.new)
            && requests_refresh(&old.annotations, &new.annotations)
        {
            self.with_memory(new, |memory| memory.is_requested = true);
        }

        // Queue it. A lane is the part of the queue for the objects that use the same stores and kinds of generator.
        let urgency = match (&change.old, &change.new) {
            (_, None) => Urgency::Deletion,
            (_, Some(new)) if new.deleting => Urgency::Deletion,
            (None, Some(new)) if new.status.synced.is_empty() => Urgency::Fresh,
            // After a start: everything that is in order can wait for what is new.
            (None, Some(_)) => Urgency::Periodic,
            (Some(_), Some(_)) => Urgency::Fresh,
        };
        let lane =
            change.new.as_ref().or(change.old.as_ref()).map(|object| object.lane()).unwrap_or_default();
        self.notice(change.key.clone(), lane, urgency);
    }

    /// Queues an ExternalSecret for a watch event, and notes the time. Whoever caused the event may have written to
    /// the store just before, so the refresh must not reuse an older response.
    fn notice(&self, key: ObjectKey, lane: u64, urgency: Urgency) {
        self.memory.lock().entry(key.clone()).or_default().noticed = Some(self.shared.clock.monotonic());
        self.queue.add(key, lane, urgency);
    }

    /// Wakes the other writers of a target that `old` no longer writes. They may continue from its record of
    /// generated values, or repair what it overwrote.
    fn target_abandoned(&self, old: &ExternalSecret) {
        self.review_record(&writer::subject(old));
        let target = old.target();
        self.wake(&target, &Link::Secret(&target.name), &|object| {
            self.with_memory(object, |memory| {
                memory.secret = None;
                memory.has_lost_neighbour = true;
            });
            true
        });
    }

    /// Has the record of generated values and the copies of the target `subject` checked for deletion, if it has any.
    pub(super) fn review_record(&self, subject: &ObjectKey) {
        // The daily check finds the earlier copies of a target that lacks the latest.
        if self.shared.caches.secrets.get(&internal::key(subject, REPLACED)).is_some() {
            for (key, _) in replaced::notes(&self.shared, subject) {
                self.sweeps.add(key, (), Urgency::Periodic);
            }
        }
        let key = internal::key(subject, GENERATED);
        if self.shared.caches.secrets.get(&key).is_some() {
            self.sweeps.add(key, (), Urgency::Fresh);
        }
    }

    /// Has the copies checked for deletion that the new one in `change` pushes out.
    fn review_earlier_copies(&self, change: &Change<'_, SecretMeta>) {
        let Some(Lifetime::OfCopy(new, _)) = change.new.as_ref().and_then(|it| it.lifetime.as_deref()) else {
            return;
        };
        let copies = replaced::notes(&self.shared, &ObjectKey::new(&change.key.namespace, &new.subject));
        let all = Vec::from_iter(copies.iter().map(|(_, note)| note.clone()).chain([new.clone()]));
        for (key, note) in copies {
            if !note.was_held && !note.is_reserved(&all) {
                self.sweeps.add(key, (), Urgency::Periodic);
            }
        }
    }

    /// Updates the indexes for a Secret that has changed, and queues the ExternalSecrets that it concerns. One of
    /// Coffer's own Secrets is also queued to be checked for deletion.
    pub(crate) fn secret_changed(&self, change: &Change<'_, SecretMeta>) {
        // Index the Secret by the label that names the ExternalSecret which created it.
        for (meta, present) in [(&change.old, false), (&change.new, true)] {
            if let Some(meta) = meta.as_ref().filter(|meta| !meta.created_by.is_empty()) {
                self.indexes.lock().set(&Link::OwnerLabel(&meta.created_by), change.key, present);
            }
        }

        // Only Coffer's own Secrets have a `lifetime`, and `sweeps` is the queue that checks whether it is over. When a
        // Secret is deleted, the record of its generated values is checked.
        match &change.new {
            Some(meta) if meta.lifetime.is_some() => {
                self.sweeps.add(change.key.clone(), (), Urgency::Periodic)
            }
            Some(_) => {}
            None => self.review_record(change.key),
        }
        if change.old.is_some() && change.key.name.ends_with(REPLACED) {
            self.review_earlier_copies(change);
        }
        if let (Some(old), None) = (&change.old, &change.new)
            && let Some(Lifetime::OfTarget(name, ..)) = old.lifetime.as_deref()
        {
            // A record of generated values was deleted. They are imported again while the target still has them.
            self.wake(change.key, &Link::Secret(name), &|_| true);
        }

        // Queue the ExternalSecrets that have this Secret as their target, unless the event is of a version that they
        // know or are writing. A Secret that no operator manages concerns only those that are waiting for it or have
        // failed.
        let managed = [&change.old, &change.new].into_iter().flatten().any(|meta| meta.managed);
        // A Secret that no operator manages concerns only the ExternalSecrets that are waiting for it or have
        // failed.
        self.wake(change.key, &Link::Secret(&change.key.name), &|object| {
            // A refresh that has just found it missing has not written that into the status yet.
            let is_awaited = change.old.is_none() && object.creation() == Some(CreationPolicy::Merge);
            let is_concerned = managed
                || is_awaited
                || object.status.ready() != "True"
                || machine::says_missing(&object.status);
            is_concerned && !self.is_own_echo(&object.key, change)
        });

        // Queue the ExternalSecret whose companion this is.
        self.wake(change.key, &Link::Companion(&change.key.name), &|_| true);
        // One whose `coffer.dev/retire` was removed is not in that index, and can still undo. It is found by the
        // companion's name, as long as it has a Rotation object.
        let owner =
            change.key.name.strip_suffix(".previous").map(|name| ObjectKey::new(&change.key.namespace, name));
        if let Some(owner) = owner
            .filter(|it| self.mirror.shows(it))
            .and_then(|it| self.shared.caches.external_secrets.get(&it))
            && !is_annotated(&owner)
        {
            self.queue.add(owner.key.clone(), owner.lane(), Urgency::Fresh);
        }

        // Queue those that use the Secret otherwise, as in `templateFrom`.
        self.related_changed(SECRETS.kind, change.key, managed);
    }

    /// Queues the ExternalSecrets whose rotation depends on a GeneratorState that has changed, as when a lease is
    /// renewed or a credential is revoked.
    pub(crate) fn state_changed(&self, Change { key, old, new }: &Change<'_, Record>) {
        let Some(state) = new.as_ref().or(old.as_ref()) else { return };
        if new.is_none() {
            self.sweeps.add(saved::key(key), (), Urgency::Fresh);
        }

        let writers = match &state.destination {
            Some(Destination::Secret(name)) => self.indexes.lock().get(&key.namespace, &Link::Secret(name)),
            _ => Vec::new(),
        };
        let owner = state.owner.as_ref().map(|(name, _)| ObjectKey::new(&key.namespace, name));
        owner.iter().for_each(|owner| self.mirror.update(owner));

        let is_news = match (old, new) {
            (Some(old), Some(new)) => {
                // The deletion of a state without a deadline passes it to a successor.
                let is_inherited = new.deleting && !old.deleting && new.deadline.is_none();
                let is_surveyed = old.survey != new.survey || old.leftovers != new.leftovers;
                is_inherited || is_surveyed || old.term != new.term || old.failure != new.failure
            }
            _ => true,
        };
        for key in writers.into_iter().chain(owner).filter(|_| is_news) {
            if let Some(object) = self.shared.caches.external_secrets.get(&key)
                && (state.reach.is_cluster()
                    || state.term.is_some()
                    || state.survey.has_moved
                    || is_annotated(&object))
            {
                self.queue.add(key, object.lane(), Urgency::Fresh);
            }
        }
    }

    /// Queues the rotating ExternalSecrets of a namespace when `--rotation-namespace-selector` begins or ceases to
    /// match it, so that their rotations continue or stop.
    pub(crate) fn namespace_changed(&self, Change { key, old, new }: &Change<'_, NamespaceMeta>) {
        let Some(rotations) = &self.shared.settings.rotations else { return };
        let covers = |it: Option<&NamespaceMeta>| rotations.covers(&key.name, it.map(|it| &*it.labels));
        if covers(old.as_deref()) == covers(new.as_deref()) {
            return;
        }
        let rotating = self.shared.caches.external_secrets.select(&key.name, |key, object| {
            (is_annotated(object) || self.mirror.shows(key)).then(|| (key.clone(), object.lane()))
        });
        for (key, lane) in rotating {
            self.queue.add(key, lane, Urgency::Fresh);
        }
    }

    /// Starts to watch a kind that is a target or a template source, unless it is watched already.
    pub(super) fn watch(&self, resource: &Resource) {
        if *resource == SECRETS || !self.indexes.lock().watched.insert(*resource) {
            return;
        }
        let Some(this) = self.this.upgrade() else { return };
        let kind = resource.kind;
        let keep = |object: Object| {
            let managed = object.label(MANAGED_LABEL) == "true";
            wire::keep(object, managed)
        };
        let changed = move |change: Change<'_, bool>| {
            this.related_changed(kind, change.key, change.new.is_some_and(|managed| *managed));
        };
        tokio::spawn(self.watches.feed_on_demand(resource, &Arc::default(), keep, changed));
    }

    /// Queues the ExternalSecrets that write the changed object instead of a Secret, or have it as a template source.
    fn related_changed(&self, kind: &str, key: &ObjectKey, managed: bool) {
        self.wake(key, &Link::GenericTarget(kind, &key.name), &|_| true);
        // Templates that read each other's targets must not wake each other forever.
        self.wake(key, &Link::TemplateSource(kind, &key.name), &|object| {
            !managed || object.status.ready() != "True"
        });
    }

    /// Queues each ExternalSecret that `link` leads to in the namespace of `changed`, if it is `concerned`.
    fn wake(&self, changed: &ObjectKey, link: &Link<'_>, concerned: &dyn Fn(&ExternalSecret) -> bool) {
        let linked = self.indexes.lock().get(&changed.namespace, link);
        for key in linked {
            if let Some(object) =
                self.shared.caches.external_secrets.get(&key).filter(|object| concerned(object))
            {
                self.notice(key, object.lane(), Urgency::Fresh);
            }
        }
    }

    /// Whether `owner` has seen this version of its Secret already, or will check it when its pending write ends.
    fn is_own_echo(&self, owner: &ObjectKey, change: &Change<'_, SecretMeta>) -> bool {
        let Some((version, _)) = self.shared.caches.secrets.get_versioned(change.key) else { return false };
        let mut memory = self.memory.lock();
        let Some(memory) = memory.get_mut(owner) else { return false };
        if let Some(writing) = &mut memory.writing {
            writing.saw_change = true;
            return true;
        }
        memory.seen(change.key, &version).is_some()
    }

    /// Marks the Secret of `object` as being written. Until the guard is dropped, its watch events queue nothing.
    pub(super) fn writing<'a>(&'a self, object: &'a ExternalSecret) -> WritingGuard<'a> {
        self.with_memory(object, |memory| memory.writing = Some(Writing::default()));
        WritingGuard { controller: self, object, written: None }
    }

    /// Queues the ExternalSecrets that are not ready and use `store`, if that store is ready after its change.
    pub(crate) fn store_changed(&self, store: &Store) {
        if !store.is_ready() {
            return;
        }
        let waiting = self.shared.caches.external_secrets.select(&store.key.namespace, |key, object| {
            (object.status.ready() != "True" && object.stores().contains(&store.key))
                .then(|| (key.clone(), object.lane()))
        });
        for (key, lane) in waiting {
            self.queue.add(key, lane, Urgency::Fresh);
        }
    }
}

/// Lasts for one write of a Secret. When it is dropped, it queues the ExternalSecret if the watch has meanwhile
/// delivered a version that the write did not create.
pub(super) struct WritingGuard<'a> {
    controller: &'a Controller,
    object: &'a ExternalSecret,
    /// The resourceVersion that the write has created, if it succeeded.
    pub(super) written: Option<String>,
}

impl Drop for WritingGuard<'_> {
    fn drop(&mut self) {
        let mut memory = self.controller.memory.lock();
        let writing = memory.get_mut(&self.object.key).and_then(|memory| memory.writing.take());
        drop(memory);
        if !writing.is_some_and(|writing| writing.saw_change) {
            return;
        }
        let cached = self.controller.shared.caches.secrets.get_versioned(&self.object.target());
        // Somebody else wrote too: that is a change like any other.
        if cached.map(|(version, _)| version) != self.written {
            self.controller.notice(self.object.key.clone(), self.object.lane(), Urgency::Fresh);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};

    use super::super::controller::FINALIZER;
    use super::*;

    /// Upstream's table of update events that pass.
    #[test]
    fn changes_that_count() {
        let base = json!({"metadata": {"name": "a", "namespace": "ns", "uid": "u", "generation": 1}});
        let with = |path: &[&str], value: Json| {
            let mut object = base.clone();
            let mut at = &mut object;
            for key in path {
                at = &mut at[*key];
            }
            *at = value;
            ExternalSecret::parse(&object).unwrap()
        };
        let old = ExternalSecret::parse(&base).unwrap();
        let cases = [
            ("status", with(&["status"], json!({"syncedResourceVersion": "1"})), false),
            ("resourceVersion", with(&["metadata", "resourceVersion"], json!("9")), false),
            ("generation", with(&["metadata", "generation"], json!(2)), true),
            ("labels", with(&["metadata", "labels"], json!({"a": "b"})), true),
            ("annotations", with(&["metadata", "annotations"], json!({"a": "b"})), true),
            (
                "the operator's own annotation",
                with(&["metadata", "annotations"], json!({"coffer.dev/source-versions": "{}"})),
                false,
            ),
            ("finalizers", with(&["metadata", "finalizers"], json!(["x"])), true),
            ("the own finalizer is set", with(&["metadata", "finalizers"], json!([FINALIZER])), false),
            ("and another one with it", with(&["metadata", "finalizers"], json!(["x", FINALIZER])), true),
            ("deletion", with(&["metadata", "deletionTimestamp"], json!("2020-01-01T00:00:00Z")), true),
            ("another object", with(&["metadata", "uid"], json!("v")), true),
        ];
        for (name, new, expected) in cases {
            assert_eq!(needs_reconcile(&old, &new), expected, "{name}");
        }
        // If somebody removes the operator's finalizer, a reconcile has to set it again.
        let held = with(&["metadata", "finalizers"], json!([FINALIZER]));
        assert!(needs_reconcile(&held, &old));
    }
}
