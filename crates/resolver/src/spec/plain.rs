//! The labels and annotations of a target that need no values, so that their edit needs no refresh. Pure.

use coffer_model::eso::template::{Section, Template};
use serde_json::Value as Json;

use super::ExternalSecret;

/// Whether the target's labels and annotations can be updated without a refresh. They cannot if it is immutable, or
/// if `templateFrom` writes to more than its data: a label from there would look like one that was removed.
pub(crate) fn applies(template: Option<&Template>, is_immutable: bool) -> bool {
    let mut sources = template.iter().flat_map(|it| &it.template_from);
    !is_immutable && sources.all(|it| matches!(Section::parse(&it.target), Some(Section::Data)))
}

/// Whether a label or annotation is in the domain of Coffer or ESO, so that the operator may keep its own state in it.
fn is_reserved(name: &str) -> bool {
    let is_ours = |domain: &str| domain.ends_with("coffer.dev") || domain.ends_with("external-secrets.io");
    name.split_once('/').is_some_and(|(domain, _)| is_ours(domain))
}

/// Whether a label or annotation certainly has no template action, and is not reserved. A template's delimiters can
/// be configured, so only a small set of characters is accepted.
fn is_plain(name: &str, text: &str) -> bool {
    let is_harmless = |it: char| it.is_alphanumeric() || " -_./:,+=*@".contains(it);
    !is_reserved(name) && text.chars().all(is_harmless) && !text.contains("@@")
}

/// Removes the labels and annotations without template actions from the template of `target`, and the template itself
/// if it then has no effect. An edit of those then changes no digest, and regenerates no value.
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

    let has_no_effect = |(name, value): (&String, &Json)| {
        matches!(
            (name.as_str(), value.as_str()),
            ("engineVersion", Some("v2")) | ("mergePolicy", Some("Replace" | "Merge"))
        )
    };
    if template.iter().all(has_no_effect) {
        target.as_object_mut().and_then(|it| it.remove("template"));
    }
}

impl ExternalSecret {}
