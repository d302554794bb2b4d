//! Generic targets: `spec.target.manifest` names another kind to write instead of a Secret. No request is sent here.

use coffer_model::annotations::{HASH_ANNOTATION, MANAGED_LABEL};
use coffer_model::eso::external_secret::Manifest;
use coffer_model::secret::Secret;
use coffer_model::{hash, tree};
use coffer_providers::budget::Budget;
use coffer_providers::contract::SecretMap;
use coffer_resolver::render::{TemplateSources, check_size, render_generic};
use coffer_resolver::spec::{ExternalSecret, Spec};
use coffer_template::{Engine, Meter};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Deserialize as _;
use serde_json::{Value as Json, json};

use super::target;

pub(crate) const DISABLED: &str =
    "generic targets are disabled. Enable with --unsafe-allow-generic-targets flag";

/// The inputs from which a generic target is rendered: an object of another kind that an ExternalSecret writes instead
/// of a Secret.
pub(crate) struct Inputs<'a> {
    pub(crate) owner: &'a ExternalSecret,
    pub(crate) spec: &'a Spec,
    pub(crate) kind: &'a Manifest,
    pub(crate) data: &'a SecretMap,
    pub(crate) sources: &'a TemplateSources,
    pub(crate) engine: &'a Engine,
}

impl Inputs<'_> {
    /// The object to write in place of `existing`, rendered within the namespace's resource limits.
    pub(crate) async fn build(&self, existing: Option<&Json>) -> Result<Json, String> {
        let budget = Budget::current();
        if self.spec.target.template.is_none() {
            check_size(&budget, self.data)?;
        }
        // The budget runs the render as a job that has to own its inputs.
        let owner = self.owner.clone();
        let spec = self.spec.clone();
        let kind = self.kind.clone();
        let data = self.data.clone();
        let sources = self.sources.clone();
        let engine = self.engine.clone();
        let existing = existing.cloned();
        let render = move |meter: &Meter| {
            let engine = &engine.with_meter(meter);
            Inputs { owner: &owner, spec: &spec, kind: &kind, data: &data, sources: &sources, engine }
                .marked(existing.as_ref())
        };
        budget.run(render).await?
    }

    /// Renders the object, and adds the owner reference, the labels and the hash annotation.
    fn marked(&self, existing: Option<&Json>) -> Result<Json, String> {
        existing.map_or(Ok(()), tree::check).map_err(|why| format!("cannot update the target: {why}"))?;
        let creation = self.spec.target.creation;
        let base = existing.filter(|_| creation.keeps_foreign_keys());
        let mut object =
            render_generic(self.owner, (self.spec, self.kind), self.data, self.sources, self.engine, base)?;
        for field in ["uid", "resourceVersion", "ownerReferences", "finalizers"] {
            if let Some(value) = existing.and_then(|existing| existing["metadata"].get(field)) {
                object["metadata"][field] = value.clone();
            }
        }

        let hash = content_hash(&object)
            .ok_or("generic target content does not have a spec or data field for content hashing")?;
        let mut metadata = ObjectMeta::deserialize(&object["metadata"])
            .map_err(|_| "the template renders invalid metadata")?;
        target::mark(&mut metadata, self.owner, creation, hash).map_err(|refusal| refusal.to_string())?;
        let present = existing.and_then(|it| ObjectMeta::deserialize(&it["metadata"]).ok());
        target::correct_marks(self.owner, present.as_ref(), &mut metadata);
        object["metadata"] = json!(metadata);

        // A target that could not be read back could never be updated.
        tree::measure(&object).map_err(|why| format!("cannot write the target: {why}"))?;
        Ok(object)
    }
}

/// The part of a target other than a Secret that its hash annotation covers: its `spec`, or else its `data`.
pub(crate) fn content(object: &Json) -> Option<&Json> {
    [&object["spec"], &object["data"]].into_iter().find(|content| !content.is_null())
}

pub(crate) fn content_hash(object: &Json) -> Option<String> {
    content(object).map(hash::json_hash)
}

/// Whether the content of a target other than a Secret matches its hash annotation or `stored`, the hash after the last
/// write. The two differ when the API server defaults or prunes fields.
pub(crate) fn is_intact(object: &Json, stored: Option<&str>) -> bool {
    let metadata = &object["metadata"];
    let matches = |hash: String| metadata["annotations"][HASH_ANNOTATION] == hash || stored == Some(&hash);
    metadata["labels"][MANAGED_LABEL] == "true" && matches(content_hash(object).unwrap_or_default())
}

/// Sets the annotations that have a value, and removes the others.
pub(super) fn set_or_remove_annotations(records: [(String, Option<String>); 2], wanted: &mut Json) {
    let Some(annotations) = wanted["metadata"]["annotations"].as_object_mut() else { return };
    for (name, value) in records {
        annotations.remove(&name);
        annotations.extend(value.map(|value| (name, value.into())));
    }
}

/// Converts a generic target into a Secret, so that the same decisions apply to both.
///
/// The strings under `data` become its keys. Any other `spec` becomes one key, whose value is the hash annotation
/// rather than the content, because the API server may add defaults.
pub(crate) fn as_secret(object: &Json) -> Secret {
    let mut secret = Secret::new("", "");
    secret.metadata = ObjectMeta {
        managed_fields: None,
        ..ObjectMeta::deserialize(&object["metadata"]).unwrap_or_default()
    };
    let texts = object["data"].as_object().or(object["spec"]["data"].as_object()).into_iter().flatten();
    secret.data =
        texts.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned().into()))).collect();

    let is_whole = secret.data.is_empty() && !object["spec"].is_null();
    let annotation = secret.annotation(HASH_ANNOTATION).map(str::to_owned);
    if is_whole {
        let hash = annotation.clone().or(content_hash(object));
        secret.data.extend(hash.map(|hash| ("spec".to_owned(), hash.into())));
    }
    if annotation.is_some() && (is_whole || annotation == content_hash(object)) {
        let annotations = secret.metadata.annotations.get_or_insert_default();
        annotations.insert(HASH_ANNOTATION.to_owned(), hash::data_hash(&secret.data));
    }
    secret
}
