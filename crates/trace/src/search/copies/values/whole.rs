//! The comparison of whole values, which is the only one between an isolated namespace and the others. Pure.
//!
//! The namespace chooses its values, so each comparison tests a guess. A search for parts would let it guess a secret
//! byte by byte, and one for short values from a dictionary. [`complete`] says what a whole value is.

use std::collections::HashSet;

use coffer_inventory::credentials::complete::{self, MIN_BYTES};
use coffer_inventory::words::names_credential;
use coffer_providers::contract::SecretMap;
use coffer_types::SecretBytes;

use super::{Needle, Needles, key_of};

/// The most values of one credential that are compared.
const MAX_VALUES: usize = 4;
/// The most earlier credentials of one Secret that are compared.
const MAX_CREDENTIALS: usize = 8;

/// Which value of a Secret another object has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CopiedValue {
    /// It has a current value, and no old one. Its pods may have started with an old one.
    Current,
    /// It has a value that the Secret no longer has.
    Old,
}

/// The values of a Secret that may be compared with those of any namespace.
#[derive(Default, Clone)]
pub(crate) struct WholeValues {
    current: Vec<Needle>,
    old: Vec<Needle>,
}

impl WholeValues {
    /// Chooses among the `needles` of a Secret with the `present` data. `earlier` has its replaced credentials, the
    /// newest first, and `ending` the current passwords that count as old.
    pub(super) fn new<'a>(
        needles: &Needles,
        present: Option<&SecretMap>,
        earlier: impl Iterator<Item = &'a SecretMap>,
        ending: &[SecretBytes],
    ) -> Self {
        let is_current = |value: &Needle| needles.places_of(value).next().is_some();
        let old: HashSet<_> = needles.old.iter().map(|(_, value)| value).collect();
        let is_old = |value: &Needle| old.contains(value) && !is_current(value);
        let credentials = earlier.map(|data| choose(data.iter(), is_old)).filter(|it| !it.is_empty());

        // A copy of a key that has not changed says nothing about a rotation.
        let replaced: HashSet<_> =
            needles.old.iter().filter_map(|(name, _)| name.as_deref().map(key_of)).collect();
        let entries = present.into_iter().flatten();
        let (changed, others): (Vec<_>, Vec<_>) =
            entries.partition(|(key, _)| replaced.contains(&key.as_str()));
        let entries = if changed.is_empty() { others } else { changed };

        let ending = ending.iter().flat_map(whole_values).take(MAX_VALUES);
        Self {
            current: choose(entries.into_iter(), is_current),
            old: credentials.take(MAX_CREDENTIALS).flatten().chain(ending).collect(),
        }
    }

    /// Which of these values is a whole value of `data`, if any.
    pub(crate) fn find_in(&self, data: &SecretMap) -> Option<CopiedValue> {
        let copied = data.values().flat_map(whole_values).filter_map(|value| match value {
            _ if self.old.contains(&value) => Some(CopiedValue::Old),
            _ => self.current.contains(&value).then_some(CopiedValue::Current),
        });
        copied.max()
    }
}

/// The `wanted` values of one credential that are compared. The keys that name a credential come first, and a password
/// before the longer texts that contain it.
fn choose<'a>(
    entries: impl Iterator<Item = (&'a String, &'a SecretBytes)>,
    wanted: impl Fn(&Needle) -> bool,
) -> Vec<Needle> {
    let values = entries.flat_map(|(key, bytes)| whole_values(bytes).into_iter().map(move |it| (key, it)));
    let mut values = Vec::from_iter(values);
    values.sort_by_cached_key(|(key, value)| (!names_credential(key), value.0.len()));

    let mut chosen = Vec::new();
    for (_, value) in values {
        if chosen.len() < MAX_VALUES && !chosen.contains(&value) && wanted(&value) {
            chosen.push(value);
        }
    }
    chosen
}

/// The complete, long credentials that a value is or contains.
fn whole_values(bytes: &SecretBytes) -> Vec<Needle> {
    let needles = complete::values(bytes.expose()).into_iter().filter_map(|it| Needle::new(it.expose()).ok());
    needles.filter(|it| MIN_BYTES <= it.0.len()).collect()
}
