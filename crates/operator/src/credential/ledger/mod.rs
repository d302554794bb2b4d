//! What is recorded about credentials. No other code of the operator parses or writes these records.
//!
//! | Object | Content | Module |
//! |---|---|---|
//! | a GeneratorState | one credential, from its issue until it has ended | `record`, `edit`, `stored`, `leftovers` |
//! | the Secret `STATE.credential` | its values, and the administrator's login | `saved` |
//! | the Secret `OWNER.previous` | the generations of a target, and the progress of its rotation | `companion`, `ended` |
//! | the ExternalSecret's annotations | the policy | `owner` |

pub(crate) mod companion;
mod edit;
pub(crate) mod ended;
pub(crate) mod leftovers;
pub(crate) mod owner;
pub(crate) mod record;
pub(crate) mod saved;
pub(crate) mod stored;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coffer_model::Object;
use coffer_model::annotations::credentials::{Credentials, Term};
use coffer_runtime::api::{ApiError, ObjectKey};

use self::companion::Companion;
pub(crate) use self::edit::{Edit, create, edited, write, write_unchanged};
use self::owner::Owner;
pub(crate) use self::owner::{is_leaked, leaked};
use self::record::{GENERATOR_STATES, Record};
use crate::context::view::View;

/// Records by the names of their GeneratorStates.
pub(crate) type Records = BTreeMap<String, Arc<Record>>;

/// The recorded credentials about which one plan decides whether to keep or revoke them. [`Ledger::read`] and
/// [`Ledger::of`] are the only ways to build one.
pub(crate) struct Ledger {
    pub(crate) records: Records,
    /// The owner's companion. It is empty unless a rotation has read the ledger.
    pub(crate) companion: Companion,
}

impl Ledger {
    /// Reads the ledger for the rotation of `owner`: all credentials that [belong to](Record::belongs_to) it, that its
    /// `companion` still lists, or that its target has `named`.
    pub(crate) async fn read(
        owner: Owner<'_>,
        companion: Companion,
        named: Option<&Credentials>,
    ) -> Result<Self, ApiError> {
        let Owner { shared, object, .. } = owner;
        let own = |key: &ObjectKey, record: &Arc<Record>| record.belongs_to(object).then(|| key.name.clone());
        let mut names = shared.caches.generator_states.select(&object.key.namespace, own);
        let live = companion.record.generations.iter().filter(|it| !it.fate.has_ended());
        names.extend(live.flat_map(|it| it.states.clone()));
        names.extend(named.into_iter().flat_map(Credentials::states).map(str::to_owned));

        Ok(Self { records: read_records(owner, BTreeSet::from_iter(names)).await?, companion })
    }

    /// A ledger for credentials without a rotation: their owner is deleted, does not rotate, or has not delivered
    /// them.
    pub(crate) fn of(records: Records) -> Self {
        Self { records, companion: Companion::default() }
    }
}

/// The records of these GeneratorStates.
pub(crate) fn records<'a>(states: impl IntoIterator<Item = &'a Object>) -> Records {
    let named = |state: &Object| Some((state.metadata.name.clone()?, Arc::new(Record::of(state))));
    states.into_iter().filter_map(named).collect()
}

/// Reads the records of the GeneratorStates `names`. A state that the cache lacks or shows as undelivered is read from
/// the API server, because a missing one counts as ended, and an undelivered one is revoked without a search.
pub(crate) async fn read_records(owner: Owner<'_>, names: BTreeSet<String>) -> Result<Records, ApiError> {
    let mut records = Records::new();
    for name in names.into_iter().filter(|it| !it.is_empty()) {
        let key = owner.sibling_key(&name);
        let record = match owner.shared.caches.generator_states.get(&key) {
            Some(cached) if !cached.awaits_confirmation() => Some(cached),
            _ => get(owner.shared, &key).await?.map(|it| Arc::new(Record::of(&it))),
        };
        records.extend(record.map(|it| (name, it)));
    }
    Ok(records)
}

/// The lifetimes of the leases among `records`.
pub(crate) fn terms(records: &Records) -> BTreeMap<String, Term> {
    records.iter().filter_map(|(name, record)| Some((name.clone(), record.term?))).collect()
}

/// Reads one GeneratorState from the API server, not from the cache.
pub(crate) async fn get(view: &View, key: &ObjectKey) -> Result<Option<Object>, ApiError> {
    view.api.get(&GENERATOR_STATES, key).await
}
