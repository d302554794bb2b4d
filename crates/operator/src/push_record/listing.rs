//! The status of a PushSecret, with the entries of `syncedPushSecrets` as text. Pure.
//!
//! A tree of JSON takes more than ten times the bytes of its text, so only one entry at a time becomes a tree.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coffer_model::eso::Condition;
use coffer_model::eso::push_secret::Entry;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Value as Json, json};

use crate::api::object::merge_diff;

/// The status of a PushSecret, as the operator caches it.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Status {
    pub(crate) refresh_time: Option<String>,
    pub(crate) synced_resource_version: String,
    pub(crate) synced_push_secrets: Listing,
    pub(crate) conditions: Vec<Condition>,
}

/// The value of `status.syncedPushSecrets`: the entries by their store and their ID.
#[derive(Clone, Default, PartialEq, Deserialize)]
pub(crate) struct Listing(BTreeMap<String, Entries>);

type Entries = BTreeMap<String, Text>;

/// The JSON of an [`Entry`], with its members sorted. Clones share it.
#[derive(Clone, PartialEq, Deserialize)]
#[serde(from = "Entry")]
struct Text(Arc<str>);

impl From<Entry> for Text {
    fn from(entry: Entry) -> Self {
        Self(json!(entry).to_string().into())
    }
}

impl Listing {
    /// The IDs of the stores that have entries.
    pub(crate) fn stores(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Each entry with its store.
    pub(super) fn entries(&self) -> impl Iterator<Item = (&str, Entry)> {
        self.0.iter().flat_map(|(store, entries)| {
            entries.values().filter_map(|text| Some((store.as_str(), serde_json::from_str(&text.0).ok()?)))
        })
    }

    /// Adds or replaces an entry.
    pub(super) fn put(&mut self, store: &str, entry: Entry) {
        self.0.entry(store.to_owned()).or_default().insert(entry.id(), entry.into());
    }

    /// The bytes of its JSON.
    pub(super) fn size(&self) -> usize {
        fn object<T>(members: &BTreeMap<String, T>, size: impl Fn(&T) -> usize) -> usize {
            // Each member has a colon, and a comma or the closing brace.
            let member = |(name, value): (&String, &T)| json!(name).to_string().len() + size(value) + 2;
            1 + members.iter().map(member).sum::<usize>().max(1)
        }
        object(&self.0, |entries| object(entries, |text| text.0.len()))
    }

    /// The merge patch that turns this into `new`.
    pub(crate) fn patch_to<'a>(&'a self, new: &'a Self) -> impl Serialize + Send + Sync + 'a {
        let store = |id: &'a str| (id, new.0.get(id).map(|new| EntriesPatch { old: self.0.get(id), new }));
        let changed = self.stores().chain(new.stores()).filter(|id| self.0.get(*id) != new.0.get(*id));
        (!new.0.is_empty()).then(|| BTreeMap::from_iter(changed.map(store)))
    }
}

/// The merge patch of one store's entries, which is computed while it is written.
struct EntriesPatch<'a> {
    old: Option<&'a Entries>,
    new: &'a Entries,
}

impl Serialize for EntriesPatch<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let tree = |text: Option<&Text>| -> Json {
            text.and_then(|it| serde_json::from_str(&it.0).ok()).unwrap_or_default()
        };
        let ids = BTreeSet::from_iter(self.old.into_iter().chain([self.new]).flat_map(Entries::keys));
        serializer.collect_map(ids.into_iter().filter_map(|id| {
            let (old, new) = (self.old.and_then(|it| it.get(id)), self.new.get(id));
            (old != new).then(|| (id, merge_diff(&tree(old), &tree(new))))
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(key: &str, metadata: &Json) -> Json {
        json!({"match": {"remoteRef": {"remoteKey": key}}, "conversionStrategy": "None", "metadata": metadata})
    }

    #[test]
    fn its_size_and_its_patches_are_those_of_its_json() {
        let (one, other) = (entry("a\"", &json!({"x": 1, "y": [2]})), entry("b", &json!({"x": "é"})));
        let states = [
            json!({}),
            json!({"s": {"a\"": one}}),
            json!({"s": {"a\"": entry("a\"", &json!({"x": 2})), "b": other}}),
            json!({"s": {"b": other}, "t": {"b": other}}),
        ];
        for old in &states {
            let listing = Listing::deserialize(old).unwrap();
            assert_eq!(listing.size(), old.to_string().len());
            for new in &states {
                let expected = if *new == json!({}) { Json::Null } else { merge_diff(old, new) };
                assert_eq!(json!(listing.patch_to(&Listing::deserialize(new).unwrap())), expected);
            }
        }
    }
}
