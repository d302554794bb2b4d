//! The labels and annotations of a target that need no values, so that their edit needs no refresh. Pure.

use std::collections::{BTreeMap, BTreeSet};

use coffer_model::eso::template::{Section, Template};
use coffer_model::secret::Secret;
use serde_json::Value as Json;

use super::{ExternalSecret, Spec};
use crate::managed::Owned;

/// A label of `templateFrom` could not be told from one that was removed, and an immutable target is not edited.
pub(crate) fn applies(template: Option<&Template>, is_immutable: bool) -> bool {
    let mut sources = template.iter().flat_map(|it| &it.template_from);
    !is_immutable && sources.all(|it| matches!(Section::parse(&it.target), Some(Section::Data)))
}

/// Whether the name may be that of one of the operator's records.
fn is_reserved(name: &str) -> bool {
    let is_ours = |domain: &str| domain.ends_with("coffer.dev") || domain.ends_with("external-secrets.io");
    name.split_once('/').is_some_and(|(domain, _)| is_ours(domain))
}

/// The delimiters of a template can be configured, so only harmless characters count.
fn is_plain(name: &str, text: &str) -> bool {
    let is_harmless = |it: char| it.is_alphanumeric() || " -_./:,+=*@".contains(it);
    !is_reserved(name) && text.chars().all(is_harmless) && !text.contains("@@")
}

/// Removes them from the template of `target`, and a template that has had no other purpose.
pub(super) fn strip(target: &mut Json) {
    let Some(template) = target.get_mut("template").and_then(Json::as_object_mut) else { return };
    let Some(metadata) = template.get_mut("metadata").and_then(Json::as_object_mut) else { return };
    for section in ["labels", "annotations"] {
        if let Some(entries) = metadata.get_mut(section).and_then(Json::as_object_mut) {
            entries.retain(|name, text| !text.as_str().is_some_and(|text| is_plain(name, text)));
        }
    }
    metadata.retain(|_, it| !it.is_null() && it.as_object().is_none_or(|it| !it.is_empty()));
    if metadata.is_empty() {
        template.remove("metadata");
    }
    let is_idle = |(name, value): (&String, &Json)| {
        matches!(
            (name.as_str(), value.as_str()),
            ("engineVersion", Some("v2")) | ("mergePolicy", Some("Replace" | "Merge"))
        )
    };
    if template.iter().all(is_idle) {
        target.as_object_mut().and_then(|it| it.remove("template"));
    }
}

impl ExternalSecret {
    /// Gives `secret` the labels and annotations that [`Spec::values_digest`] leaves out, and removes those that
    /// `spec` no longer has.
    pub fn relabel(&self, spec: &Spec, secret: &mut Secret) {
        let template = spec.target.template.as_deref();
        if !applies(template, spec.target.immutable) {
            return;
        }
        let shares = spec.target.creation.keeps_foreign_keys();
        let owned = if shares { Owned::exclusively(self, secret) } else { Owned::of(self, secret) };
        let (labels, annotations) = match template {
            Some(it) => (it.metadata.labels.clone(), it.metadata.annotations.clone()),
            None => (self.inherited_labels(), self.inherited_annotations()),
        };
        let sets = |name: &str, text: &str| match template {
            Some(_) => is_plain(name, text),
            // The ExternalSecret's own metadata is no request to replace that of others.
            None => !shares && !is_reserved(name),
        };
        let update = |present: &mut BTreeMap<String, String>,
                      owned: BTreeSet<String>,
                      wanted: BTreeMap<String, String>| {
            present.retain(|name, _| is_reserved(name) || !owned.contains(name) || wanted.contains_key(name));
            present.extend(wanted.into_iter().filter(|(name, text)| sets(name, text)));
        };
        update(secret.metadata.labels.get_or_insert_default(), owned.labels, labels);
        update(secret.metadata.annotations.get_or_insert_default(), owned.annotations, annotations);
    }
}
