//! Creates the objects that every cluster has: the system PriorityClasses, the default ServiceCIDR, and the Service
//! `kubernetes`.

use coffer_auth::ports::{GroupResource, Interest, ServedResource};
use coffer_types::Value;
use coffer_types::meta::Meta as _;
use coffer_types::validation::kinds::system_priority_classes;

use super::{Action, Controller, Event, Key, Mirror, core, queue};
use crate::service_addresses::Range;

/// The controller that creates the system PriorityClasses, the default ServiceCIDR and the Service `kubernetes`, and
/// recreates any that is deleted.
pub(super) struct ClusterDefaults {
    range: Range,
    priority_classes: Mirror,
    service_cidrs: Mirror,
    services: Mirror,
}

impl ClusterDefaults {
    pub(super) fn new(range: Range) -> Self {
        Self {
            range,
            priority_classes: Mirror::default(),
            service_cidrs: Mirror::default(),
            services: Mirror::default(),
        }
    }
}

fn priority_classes() -> GroupResource {
    GroupResource::new("scheduling.k8s.io", "priorityclasses")
}

fn service_cidrs() -> GroupResource {
    GroupResource::new("networking.k8s.io", "servicecidrs")
}

impl Controller for ClusterDefaults {
    fn name(&self) -> &'static str {
        "cluster-defaults"
    }

    fn watches(&self, _served: &[ServedResource]) -> Vec<GroupResource> {
        vec![priority_classes(), service_cidrs(), core("services")]
    }

    fn interest(&self, resource: &GroupResource) -> Interest {
        if *resource == core("services") {
            Interest::Field("metadata.name", "kubernetes")
        } else {
            Interest::Metadata
        }
    }

    fn step(&mut self, event: Event) -> Vec<Action> {
        let resources = match event {
            Event::Changed(resource, change) => {
                match resource.resource.as_str() {
                    "priorityclasses" => self.priority_classes.apply(change),
                    "servicecidrs" => self.service_cidrs.apply(change),
                    _ => self.services.apply(change),
                };
                vec![resource]
            }
            _ => self.watches(&[]),
        };
        queue(resources.iter().map(|resource| Key::new(&resource.group, &resource.resource)))
    }

    fn inputs(&self, key: &Key) -> Option<Vec<GroupResource>> {
        Some(vec![GroupResource::new(&key.namespace, &key.name)])
    }

    /// Creates the missing objects of the resource whose group and plural are `key`.
    fn reconcile(&self, key: &Key) -> Vec<Action> {
        let mut actions = Vec::new();
        if key.name == "priorityclasses" && self.priority_classes.synced() {
            let missing = system_priority_classes();
            let missing =
                missing.into_iter().filter(|class| self.priority_classes.get("", class.name()).is_none());
            actions.extend(missing.map(|class| Action::Create(priority_classes(), class)));
        }

        if key.name == "servicecidrs"
            && self.service_cidrs.synced()
            && self.service_cidrs.get("", "kubernetes").is_none()
        {
            let mut range = Value::object();
            range.set_type("networking.k8s.io/v1", "ServiceCIDR");
            range.set_meta_str("name", "kubernetes");
            range.set(&["spec", "cidrs"], vec![Value::from(self.range.to_string())]);
            actions.push(Action::Create(service_cidrs(), range));
        }

        if key.name == "services"
            && self.services.synced()
            && self.services.get("default", "kubernetes").is_none()
        {
            actions.push(Action::Create(core("services"), self.service()));
        }
        actions
    }
}

impl ClusterDefaults {
    /// Builds the Service through which clients inside the cluster reach this server.
    fn service(&self) -> Value {
        let mut service = Value::object();
        service.set_type("v1", "Service");
        service.set_meta_str("name", "kubernetes");
        service.set_meta_str("namespace", "default");
        service.set(&["metadata", "labels", "component"], "apiserver");
        service.set(&["metadata", "labels", "provider"], "kubernetes");
        let port = Value::from([
            ("name", Value::from("https")),
            ("protocol", "TCP".into()),
            ("port", 443.into()),
            ("targetPort", 6443.into()),
        ]);
        service.set(&["spec", "ports"], vec![port]);
        service.set(&["spec", "clusterIP"], self.range.first().to_string());
        service.set(&["spec", "type"], "ClusterIP");
        service.set(&["spec", "sessionAffinity"], "None");
        service
    }
}
