//! Gives every active namespace a ServiceAccount named `default`.

use coffer_auth::ports::{Change, GroupResource, Interest, ServedResource};
use coffer_types::Value;
use coffer_types::meta::Meta as _;

use super::{Action, Controller, Event, Key, Mirror, OptionalController, core, queue};

const NAME: &str = "default";

/// The controller that creates the missing `default` ServiceAccounts.
#[derive(Default)]
pub(super) struct DefaultServiceAccounts {
    namespaces: Mirror,
    accounts: Mirror,
}

impl Controller for DefaultServiceAccounts {
    fn name(&self) -> &'static str {
        "default-service-accounts"
    }

    fn watches(&self, _served: &[ServedResource]) -> Vec<GroupResource> {
        vec![core("namespaces"), core("serviceaccounts")]
    }

    fn optional(&self) -> Option<OptionalController> {
        Some(OptionalController::ServiceAccount)
    }

    fn interest(&self, resource: &GroupResource) -> Interest {
        if *resource == core("namespaces") { Interest::Whole } else { Interest::Field("metadata.name", NAME) }
    }

    fn step(&mut self, event: Event) -> Vec<Action> {
        match event {
            Event::Changed(resource, change) if resource.resource == "namespaces" => {
                queue(self.namespaces.apply(change))
            }
            Event::Changed(_, change @ Change::Reset(_)) => {
                self.accounts.apply(change);
                queue(self.namespaces.keys())
            }
            Event::Changed(_, change) => {
                queue(self.accounts.apply(change).iter().map(|key| Key::named(&key.namespace)))
            }
            Event::Resync => queue(self.namespaces.keys()),
            _ => Vec::new(),
        }
    }

    /// Reconciles the namespace that `key` names.
    fn reconcile(&self, key: &Key) -> Vec<Action> {
        let namespace = &key.name;
        let is_missing = self.accounts.synced() && self.accounts.get(namespace, NAME).is_none();
        if !is_missing || !is_live(&self.namespaces, namespace) {
            return Vec::new();
        }
        let mut account = Value::object();
        account.set_type("v1", "ServiceAccount");
        account.set_meta_str("name", NAME);
        account.set_meta_str("namespace", namespace);
        vec![Action::Create(core("serviceaccounts"), account)]
    }
}

/// Whether the namespace `name` is active and not being deleted.
pub(super) fn is_live(namespaces: &Mirror, name: &str) -> bool {
    namespaces.get("", name).is_some_and(|namespace| {
        namespace.deletion_timestamp().is_none() && namespace.str_at(&["status", "phase"]) == "Active"
    })
}
