//! The old and the current values of one Secret, and the search for them in another object. Pure.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::{Arc, OnceLock};

use coffer_providers::contract::SecretMap;
use coffer_types::SecretBytes;
use memchr::memmem;
use parking_lot::Mutex;

use super::index::Index;
use super::moves::Moves;
use super::whole::WholeValues;
use super::{Given, MIN_BYTES, Needle, enclosable, is_word, key_of, unnumbered};
use crate::search::copies::views::Views;

/// The values of one Secret that are searched for.
#[derive(Default, Clone)]
pub(crate) struct Needles {
    pub(super) current: BTreeMap<String, Needle>,
    /// The current values that are too short or plain to search for.
    pub(super) weak: Vec<SecretBytes>,
    /// The values of the Secret's last version, even if it has been deleted.
    pub(super) last: Vec<(String, Needle)>,
    /// The old values, each with its key. Those that a person gave have none, and come last.
    pub(super) old: Vec<(Option<String>, Needle)>,
    pub(super) moves: Moves,
    /// The lookups in `current` and `old`. Each is built at its first use, after which its values must not change.
    pub(super) of_current: OnceLock<CurrentLookup>,
    pub(super) of_old: OnceLock<Index>,
    /// The values that an isolated namespace may have compared with those of others.
    pub(crate) whole: WholeValues,
    pub(super) given: Arc<[Given]>,
    /// The names of keys that contain a value, shared with the [`ValueSearch`].
    pub(super) names: Arc<Mutex<BTreeSet<String>>>,
    /// Whether a given file has too many changed fields to search for all.
    pub(super) omits_fields: bool,
    /// The keys that are not searched for, which the report lists: those with a short or plain value, and public ones
    /// such as `host` that have changed.
    pub(crate) ignored: BTreeSet<String>,
}

/// Finds the current values of a Secret by their content.
#[derive(Clone)]
pub(super) struct CurrentLookup {
    /// Each distinct value, at its position in `index`.
    pub(super) values: Vec<Needle>,
    pub(super) index: Index,
    pub(super) names: HashMap<Needle, Vec<String>>,
}

/// The keys of another object that contain a Secret's values.
#[derive(Default)]
pub(crate) struct Contained {
    pub(in super::super) current: Vec<String>,
    pub(in super::super) old: Vec<String>,
}

impl Needles {
    /// Returns the values to search for on behalf of a deleted Secret, without those that were not rotated: it had them
    /// to the end, and all its `successors` with the same key have them too. A value that a person gave stays old.
    pub(crate) fn inherited_by(&self, successors: &[(&SecretMap, &Self)]) -> Self {
        let last: HashSet<_> = self.last.iter().map(|(_, value)| value).collect();
        let is_kept = |name: &str, value: &Needle| {
            let key = key_of(name);
            let mut heirs = successors.iter().filter(|(data, _)| data.contains_key(key)).peekable();
            last.contains(value)
                && heirs.peek().is_some()
                && heirs.all(|(_, heir)| heir.is_current(name, value))
        };
        self.without_old(is_kept)
    }

    /// Returns a copy without the `unwanted` old values, each with its name. A value that a person gave stays.
    pub(super) fn without_old(&self, unwanted: impl Fn(&str, &Needle) -> bool) -> Self {
        let mut needles = Self { of_old: OnceLock::new(), ..self.clone() };
        needles.old.retain(|(name, value)| name.as_ref().is_none_or(|name| !unwanted(name, value)));
        needles
    }

    pub(super) fn of_current(&self) -> &CurrentLookup {
        self.of_current.get_or_init(|| {
            let mut names = HashMap::<Needle, Vec<String>>::new();
            for (name, value) in &self.current {
                names.entry(value.clone()).or_default().push(name.clone());
            }
            let values = Vec::from_iter(names.keys().cloned());
            CurrentLookup { index: Index::new(values.iter()), values, names }
        })
    }

    pub(super) fn of_old(&self) -> &Index {
        self.of_old.get_or_init(|| Index::new(self.old.iter().map(|(_, value)| value)))
    }

    /// The names under which the Secret has `value` now.
    pub(super) fn places_of(&self, value: &Needle) -> impl Iterator<Item = &str> {
        self.of_current().names.get(value).into_iter().flatten().map(String::as_str)
    }

    /// The current values that occur in a text or in its decoded `views`.
    pub(super) fn current_in(&self, views: &Views<'_>) -> impl Iterator<Item = &Needle> {
        let CurrentLookup { values, index, .. } = self.of_current();
        index.within(views.all()).map(|it| &values[it]).filter(|it| it.is_in(views))
    }

    /// Whether `text` itself has a current or an old value.
    pub(super) fn is_any_in(&self, text: &[u8]) -> bool {
        let CurrentLookup { values, index, .. } = self.of_current();
        let current = index.within([text].into_iter()).map(|it| &values[it]);
        let old = self.of_old().within([text].into_iter()).map(|it| &self.old[it].1);
        current.chain(old).any(|it| it.is_in_bytes(text))
    }

    /// Whether `value` is current under `name`. The number in the name is ignored, because credentials can be
    /// reordered.
    pub(super) fn is_current(&self, name: &str, value: &Needle) -> bool {
        self.places_of(value).any(|other| unnumbered(other) == unnumbered(name))
    }

