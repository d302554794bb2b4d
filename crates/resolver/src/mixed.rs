//! Tells generated keys from stored ones in a Secret without a template, without running a generator. Pure.

use std::collections::BTreeSet;

use coffer_model::annotations::refresh::Record;
use coffer_model::secret::{Secret, SecretMap};

use crate::managed;
use crate::spec::{ExternalSecret, FromEntry, Spec};

/// The keys of a Secret that a comparison with the stored values alone would misjudge.
#[derive(Default)]
#[non_exhaustive]
pub struct MixedKeys {
    /// A generator overrides their stored values.
    overridden: BTreeSet<String>,
    /// They are not generated, and the stores no longer have them.
    pub dropped: BTreeSet<String>,
    /// The stores do not have their values, and nothing shows whether they are generated.
    pub uncertain: BTreeSet<String>,
}

impl MixedKeys {
    /// `stored` is what the stores return now. `is_partial` means that they lack an entry.
    pub fn of(
        owner: &ExternalSecret,
        spec: &Spec,
        secret: &Secret,
        stored: &SecretMap,
        is_partial: bool,
    ) -> Self {
        // A later entry of `dataFrom` overrides an earlier one, and `data` overrides them all.
        let first = spec.data_from.iter().position(FromEntry::reads_store);
        let last = spec.data_from.iter().rposition(FromEntry::reads_store);
        let is_contested = |key: &String| {
            stored.get(key).is_some_and(|value| secret.data.get(key).is_some_and(|held| held != value))
                && spec.data.iter().all(|entry| *entry.secret_key != **key)
        };
        let mut others = managed::own_keys(owner, spec, secret);
        others.retain(|key| !stored.contains_key(key));
        let has_others = !others.is_empty();
        // Otherwise the spec names every stored key, and all of them are there.
        others.retain(|_| is_partial || first.is_some());
        let Some(generated) = generated_keys(owner, spec, secret) else {
            // Without keys of their own, the generators must have filled those of a store.
            if !has_others && spec.generators().any(|(index, _)| first < Some(index)) {
                others.extend(stored.keys().filter(|key| is_contested(key)).cloned());
            }
            return Self { uncertain: others, ..Self::default() };
        };
        let mut mixed = Self::default();
        for (index, key) in generated {
            others.remove(&key);
            if is_contested(&key) && first < Some(index) {
                if last < Some(index) { &mut mixed.overridden } else { &mut mixed.uncertain }.insert(key);
            }
        }
        mixed.uncertain.retain(|key| !mixed.overridden.contains(key));
        Self { dropped: others, ..mixed }
    }

    /// Whether `key` is known to get the value that the stores have for it.
    pub fn is_stored(&self, key: &str) -> bool {
        !self.overridden.contains(key) && !self.uncertain.contains(key)
    }
}

/// The keys of each generator, with its index. `None` unless the provenance annotation locates all of them.
fn generated_keys(owner: &ExternalSecret, spec: &Spec, secret: &Secret) -> Option<Vec<(usize, String)>> {
    let (record, mut keys) = (Record::of(secret, &owner.key.name)?, Vec::new());
    for (index, _) in spec.generators() {
        let generated = record.generated.get(&index.to_string())?;
        if spec.data_from[index].rewrites.is_empty() {
            keys.extend(generated.values.keys().map(|name| (index, name.clone())));
            continue;
        }
        for (key, ..) in generated.values.values() {
            // Equal values are all located in the first key that has one.
            let value = secret.data.get(key);
            if 1 < secret.data.values().filter(|other| Some(*other) == value).count() {
                return None;
            }
            keys.push((index, key.clone()));
        }
    }
    Some(keys)
}
