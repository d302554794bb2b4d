//! Generic targets: `spec.target.manifest` names another kind to write instead of a Secret.

pub(crate) mod build;
mod write;

use coffer_model::annotations::{HASH_ANNOTATION, MANAGED_LABEL};
use coffer_resolver::fetch::{EntryPath, ReadStores};
use coffer_resolver::spec::{ExternalSecret, Spec};
use serde_json::Value as Json;

use self::build::Inputs;
use super::takeover::{self, Blocked};
use crate::object::ADOPT;

pub(crate) const DISABLED: &str =
    "generic targets are disabled. Enable with --unsafe-allow-generic-targets flag";

/// Whether a generic target's content matches its hash annotation or `stored`, the hash after the last write.
/// The two differ when the API server defaults or prunes fields.
pub(crate) fn is_intact(object: &Json, stored: Option<&str>) -> bool {
    let metadata = &object["metadata"];
    let matches = |hash: String| metadata["annotations"][HASH_ANNOTATION] == hash || stored == Some(&hash);
    metadata["labels"][MANAGED_LABEL] == "true" && matches(build::content_hash(object).unwrap_or_default())
}

/// Why `owner` must not write `existing`: it would replace all of an object that no ExternalSecret has written.
pub(crate) fn blocked_takeover(owner: &ExternalSecret, spec: &Spec, existing: &Json) -> Option<String> {
    let metadata = &existing["metadata"];
    let is_foreign = metadata["annotations"][HASH_ANNOTATION].is_null()
        && metadata["labels"][MANAGED_LABEL] != "true"
        && !controls(owner, existing);
    (is_foreign && !spec.target.creation.keeps_foreign_keys() && !takeover::is_adopted(owner)).then(|| {
        format!(
            "the target exists, and no ExternalSecret has written it. Correct target.name, use creationPolicy Merge, \
             or annotate the ExternalSecret with {ADOPT}: \"true\" to replace it"
        )
    })
}

/// [`takeover::check_absent`] for the keys under `data`. The API server may add defaults to a `spec`, which would seem
/// to be dropped.
pub(crate) fn check_absent(
    inputs: &Inputs<'_>,
    absent: &[EntryPath],
    stores: &ReadStores,
    existing: Option<&Json>,
    wanted: &Json,
) -> Result<(), Blocked> {
    let is_filled = |value: &Json| !value.is_null() && value != "";
    let old = existing.and_then(|it| it["data"].as_object()).into_iter().flatten();
    let length =
        |value: &Json| value.as_str().filter(|_| inputs.spec.target.template.is_some()).map(str::len);
    let lost = old.filter(|(key, value)| {
        let next = &wanted["data"][key];
        is_filled(value) && (!is_filled(next) || length(next) < length(value))
    });
    let recorded = existing.and_then(|it| recorded_stores(inputs.owner, it));
    takeover::check_absent(inputs.owner, inputs.spec, absent, (stores, recorded), lost.map(|(key, _)| key))
}

/// The [`ReadStores::annotation`] of a target of any kind.
pub(crate) fn recorded_stores<'a>(owner: &ExternalSecret, target: &'a Json) -> Option<&'a str> {
    target["metadata"]["annotations"][ReadStores::annotation(owner)].as_str()
}

fn record_stores(owner: &ExternalSecret, stores: &ReadStores, wanted: &mut Json) {
    if let Some(annotations) = wanted["metadata"]["annotations"].as_object_mut() {
        let name = ReadStores::annotation(owner);
        annotations.remove(&name);
        annotations.extend(stores.record().map(|digest| (name, digest.into())));
    }
}

/// Whether `object` is the controller owner of a generic target.
pub(crate) fn controls(object: &ExternalSecret, target: &Json) -> bool {
    let mut owners = target["metadata"]["ownerReferences"].as_array().into_iter().flatten();
    owners.any(|owner| owner["controller"] == true && owner["uid"] == object.uid)
}
