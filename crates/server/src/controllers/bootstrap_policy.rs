//! Reconciles the stored roles and bindings with the bootstrap policy, once at start.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use coffer_auth::authz::bootstrap::{GROUP, Reconciliation, objects, reconcile};
use coffer_auth::authz::rbac::PolicyKind;
use coffer_auth::ports::{GroupResource, ServedResource};
use coffer_types::Value;
use coffer_types::meta::Meta as _;

use super::{Action, Controller, Edit, Event, Key, Mirror, Target, queue};

/// The controller that creates or repairs the default RBAC roles and bindings at start, and then stops. An
/// administrator's later changes are kept.
pub(super) struct BootstrapPolicy {
    expected: Vec<Value>,
    stored: [Mirror; 4],
    done: Arc<AtomicBool>,
}

impl BootstrapPolicy {
    pub(super) fn new(done: Arc<AtomicBool>) -> Result<Self, String> {
        Ok(Self { expected: objects()?, stored: Default::default(), done })
    }

    pub(super) fn omit_own_roles(&mut self) {
        self.expected.retain(|object| !object.name().starts_with("coffer:"));
    }

    /// Returns the kind of an expected object, and the stored object of the same name if there is one.
    fn stored(&self, expected: &Value) -> Option<(PolicyKind, Option<&Value>)> {
        let index = PolicyKind::ALL.iter().position(|kind| kind.kind() == expected.kind())?;
        Some((PolicyKind::ALL[index], self.stored[index].get(expected.namespace(), expected.name())))
    }

    /// Whether every default role and binding is stored as it should be. The search starts with the last one, which is
    /// written last.
    fn is_done(&self) -> bool {
        self.expected
            .iter()
            .rev()
            .filter_map(|expected| Some((expected, self.stored(expected)?.1)))
            .all(|(expected, stored)| matches!(reconcile(expected, stored), Reconciliation::Keep))
    }

    fn actions(&self) -> Vec<Action> {
        let mut actions = Vec::new();
        for expected in &self.expected {
            let Some((kind, stored)) = self.stored(expected) else { continue };
            let resource = GroupResource::new(GROUP, kind.resource());
            match reconcile(expected, stored) {
                Reconciliation::Keep => {}
                Reconciliation::Create(object) => actions.push(Action::Create(resource, object)),
                Reconciliation::Update(object) => {
                    actions.push(Action::Edit(Target::of(&resource, &object), Edit::Replace(object)));
                }
                Reconciliation::Recreate(object) => {
                    let old = stored.map(|stored| Target::of(&resource, stored));
                    actions.extend(old.map(|old| Action::Delete(old, None)));
                    actions.push(Action::Create(resource, object));
                }
            }
        }
        actions
    }
}

impl Controller for BootstrapPolicy {
    fn name(&self) -> &'static str {
        "bootstrap-policy"
    }

    fn watches(&self, _served: &[ServedResource]) -> Vec<GroupResource> {
        PolicyKind::ALL.iter().map(|kind| GroupResource::new(GROUP, kind.resource())).collect()
    }

    fn step(&mut self, event: Event) -> Vec<Action> {
        if self.done.load(Ordering::Acquire) {
            return Vec::new();
        }

        let is_full_sync = match event {
            Event::Changed(resource, change) => {
                let was_synced = self.stored.iter().all(Mirror::synced);
                let index = PolicyKind::ALL.iter().position(|kind| kind.resource() == resource.resource);
                if let Some(index) = index {
                    self.stored[index].apply(change);
                }
                !was_synced
            }
            _ => true,
        };
        if !self.stored.iter().all(Mirror::synced) {
            return Vec::new();
        }

        if self.is_done() {
            self.done.store(true, Ordering::Release);
            self.expected = Vec::new();
            self.stored = Default::default();
            return Vec::new();
        }
        // All writes are requested after the first lists and at each resync, but not again for every object that
        // arrives.
        queue(is_full_sync.then(Key::default))
    }

    fn reconcile(&self, _policy: &Key) -> Vec<Action> {
        self.actions()
    }
}
