//! The fields of the cluster's objects that this build does not know, such as those of a newer ESO.

use std::collections::BTreeMap;

use coffer_model::{Object, ObjectRef};
use coffer_runtime::api::Resource;
use coffer_runtime::events::{Recorder, Severity};
use parking_lot::Mutex;
use serde_json::json;

use crate::crd::fields::Fields;
use crate::object::Meta;
use crate::view::View;

/// The objects that have been read and have such fields.
#[derive(Default)]
pub(crate) struct UnknownFields {
    /// A plan has none.
    pub(crate) recorder: Option<Recorder>,
    paths: Mutex<BTreeMap<ObjectRef, Vec<String>>>,
}

impl UnknownFields {
    pub(crate) fn all(&self) -> BTreeMap<ObjectRef, Vec<String>> {
        self.paths.lock().clone()
    }

    pub(crate) fn of(&self, object: &ObjectRef) -> Vec<String> {
        self.paths.lock().get(object).cloned().unwrap_or_default()
    }

    pub(crate) fn forget(&self, resource: &Resource, object: &Object) {
        let mut paths = self.paths.lock();
        if !paths.is_empty() {
            paths.remove(&reference(resource, object));
        }
    }
}

impl View {
    /// Notes the unknown fields of `object`, and warns if they are not the ones that it had before.
    pub(crate) fn note_unknown_fields(&self, resource: &Resource, object: &Object) {
        if !object.spec.is_object() {
            return;
        }
        // A program that embeds the operator can add providers.
        let is_added = |path: &str| {
            let provider = path.strip_prefix("spec.provider.");
            provider.is_some_and(|key| self.resolver.connections.provider_by_key(key).is_some())
        };
        let paths = Fields::of(resource).unknown(&object.spec).into_iter().filter(|path| !is_added(path));
        let (paths, seen) = (Vec::from_iter(paths), &self.unknown_fields);
        if paths.is_empty() {
            return seen.forget(resource, object);
        }
        let name = reference(resource, object);
        if seen.paths.lock().insert(name.clone(), paths.clone()).as_ref() != Some(&paths)
            && let Some(recorder) = &seen.recorder
            && let Some(meta) = Meta::of(&json!({"metadata": object.metadata}))
        {
            let message =
                format!("Coffer ignores these fields, because it does not know them: {}", paths.join(", "));
            tracing::warn!(namespace = meta.namespace, object = %name, "{message}");
            recorder.record(&meta.reference(resource), Severity::Warning, "UnknownField", message);
        }
    }
}

fn reference(resource: &Resource, object: &Object) -> ObjectRef {
    let [namespace, name] = [&object.metadata.namespace, &object.metadata.name];
    ObjectRef::new(
        resource.kind,
        namespace.as_deref().unwrap_or_default(),
        name.as_deref().unwrap_or_default(),
    )
}
