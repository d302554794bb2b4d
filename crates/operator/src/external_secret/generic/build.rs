//! The generic target that is written: what was rendered, with the operator's labels, hash and owner reference.

use coffer_model::eso::external_secret::Manifest;
use coffer_model::{hash, tree};
use coffer_providers::budget::Budget;
use coffer_providers::contract::SecretMap;
use coffer_resolver::render::{TemplateSources, check_size, render_generic};
use coffer_resolver::spec::{ExternalSecret, Spec};
use coffer_template::{Engine, Meter};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Deserialize as _;
use serde_json::{Value as Json, json};

use crate::external_secret::target;

/// Everything that a generic target is made of.
pub(crate) struct Inputs<'a> {
    pub(crate) owner: &'a ExternalSecret,
    pub(crate) spec: &'a Spec,
    pub(crate) kind: &'a Manifest,
    pub(crate) data: &'a SecretMap,
    pub(crate) sources: &'a TemplateSources,
    pub(crate) engine: &'a Engine,
}

impl Inputs<'_> {
    /// The object to write in place of `existing`, rendered within the current budget.
    pub(crate) async fn build(&self, existing: Option<&Json>) -> Result<Json, String> {
        let budget = Budget::current();
        if self.spec.target.template.is_none() {
            check_size(&budget, self.data)?;
        }
        let (owner, spec, kind) = (self.owner.clone(), self.spec.clone(), self.kind.clone());
        let (data, sources, engine) = (self.data.clone(), self.sources.clone(), self.engine.clone());
        let existing = existing.cloned();
        let render = move |meter: &Meter| {
            let engine = &engine.with_meter(meter);
            Inputs { owner: &owner, spec: &spec, kind: &kind, data: &data, sources: &sources, engine }
                .marked(existing.as_ref())
        };
        budget.run(render).await?
    }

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
        target::mark(&mut metadata, self.owner, creation, hash).map_err(target::Refusal::into_text)?;
        object["metadata"] = json!(metadata);
        // A target that could not be read back could never be updated.
        tree::measure(&object).map_err(|why| format!("cannot write the target: {why}"))?;
        Ok(object)
    }
}

/// The part of a generic target that its hash annotation covers.
pub(crate) fn content(object: &Json) -> Option<&Json> {
    [&object["spec"], &object["data"]].into_iter().find(|content| !content.is_null())
}

pub(crate) fn content_hash(object: &Json) -> Option<String> {
    content(object).map(hash::json_hash)
}
