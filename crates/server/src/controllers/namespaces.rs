//! The namespaces that every cluster has.

use coffer_auth::ports::{GroupResource, ServedResource};
use coffer_types::Value;
use coffer_types::meta::Meta as _;

use super::{Action, Controller, Event, Key, Mirror, core, queue};

/// The namespaces that every cluster has.
pub const SYSTEM_NAMESPACES: [&str; 4] = ["kube-system", "kube-public", "kube-node-lease", "default"];

/// The controller that creates the system namespaces, and recreates any that is deleted.
#[derive(Default)]
pub(super) struct SystemNamespaces {
    namespaces: Mirror,
}

impl Controller for SystemNamespaces {
    fn name(&self) -> &'static str {
        "system-namespaces"
    }

    fn watches(&self, _served: &[ServedResource]) -> Vec<GroupResource> {
        vec![core("namespaces")]
    }

    fn step(&mut self, event: Event) -> Vec<Action> {
        if let Event::Changed(_, change) = event {
            self.namespaces.apply(change);
        }
        queue(SYSTEM_NAMESPACES.map(Key::named))
    }

    fn reconcile(&self, key: &Key) -> Vec<Action> {
        if !self.namespaces.synced() || self.namespaces.get("", &key.name).is_some() {
            return Vec::new();
        }
        let mut namespace = Value::object();
        namespace.set_type("v1", "Namespace");
        namespace.set_meta_str("name", &key.name);
        vec![Action::Create(core("namespaces"), namespace)]
    }
}
