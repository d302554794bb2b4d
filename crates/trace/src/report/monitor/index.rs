//! Finds the objects that concern a Secret, and the Secrets that a change concerns, without a scan. Pure.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, Hash, RandomState};
use std::sync::Arc;

use coffer_inventory::cluster::reduced::Reduced;
use coffer_runtime::api::ObjectKey;

#[derive(Default)]
pub(super) struct Index {
    /// Objects, by the Secrets that they use, write or name.
    by_secret: ObjectsByKey,
    /// Nodes, events, ReplicaSets and pods, by the subject on which they give evidence, such as a node or a pod's
    /// failed mounts.
    describing: ObjectsByKey,
    /// Pods and workloads, by the subjects in `describing` on which their verdict depends.
    depending: ObjectsByKey,
}

impl Index {
    /// Replaces one version of an object with the next. Returns the Secrets to evaluate, with repetitions.
    pub(super) fn replace(&mut self, old: Option<Arc<Reduced>>, new: Option<Arc<Reduced>>) -> Vec<ObjectKey> {
        let affects_pods = !old.as_ref().zip(new.as_ref()).is_some_and(|(old, new)| old.describes_as(new));

        let mut affected = Vec::new();
        for (object, is_present) in [(old, false), (new, true)] {
            let Some(object) = object else { continue };
            for secret in object.secrets() {
                self.by_secret.set(&secret, &object, is_present);
                affected.push(secret);
            }
            for context in object.depends_on() {
                self.depending.set(&context, &object, is_present);
            }

            if let Some(context) = object.describes() {
                self.describing.set(&context, &object, is_present);
                if affects_pods {
                    let relayed = self.depending.get(&context).filter_map(|it| it.relays());
                    let indirect = relayed.flat_map(|context| Vec::from_iter(self.depending.get(&context)));
                    affected.extend(self.depending.get(&context).chain(indirect).flat_map(|it| it.secrets()));
                }
            }
        }
        affected
    }

    /// Each object that the verdict on `secret` depends on.
    pub(super) fn concerning(&self, secret: &ObjectKey) -> Vec<&Reduced> {
        let mut found = BTreeMap::new();
        let mut pending = Vec::from_iter(self.by_secret.get(secret));
        // An object that selects Secrets by label is indexed under the empty name.
        pending.extend(self.by_secret.get(&ObjectKey::new(&secret.namespace, "")));
        while let Some(object) = pending.pop() {
            if found.insert(address(object), &**object).is_none() {
                pending.extend(object.depends_on().iter().flat_map(|context| self.describing.get(context)));
            }
        }
        found.into_values().collect()
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        [&self.by_secret, &self.describing, &self.depending].iter().all(|index| index.objects.is_empty())
    }
}

/// Objects by the hash of a key, which is far smaller than the key. A collision only adds an object that the
/// evaluation ignores.
#[derive(Default)]
struct ObjectsByKey {
    hasher: RandomState,
    objects: BTreeMap<(u64, usize), Arc<Reduced>>,
}

impl ObjectsByKey {
    fn set(&mut self, key: &impl Hash, object: &Arc<Reduced>, is_present: bool) {
        let position = (self.hasher.hash_one(key), address(object));
        if is_present {
            self.objects.insert(position, object.clone());
        } else {
            self.objects.remove(&position);
        }
    }

    fn get<K: Hash>(&self, key: &K) -> impl Iterator<Item = &Arc<Reduced>> + use<'_, K> {
        let hash = self.hasher.hash_one(key);
        self.objects.range((hash, 0)..=(hash, usize::MAX)).map(|(_, object)| object)
    }
}

/// Identifies one version of an object.
fn address(object: &Arc<Reduced>) -> usize {
    Arc::as_ptr(object).addr()
}
