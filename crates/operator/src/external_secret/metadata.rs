//! Applies edits of labels and annotations while the values of a target have to wait. One of them may end that wait.

use std::collections::BTreeMap;

use coffer_model::annotations::key_changes;
use coffer_model::secret::Secret;
use coffer_resolver::managed;
use coffer_resolver::render::Rendered;
use coffer_resolver::spec::{ExternalSecret, Spec};
use coffer_runtime::api::{ApiError, SECRETS};
use serde::de::IgnoredAny;

use super::controller::Controller;
use super::target;
use crate::generated::writer;

impl Controller {
    /// Adds and changes the entries that need no value. The others, and removals, wait for the refresh.
    pub(super) async fn apply_metadata(&self, object: &ExternalSecret, spec: &Spec) -> Result<(), ApiError> {
        if spec.target.manifest.is_some() || !writer::has_synced(object) {
            return Ok(());
        }
        let (api, key) = (&self.shared.api, object.target());
        let Some(existing) = api.get::<Secret>(&SECRETS, &key).await? else { return Ok(()) };
        let Some(mut wanted) = edited(object, spec, &existing) else { return Ok(()) };
        if self.shared.settings.record_key_changes {
            key_changes::record(&existing, &mut wanted, self.shared.clock.now());
        }
        let manager = managed::field_manager(object, Some(&existing));
        let _: IgnoredAny = api.update(&SECRETS, &key, &wanted, &manager).await?;
        Ok(())
    }
}

/// `None` if nothing changes.
fn edited(object: &ExternalSecret, spec: &Spec, existing: &Secret) -> Option<Secret> {
    let [labels, annotations] = match &spec.target.template {
        None => [object.inherited_labels(), object.inherited_annotations()],
        Some(template) => [&template.metadata.labels, &template.metadata.annotations].map(|all| {
            let literal = all.iter().filter(|(name, text)| !name.contains("{{") && !text.contains("{{"));
            BTreeMap::from_iter(literal.map(|(name, text)| (name.clone(), text.clone())))
        }),
    };
    let content = Rendered { data: existing.data.clone(), labels, annotations };
    // It knows which entries of others have to stay.
    let built = target::build(object, spec, content.clone(), Some(existing)).ok()?.secret.metadata;
    let mut wanted = existing.clone();
    for (all, built, own) in [
        (&mut wanted.metadata.labels, built.labels, content.labels),
        (&mut wanted.metadata.annotations, built.annotations, content.annotations),
    ] {
        all.get_or_insert_default()
            .extend(built.into_iter().flatten().filter(|(name, _)| own.contains_key(name)));
    }
    (!target::same(existing, &wanted)).then_some(wanted)
}
