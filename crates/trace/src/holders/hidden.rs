//! The copies in other namespaces that hold the rotation of an isolated one, which must not learn their names.

use std::collections::BTreeMap;
use std::sync::Arc;

use coffer_model::{HolderName, ObjectRef};
use coffer_runtime::api::ObjectKey;
use parking_lot::Mutex;

use super::{findings, names};
use crate::evaluate::facts::Trace;
use crate::search::copies::isolation::HiddenCopies;
use crate::search::copies::values::whole::CopiedValue;

/// The hidden copies of each Secret whose pods are not yet known to be current. They are only in memory, because the
/// Secret's namespace can read every record of its rotation.
#[derive(Clone, Default)]
pub(super) struct Hidden(Arc<Mutex<BTreeMap<ObjectKey, HiddenCopies>>>);

impl Hidden {
    /// Notes the hidden copies that `trace` has found, and returns all whose pods may have an old value. A copy that
    /// has lost its old value or is gone counts as current.
    pub(super) fn note(&self, trace: &Trace) -> HiddenCopies {
        let secret = ObjectKey::new(&trace.namespace, &trace.name);
        let mut all = self.0.lock();
        let earlier = all.remove(&secret).unwrap_or_default();
        let mut copies = HiddenCopies::from_iter(earlier.keys().map(|it| (it.clone(), CopiedValue::Current)));
        copies.extend(trace.hidden_copies.clone());

        // The trace evaluates the pods of a declared copy itself. A workload is found for as long as a pod has the value.
        copies.retain(|copy, value| match value {
            CopiedValue::Old => !findings::is_held_by(trace, copy),
            CopiedValue::Current => {
                names::input(copy).is_some() && trace.copies.iter().all(|it| it.traced.object != *copy)
            }
        });
        for (copy, _) in
            copies.iter().filter(|(it, value)| **value == CopiedValue::Old && !earlier.contains_key(it))
        {
            tracing::info!(%secret, copy = %HolderName::new(copy, ""), "another namespace has an earlier value");
        }

        if !copies.is_empty() {
            all.insert(secret, copies.clone());
        }
        copies
    }

    /// Forgets a `copy` of `secret` whose pods are current.
    pub(super) fn forget(&self, secret: &ObjectKey, copy: &ObjectRef) {
        let mut all = self.0.lock();
        if let Some(copies) = all.get_mut(secret) {
            copies.remove(copy);
            if copies.is_empty() {
                all.remove(secret);
            }
        }
    }
}
