//! Warns once about each label or annotation that is meant for Coffer and has no effect, such as a mistyped one.

use std::collections::BTreeMap;

use coffer_model::annotations::names::{self, Kind, Mistake};
use coffer_model::annotations::optional;
use coffer_model::{Labels, Object, ObjectRef};
use coffer_runtime::api::Resource;
use coffer_runtime::events::Severity;
use parking_lot::Mutex;
use serde_json::json;

use super::view::View;
use crate::api::object::Meta;
use crate::crd::unknown_fields::reference;

/// The most mistakes that are reported for one object.
pub(crate) const MAX_MISTAKES: usize = 10;

/// The warnings about the objects that have been read.
#[derive(Default)]
pub(crate) struct NameWarnings(Mutex<BTreeMap<ObjectRef, Vec<String>>>);

impl NameWarnings {
    pub(crate) fn all(&self) -> BTreeMap<ObjectRef, Vec<String>> {
        self.0.lock().clone()
    }

    pub(crate) fn forget(&self, resource: &Resource, object: &Object) {
        let mut warnings = self.0.lock();
        if !warnings.is_empty() {
            warnings.remove(&reference(resource, object));
        }
    }
}

impl View {
    /// Warns about the labels and annotations of `object` that have no effect. A mistake that stops the refreshes
    /// is left to the Ready condition.
    pub(crate) fn note_mistakes(&self, resource: &Resource, object: &Object) {
        // A target only repeats the annotations of its ExternalSecret.
        if !object.spec.is_object() {
            return;
        }
        let none = Labels::new();
        let labels = object.metadata.labels.as_ref().unwrap_or(&none);
        let annotations = object.metadata.annotations.as_ref().unwrap_or(&none);
        let mistakes = in_metadata(Kind::of(resource.kind), labels, annotations, &object.spec);
        let harmless = mistakes.iter().filter(|mistake| !mistake.is_error);
        self.note_warnings(resource, object, harmless.map(Mistake::to_string));
    }

    /// Replaces the warnings about `object`, and records an event for each one that it did not have before.
    pub(crate) fn note_warnings(
        &self,
        resource: &Resource,
        object: &Object,
        warnings: impl Iterator<Item = String>,
    ) {
        let warnings = Vec::from_iter(warnings.take(MAX_MISTAKES));
        if warnings.is_empty() {
            return self.name_warnings.forget(resource, object);
        }

        let name = reference(resource, object);
        let earlier = self.name_warnings.0.lock().insert(name.clone(), warnings.clone()).unwrap_or_default();
        let Some(recorder) = &self.unknown_fields.recorder else { return };
        for warning in warnings.into_iter().filter(|warning| !earlier.contains(warning)) {
            let Some(meta) = Meta::of(&json!({"metadata": object.metadata})) else { return };
            tracing::warn!(namespace = meta.namespace, object = %name, "{warning}");
            recorder.record(&meta.reference(resource), Severity::Warning, "SettingIgnored", warning);
        }
    }
}

/// Whether the `spec` of an ExternalSecret has a template, which keeps its annotations from passing to the target.
fn has_template(spec: &serde_json::Value) -> bool {
    spec["target"]["template"].is_object()
}

/// Finds the mistakes in Coffer's labels and annotations on an object of `kind`. For an ExternalSecret, that
/// includes optional entries which `spec` lacks, and the settings of a Secret are valid if its target inherits
/// them.
pub(crate) fn in_metadata(
    kind: Kind,
    labels: &Labels,
    annotations: &Labels,
    spec: &serde_json::Value,
) -> Vec<Mistake> {
    let mut mistakes = names::mistakes(kind, labels, annotations);
    if kind != Kind::ExternalSecret {
        return mistakes;
    }

    let has_template = has_template(spec);
    let is_for_target = |name: &str| {
        names::settings().iter().any(|setting| setting.name == name && setting.kinds.contains(&Kind::Secret))
    };
    let mut of_target = Labels::new();
    mistakes.retain_mut(|mistake| {
        let Some(value) = annotations.get(&mistake.name).filter(|_| is_for_target(&mistake.name)) else {
            return true;
        };
        if has_template {
            mistake.remedy = Some("move it to spec.target.template.metadata.annotations".to_owned());
        } else {
            of_target.insert(mistake.name.clone(), value.clone());
        }
        has_template
    });
    mistakes.extend(names::mistakes(Kind::Secret, &Labels::new(), &of_target));
    mistakes.extend(optional::mistakes(annotations, spec));
    mistakes
}
