//! Tells generated keys from stored ones in a Secret without a template, without running a generator. Pure.

use std::collections::{BTreeMap, BTreeSet};

use coffer_model::annotations;
use coffer_model::secret::{Secret, SecretMap};
use serde::Deserialize;

use crate::managed;
use crate::spec::{ExternalSecret, FromEntry, Source, Spec};

/// The keys of a Secret that a comparison with the stored values alone would misjudge.
#[derive(Default)]
#[non_exhaustive]
pub struct MixedKeys {
    /// A generator overrides their stored values.
    pub overridden: BTreeSet<String>,
    /// They are not generated, and the stores no longer have them.
    pub dropped: BTreeSet<String>,
    /// The stores do not have them, and nothing records whether they are generated.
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
        let is_stored = |entry: &FromEntry| matches!(entry.source, Source::Extract(_) | Source::Find(_));
        // Otherwise the spec names every stored key, and all of them are there.
        let may_lose_keys = is_partial || spec.data_from.iter().any(is_stored);
        let mut others = managed::own_keys(owner, spec, secret);
        others.retain(|key| may_lose_keys && !stored.contains_key(key));
        let Some(mut generated) = generated_keys(owner, spec, secret) else {
            return Self { uncertain: others, ..Self::default() };
        };
        others.retain(|key| !generated.contains(key));
        // A later entry of `dataFrom` overrides an earlier one, and `data` overrides them all.
        let last_stored = spec.data_from.iter().rposition(is_stored);
        let generators_win = spec.generators().all(|(index, _)| last_stored < Some(index));
        generated.retain(|key| generators_win && spec.data.iter().all(|entry| *entry.secret_key != **key));
        Self { overridden: generated, dropped: others, uncertain: BTreeSet::new() }
    }
}

/// `None` unless the provenance annotation locates the values of every generator.
fn generated_keys(owner: &ExternalSecret, spec: &Spec, secret: &Secret) -> Option<BTreeSet<String>> {
    #[derive(Deserialize)]
    struct Record {
        generated: BTreeMap<usize, Generated>,
    }
    #[derive(Deserialize)]
    struct Generated {
        values: BTreeMap<String, (String, usize, usize)>,
    }
    let record: Record =
        serde_json::from_str(secret.annotation(&annotations::provenance(&owner.key.name))?).ok()?;
    let mut keys = BTreeSet::new();
    for (index, _) in spec.generators() {
        let is_renamed = !spec.data_from[index].rewrites.is_empty();
        for (name, (located, ..)) in &record.generated.get(&index)?.values {
            // Equal values are all located in one key, so the name is the better evidence.
            keys.insert(if is_renamed { located } else { name }.clone());
        }
    }
    Some(keys)
}
