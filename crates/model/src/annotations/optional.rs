//! The entries of an ExternalSecret that its store need not have.

use std::collections::BTreeSet;

use serde_json::Value as Json;

use super::names::Mistake;
use crate::Labels;

/// On an ExternalSecret: the entries that a sync skips while the store lacks them, as a comma-separated list of remote
/// keys or `KEY#PROPERTY`.
pub const OPTIONAL: &str = "coffer.dev/optional";

/// The limit on warnings about unmatched items for one ExternalSecret.
const MAX_REPORTED: usize = 10;

/// The parsed items of an ExternalSecret's [`OPTIONAL`] annotation.
#[derive(Debug, Default)]
pub struct OptionalEntries<'a>(BTreeSet<&'a str>);

impl<'a> OptionalEntries<'a> {
    /// Reads the annotations of an ExternalSecret.
    pub fn of(annotations: &'a Labels) -> Self {
        Self(items(annotations).collect())
    }

    /// Whether no entry is optional.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether an entry that reads `property` of the remote `key` is optional. A key alone covers all its properties.
    pub fn covers(&self, key: &str, property: &str) -> bool {
        !self.is_empty() && (self.0.contains(key) || self.0.contains(item(key, property).as_str()))
    }
}

/// Formats the item of [`OPTIONAL`] that names exactly `property` of the remote `key`. `property` may be empty.
pub fn item(key: &str, property: &str) -> String {
    if property.is_empty() { key.to_owned() } else { format!("{key}#{property}") }
}

/// Returns a warning for each item of [`OPTIONAL`] that matches no entry in the ExternalSecret's `spec`.
pub fn mistakes(annotations: &Labels, spec: &Json) -> Vec<Mistake> {
    if !annotations.contains_key(OPTIONAL) {
        return Vec::new();
    }

    let entries = |list: &str| spec[list].as_array().into_iter().flatten();
    let secret_keys = BTreeSet::from_iter(entries("data").filter_map(|entry| entry["secretKey"].as_str()));
    let references =
        entries("data").map(|it| &it["remoteRef"]).chain(entries("dataFrom").map(|it| &it["extract"]));
    let mut valid_items = BTreeSet::new();
    for reference in references {
        let Some(key) = reference["key"].as_str() else { continue };
        valid_items.insert(key.to_owned());
        valid_items.insert(item(key, reference["property"].as_str().unwrap_or_default()));
    }

    let unmatched = (1..).zip(items(annotations)).filter(|(_, item)| !valid_items.contains(*item));
    let describe = |(number, item): (usize, &str)| {
        let remedy = match secret_keys.contains(item) {
            true => "it is a secretKey, so name that entry's remoteRef instead, as KEY or KEY#PROPERTY",
            false => "name the key of a remoteRef or an extract, or KEY#PROPERTY",
        };
        let message = format!("item {number} of the annotation {OPTIONAL} matches no entry");
        Mistake::ineffective_annotation(OPTIONAL, message, remedy)
    };
    unmatched.take(MAX_REPORTED).map(describe).collect()
}

fn items(annotations: &Labels) -> impl Iterator<Item = &str> {
    let list = annotations.get(OPTIONAL).map_or("", String::as_str);
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}
