//! Finds the unknown fields of each object that is read, and warns about them once.

use coffer_model::Object;
use coffer_resolver::fields::Fields;
use coffer_resolver::{CLUSTER_SECRET_STORES, SECRET_STORES};
use coffer_runtime::api::Resource;
use coffer_runtime::events::Severity;
use serde_json::{Value as Json, json};

use super::unknown_fields::reference;
use crate::api::object::Meta;
use crate::context::view::View;

impl View {
    /// Notes the unknown fields of `object`, and warns if they are not the ones that it had before.
    pub(crate) fn note_unknown_fields(&self, resource: &Resource, object: &Object) {
        if !object.spec.is_object() {
            return;
        }

        let fields = Fields::of(resource);
        let seen = &self.unknown_fields;
        let is_store = [SECRET_STORES.kind, CLUSTER_SECRET_STORES.kind].contains(&resource.kind);
        let mut paths = Vec::from_iter(fields.unknown(&object.spec));
        if is_store && !paths.is_empty() {
            let spec = self.without_added_providers(object.spec.clone());
            paths = Vec::from_iter(fields.unknown(&spec));
            if !paths.is_empty() {
                seen.holds.specs.lock().insert(reference(resource, object), spec);
            }
        }
        if paths.is_empty() {
            return seen.forget(resource, object);
        }

        if let Some(name) = seen.update(resource, object, &paths)
            && let Some(recorder) = &seen.recorder
            && let Some(meta) = Meta::of(&json!({"metadata": object.metadata}))
        {
            let hold = if is_store { "; pushes and deletions wait unless each has its default" } else { "" };
            let message = format!(
                "Coffer ignores these fields, because it does not know them: {}{hold}",
                paths.join(", ")
            );
            tracing::warn!(namespace = meta.namespace, object = %name, "{message}");
            recorder.record(&meta.reference(resource), Severity::Warning, "UnknownField", message);
        }
    }

    /// Removes from a store's `spec` the providers that are not built in, such as those of tests, because the CRD
    /// does not know their fields.
    fn without_added_providers(&self, mut spec: Json) -> Json {
        if let Some(Json::Object(providers)) = spec.get_mut("provider") {
            let connections = &self.resolver.connections;
            providers
                .retain(|key, _| connections.provider_by_key(key).is_none_or(|it| it.has_built_in_spec()));
        }
        spec
    }
}
