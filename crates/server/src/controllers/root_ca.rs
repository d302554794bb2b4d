//! Gives every active namespace a ConfigMap with the CA with which pods verify the server.
//!
//! If `kube-system/kube-root-ca.crt` is missing or does not verify the server, the certificates of `--client-ca-file`
//! are published, or else those of `--tls-cert-file`.

use std::sync::Arc;

use coffer_auth::authn::trust::certificates_only;
use coffer_auth::ports::{Change, GroupResource, Interest, ServedResource};
use coffer_types::Value;
use coffer_types::meta::Meta as _;

use super::service_accounts::is_live;
use super::{Action, Controller, Edit, Event, Key, Mirror, OptionalController, Target, core, queue};

pub(super) const NAME: &str = "kube-root-ca.crt";
const KEY: &str = "ca.crt";
const DESCRIPTION_KEY: &str = "kubernetes.io/description";
const DESCRIPTION: &str = "Contains a CA bundle that can be used to verify the kube-apiserver when using internal endpoints such as the internal service IP or kubernetes.default.svc. No other usage is guaranteed across distributions of Kubernetes clusters.";

/// Returns whether a PEM bundle verifies the serving certificate.
pub(crate) type Verifies = Arc<dyn Fn(&str) -> bool + Send + Sync>;

/// Chooses the CA to publish. kube-controller-manager may publish another bundle than the server's own.
///
/// | The ConfigMap in `kube-system` | Choice |
/// |---|---|
/// | is absent or empty, or contains a key | the server's own |
/// | does not verify the server, but the server's own does | the server's own |
/// | otherwise | its content |
#[derive(Clone)]
pub(super) struct ClusterCa {
    own: String,
    /// Tests whether a published bundle verifies the serving certificate. Without it, the server's own CA is always
    /// chosen.
    verifies: Option<Verifies>,
    /// The chosen bundle. With `verifies`, it is empty until the ConfigMaps have been listed.
    chosen: String,
}

impl From<&str> for ClusterCa {
    fn from(own: &str) -> Self {
        Self::new(own, None)
    }
}

impl ClusterCa {
    pub(super) fn new(own: &str, verifies: Option<Verifies>) -> Self {
        let chosen = if verifies.is_none() { own } else { "" }.to_owned();
        Self { own: own.to_owned(), verifies, chosen }
    }

    pub(super) fn watches_published_ca(&self) -> bool {
        self.verifies.is_some()
    }

    pub(super) fn pem(&self) -> &str {
        &self.chosen
    }

    /// Chooses the CA to publish again after a change of the ConfigMaps, and returns whether the choice changed.
    pub(super) fn apply(&mut self, change: &Change) -> bool {
        let Some(verifies) = &self.verifies else { return false };
        let is_source = |map: &Value| (map.namespace(), map.name()) == ("kube-system", NAME);
        let source = match change {
            Change::Reset(maps) => maps.iter().find(|map| is_source(map)),
            Change::Applied(map) if is_source(map) => Some(&**map),
            Change::Deleted(map) if is_source(map) => None,
            Change::Applied(_) | Change::Deleted(_) => return false,
        };

        let stored = source.map_or("", |map| map.str_at(&["data", KEY]));
        let is_kept = !stored.is_empty()
            && certificates_only(stored) == stored
            && (verifies(stored) || !verifies(&self.own));
        let chosen = if is_kept { stored } else { self.own.as_str() };
        std::mem::replace(&mut self.chosen, chosen.to_owned()) != chosen
    }
}

/// The controller that publishes the ConfigMap `kube-root-ca.crt`.
pub(super) struct RootCa {
    ca: ClusterCa,
    data: Value,
    namespaces: Mirror,
    maps: Mirror,
}

impl RootCa {
    pub(super) fn new(ca: impl Into<ClusterCa>) -> Self {
        let ca: ClusterCa = ca.into();
        Self {
            data: Value::from([(KEY, ca.pem())]),
            ca,
            namespaces: Mirror::default(),
            maps: Mirror::default(),
        }
    }

    /// Returns the action that creates or repairs the ConfigMap of a namespace, or `None` if it is up to date.
    fn publish(&self, namespace: &str) -> Option<Action> {
        let Some(existing) = self.maps.get(namespace, NAME) else {
            let mut map = Value::object();
            map.set_type("v1", "ConfigMap");
            map.set_meta_str("name", NAME);
            map.set_meta_str("namespace", namespace);
            map.set(&["metadata", "annotations", DESCRIPTION_KEY], DESCRIPTION);
            map.set(&["data"], self.data.clone());
            return Some(Action::Create(core("configmaps"), map));
        };

        let described = existing.annotation(DESCRIPTION_KEY).is_some_and(|text| !text.is_empty());
        if existing.get("data") == Some(&self.data) && described {
            return None;
        }

        let mut map = existing.clone();
        map.set(&["metadata", "annotations", DESCRIPTION_KEY], DESCRIPTION);
        map.set(&["data"], self.data.clone());
        Some(Action::Edit(Target::of(&core("configmaps"), existing), Edit::Replace(map)))
    }
}

impl Controller for RootCa {
    fn name(&self) -> &'static str {
        "root-ca-publisher"
    }

    fn watches(&self, _served: &[ServedResource]) -> Vec<GroupResource> {
        vec![core("namespaces"), core("configmaps")]
    }

    fn interest(&self, resource: &GroupResource) -> Interest {
        if *resource == core("configmaps") { Interest::Field("metadata.name", NAME) } else { Interest::Whole }
    }

    fn optional(&self) -> Option<OptionalController> {
        Some(OptionalController::RootCa)
    }

    fn step(&mut self, event: Event) -> Vec<Action> {
        match event {
            Event::Changed(resource, change) if resource.resource == "namespaces" => {
                queue(self.namespaces.apply(change))
            }
            Event::Changed(_, change) => {
                let concerns_all = self.ca.apply(&change) || matches!(change, Change::Reset(_));
                let changed = self.maps.apply_if(change, |map| map.name() == NAME);
                if concerns_all {
                    self.data = Value::from([(KEY, self.ca.pem())]);
                    return queue(self.namespaces.keys());
                }
                queue(changed.iter().map(|map| Key::named(&map.namespace)))
            }
            Event::Resync => queue(self.namespaces.keys()),
            _ => Vec::new(),
        }
    }

    /// Reconciles the namespace that `key` names.
    fn reconcile(&self, key: &Key) -> Vec<Action> {
        if !self.maps.synced() || !is_live(&self.namespaces, &key.name) {
            return Vec::new();
        }
        self.publish(&key.name).into_iter().collect()
    }
}
