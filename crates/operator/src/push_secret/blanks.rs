//! Keeps an empty value from erasing one in the store. A Secret is often created empty and filled later, and `index`
//! renders a missing key as empty.

use coffer_providers::contract::Found;

use super::entries::Write;
use super::ownership::{Rules, Step};
use super::remote::{Remote, RemoteError};
use crate::object::ADOPT;

/// Why a write would or may erase the value of the entry `id`.
#[derive(Debug, thiserror::Error)]
pub(super) enum Erasure {
    #[error("the source has no data, so {id} keeps its value")]
    NoData { id: String },
    #[error("the new value is empty, so {id} keeps its value; to erase it, set {ADOPT}: \"true\"")]
    EmptyValue { id: String },
    #[error(
        "the new value of its key {key} is empty, so {id} keeps its value; to erase it, set {ADOPT}: \"true\""
    )]
    EmptyKey { id: String, key: String },
    #[error("{error}; {id} may have a value for an empty key; to push it anyway, set {ADOPT}: \"true\"")]
    Unread { id: String, error: RemoteError },
}

impl From<Erasure> for String {
    fn from(error: Erasure) -> Self {
        error.to_string()
    }
}

/// Whether `write` is a whole Secret without keys, or has an empty value for which `rules` have no permission.
pub(super) fn may_erase(write: &Write<'_>, rules: Rules) -> bool {
    write.data.is_empty() && write.entry.route.secret_key.is_empty()
        || !rules.adopt && empty_keys(write).next().is_some()
}

/// Fails if `step` may empty a value where the store has `found`.
pub(super) async fn check(
    remote: &Remote,
    write: &Write<'_>,
    (rules, step, found): (Rules, Step, Found),
) -> Result<(), Erasure> {
    // A store that does not compare would also report a value that was always empty as another.
    let is_proven = remote.compares() || write.data.is_empty();
    let may_differ = matches!(found, Found::Marked { equal: false } | Found::Unknown)
        || found == Found::Foreign && is_proven;
    if !(may_erase(write, rules) && may_differ && matches!(step, Step::Write(_))) {
        return Ok(());
    }
    let id = write.entry.id();
    if write.data.is_empty() {
        return Err(Erasure::NoData { id });
    }
    if !write.entry.route.secret_key.is_empty() {
        return Err(Erasure::EmptyValue { id });
    }
    let stored =
        remote.members(&write.entry).await.map_err(|error| Erasure::Unread { id: id.clone(), error })?;
    // The kubernetes provider returns the members of a property as JSON.
    let is_filled = |key: &&String| stored.get(*key).is_some_and(|it| !matches!(it.expose(), b"" | b"\"\""));
    empty_keys(write).find(is_filled).map_or(Ok(()), |key| Err(Erasure::EmptyKey { id, key: key.clone() }))
}

fn empty_keys<'a>(write: &'a Write<'_>) -> impl Iterator<Item = &'a String> {
    let only = &write.entry.route.secret_key;
    let pushed = write.data.iter().filter(move |(key, _)| only.is_empty() || *key == only);
    pushed.filter(|(_, value)| value.expose().is_empty()).map(|(key, _)| key)
}
