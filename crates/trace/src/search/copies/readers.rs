//! The pods that read a Secret's remote keys themselves, through an agent, a webhook or the Secrets Store CSI driver.
//!
//! A strict wait finds the pods that name the remote key's whole path in an annotation, a literal variable or an
//! argument, or that mount a `SecretProviderClass` which names it. If such a pod was created before the Secret's last
//! change, it holds the wait until it is replaced or its workload is acknowledged. The same applies to the remote keys
//! of the Secret's copies.
//!
//! - Only the keys that an ExternalSecret or a PushSecret names now are searched for, and a version that a pod pins is
//!   not compared.
//! - For a pushed key, the time is that of the first push that the wait has seen after the change.
//! - For Vault and OpenBao, the path includes the mount, as in `secret/data/db` or `secret/db`. In other stores, only a
//!   key with a `/` counts. The results of a `find` are not matched.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use coffer_inventory::cluster::Inventory;
use coffer_inventory::kinds;
use coffer_inventory::list::{self, Scope, Search};
use coffer_inventory::object::Object;
use coffer_inventory::pod::Pod;
use coffer_inventory::references::{Destination, Usage};
use coffer_inventory::secret::{Subject, Timeline};
use coffer_inventory::words::{self, Confidence};
use coffer_model::ObjectRef;
use coffer_model::json::items;
use coffer_resolver::pod_spec::csi_class;
use coffer_runtime::api::ObjectKey;
use kube::Client;

use super::scan;
use crate::search::holders::{Holds, Match, literals};

/// Stands for a time that is unknown or has not come.
const NEVER: i64 = i64::MAX;

/// The time of the first push that was seen after a change, by Secret, time of the change, PushSecret and remote key.
/// Each later push moves the time in the status, and would make the restarted pods suspect again.
pub(crate) type Pushes = BTreeMap<(ObjectKey, i64, ObjectRef, String), i64>;

/// Collects the workloads that name a remote key, from the SecretProviderClasses and then the pods. It covers every
/// remote key, because the copies of a Secret are known only afterwards. The default value looks for none.
#[derive(Default)]
pub(crate) struct Readers {
    /// Each spelling of the paths that a Secret comes from or is pushed to, with the workloads that name it and the
    /// creation of their oldest such pod, in Unix seconds.
    paths: HashMap<String, BTreeMap<ObjectRef, i64>>,
    /// The SecretProviderClasses that name some of the remote `paths`, each with those that it names.
    classes: HashMap<ObjectKey, Vec<String>>,
}

impl Readers {
    pub(crate) fn new(inventory: &Inventory) -> Self {
        let entries = inventory.externals.values().flatten().flat_map(|it| &it.source.entries);
        let read = entries.filter_map(|it| Some((it.origin.as_ref()?, &it.path)));
        let pushed = inventory.pushes().flat_map(|it| &it.destinations).map(|it| (&it.store, &it.key));
        let paths = read.chain(pushed).flat_map(|(store, key)| spellings(inventory, store, key));
        Self { paths: paths.map(|it| (it, BTreeMap::new())).collect(), ..Self::default() }
    }

    pub(super) async fn read_classes(&mut self, client: &Client, scope: &Scope<'_>) -> Vec<Search> {
        if self.paths.is_empty() {
            return Vec::new();
        }
        let mut add = |Object { metadata, spec, .. }| {
            let paths = self.paths_in(literals::text(&spec["parameters"]).expose());
            self.classes.insert(ObjectKey::new(&metadata.namespace, &metadata.name), paths);
        };
        let resource = &kinds::PROVIDER_CLASSES;
        list::everywhere(client, resource.plural, resource, scope, "", &mut add).await
    }

    pub(super) fn add_pod(&mut self, pod: &Pod, object: &Object) {
        if self.paths.is_empty() {
            return;
        }
        let classes = items(&object.spec["volumes"]).iter().filter_map(csi_class);
        let mounted = classes.filter_map(|name| self.classes.get(&ObjectKey::new(&pod.namespace, name)));
        let texts = scan::literals(&object.spec, &object.metadata.annotations);
        let named = texts.values().flat_map(|it| self.paths_in(it.expose()));
        for path in Vec::from_iter(mounted.flatten().cloned().chain(named)) {
            let oldest = self.paths.entry(path).or_default().entry(pod.workload.clone()).or_insert(NEVER);
            *oldest = pod.created.min(*oldest);
        }
    }

