//! Finds the unknown fields of each object that is read, and warns about them once.

use coffer_model::Object;
use coffer_runtime::api::Resource;
use coffer_runtime::events::Severity;
use serde_json::json;

use crate::crd::fields::Fields;
use crate::object::Meta;
use crate::view::View;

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
        if let Some(name) = seen.update(resource, object, &paths)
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
