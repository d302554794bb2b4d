//! Renders a PushSecret without a cluster or a store.

use std::sync::Arc;

use coffer_model::eso::push_secret::StoreRef;
use coffer_providers::contract::{Push, PushRef, SecretMap, SourceSecret};
use coffer_resolver::render::TemplateSources;
use coffer_template::{Engine, Meter};
use coffer_types::SecretBytes;
use serde_json::Value as Json;

use super::source;
use crate::push_record::entries;
use crate::push_record::object::parse_spec;

/// One value that a PushSecret would write.
pub struct Rendered {
    /// `KIND/NAME`, or `KIND/SELECTOR` for stores selected by label.
    pub store: String,
    /// The name of the remote secret.
    pub remote_key: String,
    /// The property within it, or "".
    pub property: String,
    /// The value. Several keys appear as a JSON object, which some providers store in a format of their own.
    pub value: SecretBytes,
}

/// The values that the PushSecret `manifest` would write if its source held `data`.
///
/// The labels of stores are unknown offline, so a dataTo rule with a label selector applies to all stores of its kind.
pub fn render(
    manifest: &Json,
    data: &SecretMap,
    sources: &TemplateSources,
    engine: &Engine,
) -> Result<Vec<Rendered>, String> {
    // Build the source Secret, and apply the template to it. `sources` has the texts that the template refers to.
    let spec = parse_spec(manifest).map_err(|error| error.to_string())?;
    let engine = &engine.with_meter(&Meter::default());
    let mut secret = SourceSecret { data: data.clone(), ..SourceSecret::default() };
    if let Some(template) = &spec.template {
        source::apply_template(&mut secret, template, sources, engine)?;
    }
    let secret = Arc::new(secret);

    // Expand the spec into its writes for each store.
    let mut rendered = Vec::new();
    for store in &spec.secret_store_refs {
        let name = match &store.label_selector {
            Some(selector) => selector.valid()?.to_string(),
            None => store.name.clone().ok_or("refStore Name must be provided")?.0,
        };
        let is_target = |target: &StoreRef| {
            target.kind == store.kind && (target.name.is_none() || target.name == store.name)
        };
        let writes =
            entries::expand(&spec, &secret.data, &is_target, engine).map_err(|error| error.to_string())?;
        for write in writes {
            write.check_key().map_err(|error| error.to_string())?;
            let route = write.entry.route.clone();
            let secret = write.secret(&secret);
            // `Push` is what a provider receives. Only its value is needed here, so it has no destination.
            let push = Push {
                secret: &secret,
                secret_key: &route.secret_key,
                remote: &PushRef::default(),
                metadata: None,
            };
            rendered.push(Rendered {
                store: format!("{:?}/{name}", store.kind),
                value: push.value().map_err(|error| error.to_string())?,
                remote_key: route.remote_ref.remote_key,
                property: route.remote_ref.property,
            });
        }
    }
    Ok(rendered)
}
