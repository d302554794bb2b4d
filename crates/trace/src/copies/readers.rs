//! The pods that read a Secret's remote keys themselves, through an agent, a webhook or the Secrets Store CSI driver.

use std::collections::{BTreeSet, HashMap};

use coffer_runtime::api::ObjectKey;
use kube::Client;

use super::scan;
use crate::cluster::object::{Object, items};
use crate::cluster::references::Usage;
use crate::cluster::{Inventory, list};
use crate::consumers::pod::Pod;
use crate::gather::Subject;
use crate::holders::{Confidence, Holds, Match, literals, words};
use crate::secret::Timeline;
use crate::{Search, csi};

/// Receives the SecretProviderClasses and then the pods, on behalf of one Secret.
pub(crate) struct Readers {
    /// Each spelling of the paths that the Secret comes from or is pushed to.
    paths: BTreeSet<String>,
    /// The latest time at which the Secret can have changed, in Unix seconds, if that is known.
    changed: Option<i64>,
    /// The classes that name one of the paths, with that path.
    classes: HashMap<ObjectKey, String>,
    pub(crate) found: BTreeSet<Match>,
}

impl Readers {
    pub(crate) fn new(inventory: &Inventory, Subject { key, timeline, .. }: &Subject) -> Self {
        let entries = inventory.writers(key).iter().flat_map(|it| &it.source.entries);
        let mut remote = Vec::from_iter(entries.filter_map(|it| Some((it.origin.as_ref()?, &it.path))));
        for referrer in inventory.references(key, timeline.as_ref()) {
            if let Usage::Pushed(push) = referrer.usage {
                remote.extend(push.destinations.iter().map(|it| (&it.store, &it.key)));
            }
        }
        let paths = remote.into_iter().flat_map(|(store, key)| match inventory.stores.get(store) {
            Some(store) => store.paths(key),
            None => vec![key.clone()],
        });
        Self {
            paths: paths.map(|it| it.trim_matches('/').to_owned()).filter(|it| it.contains('/')).collect(),
            changed: timeline.as_ref().and_then(Timeline::last_change),
            classes: HashMap::new(),
            found: BTreeSet::new(),
        }
    }

    /// Lists all namespaces, or `namespace` if that is forbidden.
    pub(super) async fn read_classes(client: &Client, namespace: &str, all: &mut [Self]) -> Vec<Search> {
        if all.iter().all(|it| it.paths.is_empty()) {
            return Vec::new();
        }
        let mut add = |Object { metadata, spec, .. }| {
            let text = literals::text(&spec["parameters"]);
            for readers in all.iter_mut() {
                let key = ObjectKey::new(&metadata.namespace, &metadata.name);
                let path = readers.path_in(text.expose()).cloned();
                readers.classes.extend(path.map(|it| (key, it)));
            }
        };
        list::everywhere(client, csi::CLASSES.plural, &csi::CLASSES, namespace, "", &mut add).await
    }

    pub(super) fn add_pod(&mut self, pod: &Pod, object: &Object) {
        if self.paths.is_empty() || self.changed.is_some_and(|it| it < pod.created) {
            return;
        }
        let mut classes = items(&object.spec["volumes"]).iter().filter_map(csi::class);
        let mounted = classes.find_map(|name| self.classes.get(&ObjectKey::new(&pod.namespace, name)));
        let texts = scan::literals(&object.spec, &object.metadata.annotations);
        let Some(path) = mounted.or_else(|| texts.values().find_map(|it| self.path_in(it.expose()))) else {
            return;
        };
        self.found.insert(Match {
            object: pod.workload.clone(),
            usage: format!("it may have read {path} from the store before the change; restart it"),
            confidence: Confidence::Possible,
            holds: Holds::Possibly,
        });
    }

    /// A path also counts in a URL of Vault's API.
    fn path_in(&self, text: &[u8]) -> Option<&String> {
        words::paths(str::from_utf8(text).ok()?)
            .find_map(|it| self.paths.get(it).or_else(|| self.paths.get(it.split_once("/v1/")?.1)))
    }
}