    /// Returns the workloads that may have read a remote key of `subjects` before its change. The time of that change
    /// comes from the first subject that has the key.
    pub(crate) fn behind<'s>(
        &self,
        inventory: &Inventory,
        subjects: impl IntoIterator<Item = &'s Subject>,
        pushes: &mut Pushes,
    ) -> Vec<Match> {
        let mut seen = BTreeSet::new();
        let mut found = BTreeMap::new();
        let subjects = subjects.into_iter().filter(|_| !self.paths.is_empty());
        let changes = subjects.flat_map(|it| changes(inventory, it, pushes));
        for (path, changed) in changes.filter(|it| seen.insert(it.0.clone())) {
            for (workload, _) in self.paths.get(&path).into_iter().flatten().filter(|it| *it.1 <= changed) {
                found.entry(workload).or_insert_with(|| Match {
                    object: workload.clone(),
                    usage: format!("it may have read {path} from the store before the change; restart it"),
                    confidence: Confidence::Possible,
                    holds: Holds::Doubted,
                });
            }
        }
        found.into_values().collect()
    }

    /// Returns the known paths that `text` names, also inside a URL of Vault's API.
    fn paths_in(&self, text: &[u8]) -> Vec<String> {
        let known = |path: &str| self.paths.get_key_value(path).map(|it| it.0.clone());
        let words = str::from_utf8(text).into_iter().flat_map(words::paths);
        words.filter_map(|it| known(it).or_else(|| known(it.split_once("/v1/")?.1))).collect()
    }
}

/// The paths that `subject` comes from or is pushed to, each with the latest time at which the store can have changed
/// there.
fn changes(
    inventory: &Inventory,
    Subject { key, timeline, .. }: &Subject,
    pushes: &mut Pushes,
) -> BTreeMap<String, i64> {
    let changed = timeline.as_ref().and_then(Timeline::last_change).unwrap_or(NEVER);
    let entries = inventory.writers(key).iter().flat_map(|it| &it.source.entries);
    let mut remote = Vec::from_iter(entries.filter_map(|it| Some((it.origin.as_ref()?, &it.path, changed))));
    for referrer in inventory.references(key, timeline.as_ref()).iter().filter(|it| !it.is_former) {
        let Usage::Pushed(push) = referrer.usage else { continue };
        let pushed = push.refreshed.filter(|it| push.ready && push.replaces && changed <= *it);
        for Destination { store, key: path, .. } in &push.destinations {
            let first =
                pushes.entry((key.clone(), changed, referrer.object.clone(), path.clone())).or_insert(NEVER);
            *first = pushed.unwrap_or(NEVER).min(*first);
            remote.push((store, path, *first));
        }
    }

    let mut paths = BTreeMap::new();
    for (store, key, time) in remote {
        for path in spellings(inventory, store, key) {
            let latest = paths.entry(path).or_insert(time);
            *latest = time.max(*latest);
        }
    }
    paths
}

fn spellings(inventory: &Inventory, store: &ObjectRef, key: &str) -> Vec<String> {
    let paths = inventory.stores.get(store).map_or_else(|| vec![key.to_owned()], |it| it.paths(key));
    paths.iter().map(|it| it.trim_matches('/')).filter(|it| it.contains('/')).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use coffer_types::time::Timestamp;
    use serde_json::{from_value, json};

    use super::*;
    use crate::fixtures::absent_secret;
    use coffer_inventory::kinds;
    use coffer_inventory::secret::Secret;

    #[test]
    fn a_pushed_path_changes_with_the_first_push_after_the_change() {
        let time = |second: i64| Timestamp::from_second(second).unwrap().to_string();
        let written = json!([{"manager": "a", "time": time(100), "fieldsV1": {"f:data": {"f:a": {}}}}]);
        let metadata = json!({"creationTimestamp": time(100), "managedFields": written});
        let data = [("a".to_owned(), "new-value-1".to_owned().into())].into_iter().collect();
        let secret = Secret::of(from_value(metadata).unwrap(), data);
        let subject = Subject { timeline: Some(Timeline::new(&secret, &[])), ..absent_secret() };
        let resource = kinds::all().into_iter().find(|it| it.kind == "PushSecret").unwrap();
        let mut pushes = Pushes::new();
        for (pushed, ready, created, expected) in
            [(50, "True", 150, 1), (120, "False", 150, 1), (200, "True", 150, 1), (300, "True", 250, 0)]
        {
            let entry = json!({"match": {"secretKey": "a", "remoteRef": {"remoteKey": "team/db"}}});
            let push = json!({"metadata": {"name": "p", "namespace": "ns"},
                "spec": {"selector": {"secret": {"name": "db"}}},
                "status": {"refreshTime": time(pushed), "conditions": [{"type": "Ready", "status": ready}],
                    "syncedPushSecrets": {"SecretStore/vault": {"team/db": entry}}}});
            let mut inventory = Inventory::default();
            inventory.add(&resource, &from_value(push).unwrap());
            let mut readers = Readers::new(&inventory);
            let metadata =
                json!({"name": "agent", "creationTimestamp": time(created), "annotations": {"a": "team/db"}});
            let pod = from_value(json!({"metadata": metadata})).unwrap();
            readers.add_pod(&Pod::new(&pod, &[]), &pod);
            assert_eq!(readers.behind(&inventory, [&subject], &mut pushes).len(), expected, "{pushed}");
        }
    }
}
