//! Keeps the properties of one remote secret together, such as a certificate and its key. Pure.

use std::collections::{BTreeMap, BTreeSet};

use super::ledger::{Location, Record};
use super::sync::Item;

/// `items` by the request that writes them, if the store `joins` properties. Beside an entry for the whole secret,
/// the order of the writes matters, so each stays alone.
pub(super) fn batches<'i, 's>(items: &'i [Item<'s>], joins: bool) -> Vec<Vec<&'i Item<'s>>> {
    let whole: BTreeSet<&Location> =
        items.iter().map(|item| &item.location).filter(|at| at.address.part.is_empty()).collect();
    let (mut batches, mut positions) = (Vec::<Vec<_>>::new(), BTreeMap::new());
    for item in items {
        let (secret, next) = (item.location.whole(), batches.len());
        let position =
            if joins && !whole.contains(&secret) { *positions.entry(secret).or_insert(next) } else { next };
        match batches.get_mut(position) {
            Some(batch) => batch.push(item),
            None => batches.push(vec![item]),
        }
    }
    batches
}

/// `records` by their store and remote secret if they are properties. Each of the others stays alone.
pub(super) fn by_secret<'r>(records: impl IntoIterator<Item = &'r Record>) -> Vec<Vec<&'r Record>> {
    let (mut groups, mut positions) = (Vec::<Vec<_>>::new(), BTreeMap::new());
    for record in records {
        let (part, next) = (record.location.as_ref().filter(|at| !at.address.part.is_empty()), groups.len());
        match groups
            .get_mut(part.map_or(next, |at| *positions.entry((&record.store, at.whole())).or_insert(next)))
        {
            Some(group) => group.push(record),
            None => groups.push(vec![record]),
        }
    }
    groups
}

/// The remote secrets for which a source lacks or may not write a property, with the name of that source.
#[derive(Default)]
pub(super) struct Incomplete(BTreeSet<(String, Location)>);

impl Incomplete {
    pub(super) fn among(items: &[Item<'_>]) -> Self {
        let mut this = Self::default();
        for item in items.iter().filter(|item| item.write.check_key().is_err()) {
            this.add(&item.source.name, &item.location);
        }
        this
    }

    /// Notes that the Secret `source` lacks the key for `at`.
    pub(super) fn add(&mut self, source: &str, at: &Location) {
        if !at.address.part.is_empty() {
            self.0.insert((source.to_owned(), at.whole()));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a value from the Secret `source` must not be written to `at`.
    pub(super) fn withholds(&self, source: &str, at: &Location) -> bool {
        self.0.contains(&(source.to_owned(), at.whole()))
    }
}

/// Finds the properties that IfNotExists adds to a remote secret in which it keeps another value than the source's.
#[derive(Default)]
pub(super) struct Mixture {
    /// By the name of the source and the remote secret.
    kept: BTreeMap<(String, Location), String>,
    added: BTreeSet<(String, Location)>,
}

impl Mixture {
    /// Notes that the value at `at` stays, although it differs from that of the Secret `source`.
    pub(super) fn keep(&mut self, source: &str, at: &Location) {
        if !at.address.part.is_empty() {
            self.kept.entry((source.to_owned(), at.whole())).or_insert_with(|| at.address.part.clone());
        }
    }

    /// Notes that a value of the Secret `source` is written to `at`.
    pub(super) fn add(&mut self, source: &str, at: &Location) {
        self.added.insert((source.to_owned(), at.clone()));
    }

    /// Each added property that may not match a kept one, with the reason.
    pub(super) fn warnings(self) -> impl Iterator<Item = (Location, String)> {
        self.added.into_iter().filter_map(move |(source, at)| {
            let kept = self.kept.get(&(source, at.whole()))?;
            let why = format!(
                "it may not match the property {kept}, which keeps another value than the source's; to write both, \
                 use updatePolicy Replace"
            );
            Some((at, why))
        })
    }
}
