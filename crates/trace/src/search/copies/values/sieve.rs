//! Rules out most of the Secrets of a pass for an object, so that the pass does not compare each with each. Pure.

use std::collections::BTreeSet;

use aho_corasick::AhoCorasick;
use memchr::memmem::Finder;

use super::{Needle, Needles, enclosable};
use crate::search::copies::views::Views;
use crate::search::holders::literals::Parts;

/// The bytes at the start of a value that are indexed. The automaton takes about ten times the size of its patterns.
const INDEXED_BYTES: usize = 96;
/// The fewest Secrets for which an automaton is built. For fewer, a search for each value with vector instructions is
/// faster.
const MIN_SECRETS: usize = 12;

pub(crate) struct Sieve<'a> {
    secrets: Vec<&'a Needles>,
    /// `None` if every Secret is a candidate.
    automaton: Option<AhoCorasick>,
    /// The position in `secrets` for each of its patterns.
    owners: Vec<usize>,
}

impl<'a> Sieve<'a> {
    pub(crate) fn new(secrets: Vec<&'a Needles>) -> Self {
        // The search for a given value also notes where that value occurs.
        if secrets.len() < MIN_SECRETS || secrets.iter().any(|it| !it.given.is_empty()) {
            return Self { secrets, automaton: None, owners: Vec::new() };
        }

        let mut forms: Vec<Needle> = Vec::new();
        let mut owners = Vec::new();
        for (position, needles) in secrets.iter().enumerate() {
            forms.extend(needles.all().flat_map(|it| it.escaped().chain([it.clone()])));
            owners.resize(forms.len(), position);
        }
        let starts = forms.iter().map(|Needle(form)| &form.expose()[..form.len().min(INDEXED_BYTES)]);
        Self { secrets, automaton: AhoCorasick::new(starts).ok(), owners }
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
        let Some(automaton) = &self.automaton else { return all() };

        let Parts { settings, records } = parts();
        let others = [settings, records].map(Views::of);
        let mut found = BTreeSet::new();
        for (name, views) in entries.iter().chain(others.iter().flatten()) {
            if views.is_cut {
                return all();
            }
            for text in views.all().chain([name.as_bytes()]) {
                found.extend(automaton.find_overlapping_iter(text).map(|it| self.owners[it.pattern()]));
            }
            if let Some(Needle(part)) = enclosable(name, views) {
                let part = Finder::new(part.expose());
                let encloses = |needles: &Needles| needles.all().any(|it| part.find(it.0.expose()).is_some());
                found.extend((0..self.secrets.len()).filter(|position| encloses(self.secrets[*position])));
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use coffer_providers::contract::SecretMap;

    use super::*;

    #[test]
    fn the_candidates_are_the_secrets_that_a_search_finds() {
        let secrets = ["first-value", "it's second", "db://ann:third-value@db"].map(|value| Needles {
            old: vec![(Some("key".to_owned()), Needle::new(value.as_bytes()).unwrap())],
            ..Needles::default()
        });
        let empty = Needles::default();
        let sieve = Sieve::new(secrets.iter().chain([&empty; MIN_SECRETS]).collect());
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
