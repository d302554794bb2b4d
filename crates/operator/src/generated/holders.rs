//! Finds the rendered keys that hold a generated value. A repair renders the other keys again from those. Pure.

use std::collections::{BTreeSet, HashMap};

use coffer_model::secret::SecretMap;
use coffer_providers::budget;
use coffer_resolver::spec::Spec;
use coffer_template::Draws;
use coffer_types::SecretBytes;

use super::probe;

/// The most values of one generator entry, and the most random template calls, that are searched for in the rendered
/// Secret.
pub(super) const MAX_LOCATED: usize = 64;
/// The most bytes that one refresh searches for generated values, which is a full Secret 256 times. No keys are found
/// for later values.
const SEARCH_LIMIT: usize = 256 << 20;
/// The bytes that each key found with a generated value adds towards [`SEARCH_LIMIT`], so that no more keys are kept
/// than a record could hold.
const FOUND_KEY: usize = 1 << 10;

/// The keys of a map, by their value.
type KeysByValue<'a> = HashMap<&'a [u8], Vec<&'a String>>;

/// Finds the keys of `output`, which was rendered from `input`, that hold a value. Both maps are indexed, so that many
/// generator entries cost linear time.
pub(super) struct KeyFinder<'a> {
    spec: &'a Spec,
    input: &'a SecretMap,
    output: &'a SecretMap,
    input_keys: KeysByValue<'a>,
    output_keys: KeysByValue<'a>,
    /// The bytes that the search for one value reads.
    size: usize,
    /// The bytes that have counted towards [`SEARCH_LIMIT`] so far.
    searched: usize,
}

impl<'a> KeyFinder<'a> {
    pub(super) fn new(spec: &'a Spec, input: &'a SecretMap, output: &'a SecretMap) -> Self {
        let texts = spec.target.template.iter().flat_map(|it| it.data.values());
        Self {
            spec,
            input,
            output,
            input_keys: keys_by_value(input),
            output_keys: keys_by_value(output),
            size: budget::size(output) + texts.map(String::len).sum::<usize>(),
            searched: 0,
        }
    }

    /// The rendered keys that equal one of `values`. If there are none, these are the keys that probably contain one.
    pub(super) fn of<'v>(&mut self, values: impl IntoIterator<Item = &'v SecretBytes>) -> BTreeSet<String> {
        let values = Vec::from_iter(values.into_iter().filter(|it| !it.is_empty()).take(MAX_LOCATED));
        if values.is_empty() || SEARCH_LIMIT < self.searched {
            return BTreeSet::new();
        }

        let mut keys = keys_with(&self.output_keys, &values);
        if keys.is_empty() {
            self.searched += values.len() * self.size;
            keys = self.search(&values);
        }
        self.searched += keys.len() * FOUND_KEY;
        keys
    }

    /// The keys that contain one of `values`, or else those whose template mentions one, or else all that may.
    fn search(&self, values: &[&SecretBytes]) -> BTreeSet<String> {
        let names = keys_with(&self.input_keys, values);
        let named =
            SecretMap::from_iter(names.into_iter().map(|name| (name.clone(), self.input[&name].clone())));
        // A lower rank is better evidence. A constant, or a key that only passes another input on, has no rank.
        let rank = |key: &String, value: &SecretBytes| {
            let text = self.spec.target.template.as_ref().and_then(|it| it.data.get(key));
            let is_other = text.is_some_and(|it| it.as_bytes() == value.expose())
                || !named.is_empty() && self.input.get(key) == Some(value);
            let contains =
                values.iter().any(|it| memchr::memmem::find(value.expose(), it.expose()).is_some());
            let mentions = text.is_some_and(|text| {
                probe::mentions(text, &named)
                    || named.is_empty() && probe::words(text).into_iter().any(Draws::is_credential)
            });
            [contains, mentions, true].into_iter().position(|applies| applies && !is_other)
        };

        let ranked =
            Vec::from_iter(self.output.iter().filter_map(|(key, value)| Some((rank(key, value)?, key))));
        let best = ranked.iter().map(|(rank, _)| *rank).min();
        ranked.into_iter().filter(|(rank, _)| Some(*rank) == best).map(|(_, key)| key.clone()).collect()
    }
}

fn keys_by_value(map: &SecretMap) -> KeysByValue<'_> {
    let mut keys = KeysByValue::new();
    for (key, value) in map {
        keys.entry(value.expose()).or_default().push(key);
    }
    keys
}

fn keys_with(keys: &KeysByValue<'_>, values: &[&SecretBytes]) -> BTreeSet<String> {
    values.iter().filter_map(|value| keys.get(value.expose())).flatten().map(|key| (*key).clone()).collect()
}
