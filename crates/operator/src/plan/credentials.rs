//! The part of the plan that covers issued credentials. Each is renewed and revoked with the generator that it has
//! recorded, which may have been edited or deleted since.

use coffer_providers::reliance::Reliance;
use coffer_runtime::api::{ApiError, ObjectKey};

use crate::api::object::reference;
use crate::context::view::View;
use crate::credential::ledger::record::{GENERATOR_STATES, Note};
use crate::generator::CLUSTER_GENERATORS;

/// Notes the credentials in `namespace` that rely on trust, unless their generator is noted already. Returns whether
/// there is any credential to revoke. A caller needs no permission for that if no ExternalSecret has a generator.
pub(super) async fn note(view: &View, namespace: &str) -> Result<bool, ApiError> {
    let specs = view.caches.external_secrets.select("", |_, it| it.spec.clone().ok());
    let mut states = match view.list(GENERATOR_STATES.path(namespace, "", "")).await {
        Err(error) if error.code == 403 && !specs.iter().any(|it| it.has_generators()) => Vec::new(),
        listed => listed?,
    };
    states.retain(|it| !it.spec["state"].is_null());

    let noted = view.reliant_objects.all();
    for state in &states {
        let metadata = &state.metadata;
        let [namespace, name, uid] =
            [&metadata.namespace, &metadata.name, &metadata.uid].map(|it| it.as_deref().unwrap_or_default());
        let generator = Note::of(state).and_then(|it| it.generator);
        let Some(generator) = generator.filter(|it| it.kind != CLUSTER_GENERATORS.kind) else { continue };
        if noted
            .iter()
            .any(|it| it.namespace == namespace && it.kind == generator.kind && it.name == generator.name)
        {
            continue;
        }

        let (_, context) = view.resolver.connections.generator_context(namespace);
        if let Some(reliance) = Reliance::of(&generator.kind, &state.spec["resource"]["spec"], &context).await
        {
            let about = reference(&GENERATOR_STATES, &ObjectKey::new(namespace, name), uid);
            let detail = format!(
                "in the generator that it has recorded, {reliance}; keep the trust until it is revoked"
            );
            view.note_reliance(&about, detail);
        }
    }
    Ok(!states.is_empty())
}