    /// Returns a copy without the old values that a key still has, and that an up-to-date consumer therefore has too.
    pub(crate) fn retired(&self) -> Self {
        self.without_old(|_, value| self.places_of(value).next().is_some())
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Needle> {
        self.current.values().chain(self.old.iter().map(|(_, value)| value))
    }

    pub(crate) fn knows_old_value(&self) -> bool {
        !self.old.is_empty()
    }

    pub(super) fn note_given(&self, entries: &[(&str, Views<'_>)]) {
        for (_, views) in entries {
            self.given.iter().for_each(|it| it.note(views));
        }
    }

    /// Whether a person gave a file with several fields, of which any may be the credential and not all are searched
    /// for.
    pub(crate) fn has_unclear_value(&self) -> bool {
        self.omits_fields || self.given.iter().any(|it| it.value.has_unnamed_fields())
    }

    pub(crate) fn has_private_key(&self) -> bool {
        self.all().any(|it| memmem::find(it.0.expose(), b"PRIVATE KEY-----").is_some())
    }

    /// Returns the key names in `data` that contain a value that a person gave. Any other old value can be a name on
    /// purpose, such as that of the active key in a key ring. Names with any value are recorded for
    /// [`ValueSearch::conceal`].
    pub(in super::super) fn search_names(&self, data: &SecretMap) -> Vec<String> {
        let given = Vec::from_iter(self.old.iter().rev().take_while(|(key, _)| key.is_none()));
        let mut found = Vec::new();
        for name in data.keys().filter(|it| MIN_BYTES <= it.len()) {
            let views = LazyCell::new(|| Views::new(name.as_bytes()));
            let is_given = |(_, value): &&(Option<String>, Needle)| {
                value.is_outside(self.current.values().find(|it| it.extends(value)), &views)
            };
            if given.iter().any(is_given) {
                self.given.iter().for_each(|it| it.note(&views));
                found.push(name.clone());
            } else if !self.is_any_in(name.as_bytes()) {
                continue;
            }
            self.names.lock().insert(name.clone());
        }
        found
    }

    /// Whether `text`, the value of `key` in a known copy, has a current value.
    pub(in super::super) fn finds_current(&self, key: &str, text: &[u8]) -> bool {
        !self.search(&[(key, Views::new(text))]).current.is_empty()
            || self.weak.iter().any(|it| is_word(it.expose(), text))
    }

    /// Whether `text` has an old value.
    pub(crate) fn finds_old(&self, text: &[u8]) -> bool {
        self.knows_old_value() && self.has_old(text) == Some(true)
    }

    /// Whether `text` has an old value, or `None` if that depends on a part that is too large to unpack.
    pub(crate) fn has_old(&self, text: &[u8]) -> Option<bool> {
        let entries = [("", Views::new(text))];
        let is_found = !self.search(&entries).old.is_empty();
        (is_found || !entries[0].1.is_cut).then_some(is_found)
    }

    /// Returns which of the `entries` of one object contain an old value of the traced Secret, and which others a
    /// current one. Each entry is a key, with its value in all decoded forms. A `Needle` is a value that is searched
    /// for.
    pub(in super::super) fn search(&self, entries: &[(&str, Views<'_>)]) -> Contained {
        // Mark the values that a person gave as found, if they are here.
        self.note_given(entries);
        let contained = LazyCell::new(|| {
            entries.iter().flat_map(|(_, views)| self.current_in(views)).collect::<HashSet<_>>()
        });

        let mut found = Contained::default();
        for (name, views) in entries {
            // Whether this entry contains the old `value`, and that shows the object to be out of date.
            let is_old = |(key, value): &(Option<String>, Needle)| {
                // `key` is where the Secret had the old value, or `None` if a person gave it. `successor` is there now.
                let successor = key.as_ref().map(|key| self.current.get(key));
                // A value that has moved to another key of the Secret, such as `previous`, belongs in an up-to-date
                // copy, which also has the successor. It does not belong under the key that it has left.
                let has_new = |new: &Needle| {
                    if key.as_deref() == Some(*name) { new.is_in(views) } else { contained.contains(new) }
                };
                let has_moved = || {
                    successor.is_some_and(|it| it.is_none_or(has_new))
                        && key.as_ref().is_some_and(|key| self.has_moved(key, value))
                };
                // A new password can be the old one with a few more bytes, so a match within the new one does not
                // count.
                let extension = || self.current.values().find(|it| it.extends(value));
                value.is_outside(successor.unwrap_or_else(extension), views) && !has_moved()
            };

            // The entry can also be a bare credential that one of the Secret's longer values, such as a URL,
            // encloses.
            let part = enclosable(name, views);
            let encloses = |whole: &Needle| {
                part.as_ref().is_some_and(|it| it != whole && is_word(it.0.expose(), whole.0.expose()))
            };
            let CurrentLookup { values, index, .. } = self.of_current();
            let is_current = self.current_in(views).next().is_some()
                || part.iter().flat_map(|part| index.around(part)).any(|it| encloses(&values[it]));
            let mut around = part.iter().flat_map(|part| self.of_old().around(part));
            if self.of_old().within(views.all()).any(|it| is_old(&self.old[it]))
                || (!is_current && around.any(|it| encloses(&self.old[it].1)))
            {
                found.old.push((*name).to_owned());
            } else if is_current {
                found.current.push((*name).to_owned());
            }
        }
        found
    }
}
