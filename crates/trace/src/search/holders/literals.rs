//! Finds the values that are written literally anywhere in an object. Pure.

use coffer_inventory::external::External;
use coffer_inventory::kinds;
use coffer_inventory::words::Confidence;
use coffer_model::ObjectRef;
use coffer_model::json::{filled, items, members, string};
use coffer_providers::contract::SecretMap;
use coffer_runtime::api::{ObjectKey, Resource};
use coffer_types::SecretBytes;
use serde_json::Value as Json;

use super::{Holds, Match, fields};
use crate::search::copies::manifests::LAST_APPLIED;
use crate::search::copies::scan;
use crate::search::copies::values::Needles;

const STATUS: &str = "status";
const FAKE_ENTRIES: &str = "/spec/provider/fake/data";

/// The old values of one Secret that custom resources are searched for, with the context of that search.
pub(crate) struct OldValues<'a> {
    pub(crate) key: &'a ObjectKey,
    pub(crate) needles: &'a Needles,
    pub(crate) writers: &'a [External],
    /// Whether only the objects of its own namespace are compared.
    pub(crate) is_isolated: bool,
}

impl OldValues<'_> {
    pub(super) fn find(&self, resource: &Resource, object: &Json) -> Vec<Match> {
        let is_hidden = self.is_isolated && object["metadata"]["namespace"] != self.key.namespace;
        if is_hidden || !self.needles.knows_old_value() {
            return Vec::new();
        }
        let reduced = self.without_own_versions(resource, object);
        let Parts { settings, records } = Parts::of(reduced.as_ref().unwrap_or(object));
        // A running workflow keeps its template in its status.
        let is_running = matches!(string(&object["status"]["phase"]), "Pending" | "Running");
        let holder = |(part, text): (&String, &SecretBytes)| {
            let is_read = settings.contains_key(part) || is_running && part == STATUS;
            let object = fields::reference(resource, object);
            let holds = if is_read { Holds::OldValue } else { Holds::Record };
            match self.needles.has_old(text.expose()) {
                Some(is_found) => is_found.then(|| find(object, part, holds)),
                None => is_read.then(|| scan::unsearched(object)),
            }
        };
        settings.iter().chain(&records).filter_map(holder).collect()
    }

    /// A `fake` store without the versions of the keys that the Secret reads from it. They are the source's history,
    /// as in any other store.
    fn without_own_versions(&self, resource: &Resource, object: &Json) -> Option<Json> {
        object.pointer(FAKE_ENTRIES).filter(|_| resource.group == kinds::ESO)?;
        let metadata = &object["metadata"];
        let store = ObjectRef::new(resource.kind, string(&metadata["namespace"]), string(&metadata["name"]));
        let is_read = |key: &Json| {
            let mut entries = self.writers.iter().flat_map(|it| &it.source.entries);
            entries.any(|it| it.origin.as_ref() == Some(&store) && *key == it.path)
        };
        let mut reduced = object.clone();
        let entries = reduced.pointer_mut(FAKE_ENTRIES)?.as_array_mut()?;
        entries.retain(|it| filled(&it["version"]).is_none() || !is_read(&it["key"]));
        Some(reduced)
    }
}

/// Builds the match for an old value in a `part` of `object`.
pub(crate) fn find(object: ObjectRef, part: &str, holds: Holds) -> Match {
    Match { object, usage: format!("an old value is in its {part}"), confidence: Confidence::Certain, holds }
}

/// The text of a whole object, by top-level field, `labels` and `annotations`.
#[derive(Default)]
pub(crate) struct Parts {
    pub(crate) settings: SecretMap,
    /// The status and kubectl's annotation, on which normally no controller acts.
    pub(crate) records: SecretMap,
}

impl Parts {
    pub(crate) fn of(object: &Json) -> Self {
        let metadata = &object["metadata"];
        let fields = members(object).map(|(field, content)| (field.as_str(), content));
        Self::new(&metadata["labels"], &metadata["annotations"], fields.filter(|it| it.0 != "metadata"))
    }

    pub(crate) fn new<'a>(
        labels: &'a Json,
        annotations: &Json,
        fields: impl IntoIterator<Item = (&'a str, &'a Json)>,
    ) -> Self {
        let mut parts = Self::default();
        let mut annotations = annotations.clone();
        if let Some(applied) = annotations.as_object_mut().and_then(|it| it.remove(LAST_APPLIED)) {
            let manifest = serde_json::from_str(string(&applied)).unwrap_or(applied);
            parts.records.insert(LAST_APPLIED.to_owned(), text(&manifest));
        }
        parts.settings.insert("annotations".to_owned(), text(&annotations));
        for (field, content) in fields.into_iter().chain([("labels", labels)]) {
            let group = if field == STATUS { &mut parts.records } else { &mut parts.settings };
            group.insert(field.to_owned(), text(content));
        }
        parts
    }
}

/// Returns the JSON of a field as text to search, followed by each of its strings, which can have escapes of their
/// own.
pub(crate) fn text(content: &Json) -> SecretBytes {
    let mut text = content.to_string();
    let mut pending = vec![content];
    while let Some(json) = pending.pop() {
        text.extend(filled(json).into_iter().flat_map(|it| ["\n", it]));
        pending.extend(items(json).iter().chain(members(json).map(|(_, member)| member)));
    }
    text.into()
}
