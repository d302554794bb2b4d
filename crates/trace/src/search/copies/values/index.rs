//! Finds the few of many values that can match a text, so that no search compares each value with each text. Pure.

use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher as _, RandomState};

use aho_corasick::AhoCorasick;

use super::{Needle, separates};

/// The bytes at the start of a value that are indexed. The automaton takes about ten times the size of its patterns.
const INDEXED_BYTES: usize = 96;
/// The fewest values that are indexed. For fewer, a search for each value with vector instructions is faster.
pub(super) const MIN_VALUES: usize = 12;

/// An index of values, which identifies each by its position. It can return too many positions, but never too few.
#[derive(Clone, Default)]
pub(super) struct Index {
    size: usize,
    /// Finds the starts of the values. With `None`, every value is a candidate.
    automaton: Option<AhoCorasick>,
    /// The values that start with each of the automaton's patterns.
    by_start: Vec<Vec<usize>>,
    /// The values that contain each word, by the word's hash.
    by_word: HashMap<u64, Vec<usize>>,
    hasher: RandomState,
}

impl Index {
    pub(super) fn new<'a>(values: impl Iterator<Item = &'a Needle>) -> Self {
        let values = Vec::from_iter(values);
        let mut index = Self { size: values.len(), ..Self::default() };
        if values.len() < MIN_VALUES {
            return index;
        }

        let mut starts = HashMap::<Needle, Vec<usize>>::new();
        for (position, value) in values.into_iter().enumerate() {
            for Needle(form) in value.escaped().chain([value.clone()]) {
                let start = Needle(form.expose()[..form.len().min(INDEXED_BYTES)].to_vec().into());
                starts.entry(start).or_default().push(position);
            }
            for word in words(value) {
                index.by_word.entry(index.hasher.hash_one(word)).or_default().push(position);
            }
        }
        let patterns: Vec<Needle>;
        (patterns, index.by_start) = starts.into_iter().unzip();
        index.automaton = AhoCorasick::new(patterns.iter().map(|it| it.0.expose())).ok();
        index
    }

    /// Whether the index rules out no value.
    pub(super) fn is_trivial(&self) -> bool {
        self.automaton.is_none()
    }

    /// The values that may occur in one of the `texts`.
    pub(super) fn within<'t>(&self, texts: impl Iterator<Item = &'t [u8]>) -> impl Iterator<Item = usize> {
        let mut patterns = BTreeSet::new();
        if let Some(automaton) = &self.automaton {
            patterns.extend(texts.flat_map(|it| automaton.find_overlapping_iter(it)).map(|it| it.pattern()));
        }
        let indexed = patterns.into_iter().flat_map(|pattern| &self.by_start[pattern]);
        indexed.copied().chain(0..if self.is_trivial() { self.size } else { 0 })
    }

    /// The values that may have `part` between separators. Such a value has each word of `part`.
    pub(super) fn around(&self, part: &Needle) -> impl Iterator<Item = usize> {
        let having = |word| self.by_word.get(&self.hasher.hash_one(word)).map_or(&[][..], Vec::as_slice);
        let fewest = words(part).map(having).min_by_key(|it| it.len()).filter(|_| !self.is_trivial());
        fewest.into_iter().flatten().copied().chain(0..if fewest.is_none() { self.size } else { 0 })
    }
}

fn words(Needle(value): &Needle) -> impl Iterator<Item = &[u8]> {
    value.expose().split(|byte| separates(Some(byte))).filter(|word| !word.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_values_that_can_match_are_candidates() {
        let needle = |text: &str| Needle::new(text.as_bytes()).unwrap();
        let values = Vec::from_iter((0..100).map(|it| needle(&format!("db://ann:it's-value-{it:03}@db"))));
        let index = Index::new(values.iter());
        let within = |text: &str| Vec::from_iter(index.within([text.as_bytes()].into_iter()));

        assert_eq!(within("url = 'db://ann:it''s-value-042@db'"), [42]);
        assert!(within("db://ann:it's-value-100@db").is_empty());
        assert_eq!(Vec::from_iter(index.around(&needle("it's-value-007"))), [7]);
        assert_eq!(index.around(&needle("it's-value-00")).count(), 0);
        assert_eq!(index.around(&needle("::::::::")).count(), 100);
    }
}
