//! Distinguishes generated keys from stored ones in a Secret without a template, without running a generator. Pure.

use std::collections::BTreeSet;

use coffer_model::annotations::refresh::Record;
use coffer_model::secret::{Secret, SecretMap};

use crate::managed;
use crate::spec::{ExternalSecret, FromEntry, Spec};

/// For a Secret with both generated and stored values, the keys that a comparison with the stores alone would misjudge.
#[derive(Default)]
pub(crate) struct MixedKeys {
    /// The keys whose value from a store is overridden by a generator.
    overridden: BTreeSet<String>,
    /// The keys that are not generated, and that the stores no longer have.
    pub dropped: BTreeSet<String>,
    /// The keys whose value the stores do not have, while nothing shows whether it is generated.
    pub uncertain: BTreeSet<String>,
}

impl MixedKeys {
    /// Classifies the keys of `secret`, which the ExternalSecret `owner` fills from both stores and generators. A key
    /// is `overridden` if a generator replaces a store's value, `dropped` if it came from a store that no longer has
    /// it, and `uncertain` if nothing shows whether it is generated.
    ///
    /// `stored` is what the stores return now, and `is_partial` means that they lack an entry.
    pub(crate) fn of(
        owner: &ExternalSecret,
        spec: &Spec,
        secret: &Secret,
        stored: &SecretMap,
        is_partial: bool,
    ) -> Self {
        // Find the first and last entry of `dataFrom` that reads a store. A later entry overrides an earlier one, and
        // `data` overrides them all.
        let first_store = spec.data_from.iter().position(FromEntry::reads_store);
        let last_store = spec.data_from.iter().rposition(FromEntry::reads_store);
        // A key is contested if the Secret's value differs from the stores', and a generator could have overridden it.
        let is_contested = |key: &String| {
            stored.get(key).is_some_and(|value| secret.data.get(key).is_some_and(|held| held != value))
                && spec.data.iter().all(|entry| *entry.secret_key != **key)
        };

        // `unstored` has the keys that this ExternalSecret wrote, and that the stores do not return.
        let mut unstored = managed::own_keys(owner, spec, secret);
        unstored.retain(|key| !stored.contains_key(key));
        let has_unstored = !unstored.is_empty();
        // If no `dataFrom` reads a store and no entry is absent, these keys must all be generated, so forget them.
        unstored.retain(|_| is_partial || first_store.is_some());

        // An annotation on the Secret says which generator wrote which key. Without that, the keys stay uncertain.
        let Some(generated) = generated_keys(owner, spec, secret) else {
            // If no key is left for the generators, they must have overridden those of a store.
            if !has_unstored && spec.generators().any(|(index, _)| first_store < Some(index)) {
                unstored.extend(stored.keys().filter(|key| is_contested(key)).cloned());
            }
            return Self { uncertain: unstored, ..Self::default() };
        };

        // A generated key was not dropped. If it is contested, the generator's position decides whether it certainly
        // overrides the stores.
        let mut mixed = Self::default();
        for (index, key) in generated {
            unstored.remove(&key);
            if is_contested(&key) && first_store < Some(index) {
                let overrides_every_store = last_store < Some(index);
                if overrides_every_store {
                    mixed.overridden.insert(key);
                } else {
                    mixed.uncertain.insert(key);
                }
            }
        }
        mixed.uncertain.retain(|key| !mixed.overridden.contains(key));
        Self { dropped: unstored, ..mixed }
    }

    /// Whether `key` is known to get the value that the stores have for it.
    pub(crate) fn is_stored(&self, key: &str) -> bool {
        !self.overridden.contains(key) && !self.uncertain.contains(key)
    }
}

/// Returns each generated key with the index of its generator. `None` unless the provenance annotation locates all of
/// them.
fn generated_keys(owner: &ExternalSecret, spec: &Spec, secret: &Secret) -> Option<Vec<(usize, String)>> {
    let record = Record::of(secret, &owner.key.name)?;
    let mut keys = Vec::new();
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
