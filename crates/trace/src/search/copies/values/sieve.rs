//! Rules out most of the Secrets of a pass for an object, so that the pass does not compare each with each. Pure.

use std::collections::BTreeSet;

use super::index::Index;
use super::{Needles, enclosable};
use crate::search::copies::views::Views;
use crate::search::holders::literals::Parts;

/// The fewest Secrets that are sieved. Fewer are searched one by one, each with its own index.
const MIN_SECRETS: usize = 12;

pub(crate) struct Sieve<'a> {
    secrets: Vec<&'a Needles>,
    /// The values of all Secrets, or `None` if every Secret is a candidate.
    index: Option<Index>,
    /// The position in `secrets` for each value.
    owners: Vec<usize>,
}

impl<'a> Sieve<'a> {
    pub(crate) fn new(secrets: Vec<&'a Needles>) -> Self {
        // The search for a given value also notes where that value occurs.
        if secrets.len() < MIN_SECRETS || secrets.iter().any(|it| !it.given.is_empty()) {
            return Self { secrets, index: None, owners: Vec::new() };
        }

        let positions = secrets.iter().enumerate();
        let owners = positions.flat_map(|(position, needles)| needles.all().map(move |_| position)).collect();
        let index = Some(Index::new(secrets.iter().flat_map(|it| it.all())));
        Self { secrets, index, owners }
    }

    /// Returns the positions of the traced Secrets whose values may be in the `parts` of an object without data, such
    /// as a custom resource.
    pub(crate) fn candidates<'p>(&self, parts: impl FnOnce() -> &'p Parts) -> BTreeSet<usize> {
        self.candidates_with(&[], parts)
    }

    /// Returns the positions of the traced Secrets whose values may be in the data `entries` of one object, or in its
    /// other `parts`. The remaining Secrets need no exact search there.
    pub(in crate::search::copies) fn candidates_with<'p>(
        &self,
        entries: &[(&str, Views<'_>)],
        parts: impl FnOnce() -> &'p Parts,
    ) -> BTreeSet<usize> {
        let all = || (0..self.secrets.len()).collect();
        let Some(index) = &self.index else { return all() };

        let Parts { settings, records } = parts();
        let others = [settings, records].map(Views::of);
        let mut found = BTreeSet::new();
        for (name, views) in entries.iter().chain(others.iter().flatten()) {
            if views.is_cut {
                return all();
            }
            found.extend(index.within(views.all().chain([name.as_bytes()])).map(|it| self.owners[it]));
            if let Some(part) = enclosable(name, views) {
                found.extend(index.around(&part).map(|it| self.owners[it]));
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use coffer_providers::contract::SecretMap;

    use super::super::Needle;
    use super::*;

    #[test]
    fn the_candidates_are_the_secrets_that_a_search_finds() {
        let secrets = ["first-value", "it's second", "db://ann:third-value@db"].map(|value| Needles {
            old: vec![(Some("key".to_owned()), Needle::new(value.as_bytes()).unwrap())],
            ..Needles::default()
        });
        let other = Needles { old: vec![(None, Needle::new(b"other-value").unwrap())], ..Needles::default() };
        let sieve = Sieve::new(secrets.iter().chain([&other; MIN_SECRETS]).collect());
        for (key, text, expected) in [
            ("file", "nothing of them", vec![]),
            ("file", "Zmlyc3QtdmFsdWU=", vec![0]),
            ("file", "first-value, 'it''s second'", vec![0, 1]),
            ("password", "third-value", vec![2]),
        ] {
            let data = SecretMap::from([(key.to_owned(), text.to_owned().into())]);
            let found = (0..3).filter(|it| !secrets[*it].search(&Views::of(&data)).old.is_empty());
            assert_eq!(Vec::from_iter(found), expected, "{text}");
            let parts = Parts { settings: data, ..Parts::default() };
            assert_eq!(Vec::from_iter(sieve.candidates(|| &parts)), expected, "{text}");
        }
    }
}
