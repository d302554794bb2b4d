//! Deletes the IPAddresses that reserve a cluster IP for no Service, as an interrupted write leaves them.
//!
//! An address is reserved before its Service is stored, so it must be unused for longer than a write can take.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coffer_auth::ports::{Change, GroupResource, ServedResource};
use coffer_types::Value;
use coffer_types::meta::Meta as _;

use super::{Action, Controller, Event, Key, Mirror, Target, core, queue};
use crate::service_addresses::{ALLOCATOR, MANAGED_BY, addresses, cluster_ips};

/// How long an address stays reserved without its Service.
const GRACE: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct AddressRepair {
    /// The IPAddresses that an API server has created.
    addresses: Mirror,
    /// The cluster IPs of each Service. It is `None` until the first list.
    services: Option<BTreeMap<Key, Vec<String>>>,
    /// The unused addresses whose timers run, each as its UID and its name.
    waiting: BTreeSet<Key>,
    /// The addresses that have stayed unused until their timers ended, by name, each with its UID.
    expired: BTreeMap<String, String>,
}

impl AddressRepair {
    /// Returns the IPAddress `name` if its Service does not have that address.
    fn unused(&self, name: &str) -> Option<&Value> {
        let address = self.addresses.get("", name)?;
        let parent = |field| address.str_at(&["spec", "parentRef", field]);
        let held = self.services.as_ref()?.get(&Key::new(parent("namespace"), parent("name")));
        (!held.is_some_and(|held| held.iter().any(|held| held == name))).then_some(address)
    }

    /// Starts the timer of an address that has become unused, or has it deleted if that has ended.
    fn check(&mut self, name: &str) -> Option<Action> {
        let uid = self.unused(name).map(|address| address.uid().to_owned());
        if uid.is_some() && self.expired.get(name) == uid.as_ref() {
            return Some(Action::Reconcile(Key::named(name)));
        }
        self.expired.remove(name);
        let timer = Key::new(&uid?, name);
        self.waiting.insert(timer.clone()).then(|| Action::Later(GRACE, Box::new(Event::Due(timer))))
    }

    /// Caches a change of the Services, and returns the addresses that it concerns.
    fn service_changed(&mut self, change: &Change) -> Vec<Key> {
        let services = self.services.get_or_insert_default();
        let entry = |service: &Value| (Key::of(service), cluster_ips(service));
        let before = match change {
            Change::Reset(all) => {
                *services = all.iter().map(entry).collect();
                return self.addresses.keys().collect();
            }
            Change::Applied(service) => services.insert(Key::of(service), cluster_ips(service)),
            Change::Deleted(service) => services.remove(&Key::of(service)),
        };
        before.iter().flatten().map(|address| Key::named(address)).collect()
    }
}

impl Controller for AddressRepair {
    fn name(&self) -> &'static str {
        "service-address-repair"
    }

    fn watches(&self, _served: &[ServedResource]) -> Vec<GroupResource> {
        vec![core("services"), addresses()]
    }

    fn step(&mut self, event: Event) -> Vec<Action> {
        let concerned = match event {
            Event::Changed(resource, change) if resource.resource == "services" => {
                self.service_changed(&change)
            }
            Event::Changed(_, change) => self
                .addresses
                .apply_if(change, |address| address.str_at(&["metadata", "labels", MANAGED_BY]) == ALLOCATOR),
            Event::Due(timer) => {
                self.waiting.remove(&timer);
                let Key { namespace: uid, name } = timer;
                let is_unused = self.unused(&name).is_some_and(|address| address.uid() == uid);
                return queue(is_unused.then(|| {
                    self.expired.insert(name.clone(), uid);
                    Key::named(&name)
                }));
            }
            Event::Resync => self.addresses.keys().collect(),
            _ => Vec::new(),
        };
        concerned.iter().filter_map(|key| self.check(&key.name)).collect()
    }

    fn reconcile(&self, key: &Key) -> Vec<Action> {
        let has_expired =
            |address: &&Value| self.expired.get(&key.name).is_some_and(|uid| uid == address.uid());
        let leaked = self.unused(&key.name).filter(has_expired);
        leaked.map(|address| Action::Delete(Target::of(&addresses(), address), None)).into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{applied, check, deleted, object, reset};
    use super::*;

    #[test]
    fn an_address_is_freed_once_it_has_stayed_without_its_service() {
        let address = |name: &str, manager: &str| {
            let mut address =
                object(name, &[("spec.parentRef.namespace", "a"), ("spec.parentRef.name", "s")]);
            address.set(&["metadata", "labels", MANAGED_BY], manager);
            address
        };
        let service = object("a/s", &[("spec.clusterIPs[]", "10.0.0.5")]);
        let due = || Event::Due(Key::new("10.0.0.5-uid", "10.0.0.5"));
        check(
            &mut AddressRepair::default(),
            vec![
                (
                    reset("ipaddresses", &[address("10.0.0.5", ALLOCATOR), address("10.0.0.6", "other")]),
                    vec![],
                ),
                (reset("services", &[]), vec!["later 60"]),
                (Event::Resync, vec![]),
                (applied("services", &service), vec![]),
                (due(), vec![]),
                (deleted("services", &service), vec!["later 60"]),
                (due(), vec!["delete ipaddresses /10.0.0.5 None"]),
                (Event::Resync, vec!["delete ipaddresses /10.0.0.5 None"]),
                (applied("services", &service), vec![]),
                (Event::Resync, vec![]),
            ],
        );
    }
}
