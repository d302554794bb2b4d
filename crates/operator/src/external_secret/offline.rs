//! Rendering an ExternalSecret without a cluster. Pure.

use coffer_model::secret::Secret;
use coffer_providers::contract::SecretMap;
use coffer_template::{Engine, Meter};
use serde_json::Value as Json;

use super::sources::TemplateSources;
use super::spec::ExternalSecret;
use super::{generic, target};

/// The Secret or generic target that the ExternalSecret `manifest` makes of the fetched values `data`. The
/// operator's own labels, hash annotation and owner reference are left out.
///
/// # Errors
/// If the manifest is invalid or its template fails. The text contains no value.
pub fn render_external_secret(
    manifest: &Json,
    data: &SecretMap,
    sources: &TemplateSources,
    engine: &Engine,
) -> Result<Json, String> {
    let object = ExternalSecret::parse(manifest)
        .ok_or("invalid metadata: a name is required, and labels and annotations must be strings")?;
    let spec = object.spec.as_ref().map_err(String::clone)?;
    let engine = &engine.with_meter(&Meter::default());
    if let Some(kind) = &spec.target.manifest {
        return generic::render::Inputs { owner: &object, spec, kind, data, sources, engine }.render(None);
    }
    let content = target::content(&object, spec, data.clone(), sources, engine)?;
    let key = object.target();
    let mut secret = Secret::new(&key.namespace, &key.name);
    target::apply(&mut secret, spec, content);
    secret.metadata.namespace.take_if(|namespace| namespace.is_empty());
    secret.metadata.labels.take_if(|labels| labels.is_empty());
    secret.metadata.annotations.take_if(|annotations| annotations.is_empty());
    serde_json::to_value(secret).map_err(|_| "the Secret cannot be encoded".to_owned())
}
