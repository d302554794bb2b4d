//! The values that stand literally in a custom resource. Pure.

use coffer_model::ObjectRef;
use coffer_runtime::api::{ObjectKey, Resource};
use coffer_types::SecretBytes;
use serde_json::Value as Json;

use super::{Confidence, Match, fields};
use crate::cluster::kinds;
use crate::cluster::object::{filled, items, members, string};
use crate::copies::values::Needles;
use crate::source::External;

const FAKE_ENTRIES: &str = "/spec/provider/fake/data";

/// What is searched for on behalf of one Secret.
pub(crate) struct OldValues<'a> {
    pub(crate) key: &'a ObjectKey,
    pub(crate) needles: &'a Needles,
    pub(crate) writers: &'a [External],
}

impl OldValues<'_> {
    /// No controller acts on the status or on kubectl's annotation, so they do not count.
    pub(super) fn find(&self, resource: &Resource, object: &Json) -> Vec<Match> {
        if !self.needles.knows_old_value() {
            return Vec::new();
        }
        let reduced = self.without_own_versions(resource, object);
        let settings = members(reduced.as_ref().unwrap_or(object))
            .filter(|(field, _)| !matches!(field.as_str(), "metadata" | "status"));
        let found = settings.filter(|(_, content)| self.needles.finds_old(text(content).expose()));
        let holder = |(field, _)| Match {
            object: fields::reference(resource, object),
            usage: format!("an old value is in its {field}"),
            confidence: Confidence::Certain,
            holds: true,
        };
        found.map(holder).collect()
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

/// The JSON of a field, and then each of its strings, which can have escapes of their own.
pub(crate) fn text(content: &Json) -> SecretBytes {
    let (mut text, mut pending) = (content.to_string(), vec![content]);
    while let Some(json) = pending.pop() {
        text.extend(filled(json).into_iter().flat_map(|it| ["\n", it]));
        pending.extend(items(json).iter().chain(members(json).map(|(_, member)| member)));
    }
    text.into()
}
