//! Whether a copy has a credential, and what the times of a mirror's writes say about that. Pure.

use std::collections::BTreeMap;

use coffer_inventory::secret::{Secret, Timeline};
use coffer_model::ObjectRef;
use coffer_providers::contract::SecretMap;
use coffer_runtime::api::ObjectKey;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::search::holders::table::ReferenceTable;

/// The seconds by which the recorded time of a replacement can follow the write, and so the write of a mirror.
const RECORDING_DELAY: i64 = 2;

/// The objects other than its origins that have a credential or have had it.
pub type Copies = BTreeMap<ObjectRef, Possession>;

/// The Secret of which the one with this `metadata` declares itself a mirror. Its namespace is empty if the mirror
/// does not state it.
pub fn mirror_source(metadata: &mut ObjectMeta) -> Option<ObjectKey> {
    metadata.annotations.as_ref()?;
    let secret = Secret::of(std::mem::take(metadata), SecretMap::new());
    let source = ReferenceTable::built_in().mirrored_from(&secret).map(|(_, source)| source);
    *metadata = secret.metadata;
    source
}

/// Whether `source` allows `mirror`. Otherwise anybody could keep a credential valid with an annotation.
pub(super) fn is_allowed_mirror(source: &Secret, mirror: &Secret) -> bool {
    let table = ReferenceTable::built_in();
    let controller = table.mirrored_from(mirror).map(|(controller, _)| controller);
    controller.is_some_and(|it| table.allows_mirror(source, it, &mirror.key().namespace))
}

/// The latest Unix time at which the data of a Secret or ConfigMap can have changed, if it shows one.
pub(super) fn last_change(object: &Secret) -> Option<i64> {
    Timeline::new(object, &[]).last_change()
}

/// Whether a copy still has a credential.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Possession {
    /// It has the credential, or may have.
    Has,
    /// It has not had the credential since this Unix time.
    LostBy(i64),
}

impl Possession {
    /// Evaluates a mirror that was last `changed` at this time, for a credential that was `issued` then and that the
    /// `source` of the mirror has or has lost. `source_changed` is the last change of that. `None` if the mirror has
    /// never had the credential.
    pub(super) fn of_mirror(
        changed: i64,
        issued: i64,
        source: Self,
        source_changed: Option<i64>,
    ) -> Option<Self> {
        let Self::LostBy(lost) = source else { return Some(Self::Has) };
        let has_followed =
            source_changed.is_some_and(|it| it <= changed) || lost <= changed + RECORDING_DELAY;
        (issued <= changed).then_some(if has_followed { Self::LostBy(changed) } else { Self::Has })
    }
}

#[cfg(test)]
mod tests {
    use super::Possession::{Has, LostBy};
    use super::*;

    #[test]
    fn a_mirror_has_a_credential_from_its_first_write_after_the_issue_until_one_after_the_replacement() {
        for (name, changed, source, source_changed, expected) in [
            ("stuck before the issue", 99, LostBy(200), Some(200), None),
            ("stuck with it", 100, LostBy(200), Some(200), Some(Has)),
            ("written before the replacement was recorded", 199, LostBy(200), Some(300), Some(LostBy(199))),
            ("as new as its source", 190, LostBy(200), Some(190), Some(LostBy(190))),
            ("late", 250, LostBy(200), Some(300), Some(LostBy(250))),
            ("left by a deleted source", 100, LostBy(200), None, Some(Has)),
            ("of a copy that has it", 250, Has, Some(100), Some(Has)),
        ] {
            assert_eq!(Possession::of_mirror(changed, 100, source, source_changed), expected, "{name}");
        }
    }
}
