//! The settings with which rotations find and restart the holders of an earlier value.

use std::time::Duration;

use coffer_lang::label_selector::LabelSelector;
use coffer_model::Labels;
use coffer_model::annotations::rotation;
use coffer_model::secret::Secret;
use coffer_resolver::spec::ExternalSecret;
use coffer_trace::holders::{CutOver, HolderSearch};
use coffer_types::SecretBytes;

use super::ledger::saved::keys_containing;
use crate::generated::provenance::Provenance;

/// The most holders of an earlier value whose names are stored in a companion or a GeneratorState.
pub(crate) const MAX_HOLDERS: usize = 20;

/// The settings of rotations.
#[derive(Clone)]
pub struct Rotations {
    /// The search that finds and restarts holders.
    pub holders: HolderSearch,
    /// `--rotation-namespaces`; `*` stands for all.
    pub namespaces: Vec<String>,
    /// `--rotation-namespace-selector`: it adds the namespaces that have these labels. An operator for one
    /// namespace sees no labels.
    pub namespace_selector: Option<LabelSelector>,
    /// `--rotation-settling-time`: the time between the two searches that have to find nobody.
    pub settling_time: Duration,
}

impl Rotations {
    /// Creates settings that rotate in all namespaces, with the default 30 seconds between the two final searches.
    pub fn new(holders: HolderSearch) -> Self {
        Self {
            holders,
            namespaces: vec!["*".to_owned()],
            namespace_selector: None,
            settling_time: Duration::from_secs(30),
        }
    }

    /// Whether the operator rotates in `namespace`. `labels` is `None` if the namespace's labels are not known.
    pub(crate) fn covers(&self, namespace: &str, labels: Option<&Labels>) -> bool {
        let is_named = self.namespaces.iter().any(|it| it == "*" || it == namespace);
        let is_selected = (self.namespace_selector.as_ref().zip(labels)).is_some_and(|(selector, labels)| {
            selector.matches_with(|key| labels.get(key).map(String::as_str))
        });
        is_named || is_selected
    }
}

/// The end of the password that `target` has from the generator in `spec.dataFrom[index]` of `object`. `None` if the
/// target does not show that password.
pub fn cut_over_of_generated(object: &ExternalSecret, index: usize, target: &Secret) -> Option<CutOver> {
    let (mut values, _) = Provenance::of(target, object)?.recover_at(&index.to_string(), target)?;
    Some(cut_over(object, (target, target), values.remove("password")?, false))
}

/// The end of `password`, as the target of `object` goes from `present` to `wanted`.
pub(crate) fn cut_over(
    object: &ExternalSecret,
    (present, wanted): (&Secret, &Secret),
    password: SecretBytes,
    is_hand_made: bool,
) -> CutOver {
    CutOver {
        secret: object.target(),
        keys: keys_containing(&present.data, &password),
        password,
        is_hand_made,
        acknowledged: wanted.annotation(rotation::ACKNOWLEDGED_HOLDERS).unwrap_or_default().to_owned(),
        rereads_files: rotation::rereads_files(&object.annotations),
    }
}
