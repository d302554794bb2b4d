//! Applies edits of labels and annotations while the values of a target have to wait. One of them may end that wait.

use coffer_model::annotations::key_changes;
use coffer_model::secret::{Secret, SecretMap};
use coffer_resolver::managed;
use coffer_resolver::render::{self, Rendered, TemplateSources};
use coffer_resolver::spec::{ExternalSecret, Spec};
use coffer_runtime::api::{ApiError, SECRETS};
use coffer_template::Engine;
use serde::de::IgnoredAny;

use super::controller::Controller;
use super::target;
use crate::generated::writer;

impl Controller {
    /// Adds and changes those labels and annotations of the target that need no secret value. Templated ones, and
    /// removals, wait for the refresh.
    pub(super) async fn apply_metadata(&self, object: &ExternalSecret, spec: &Spec) -> Result<(), ApiError> {
        if spec.target.manifest.is_some() || !writer::has_synced(object) {
            return Ok(());
        }
        let api = &self.shared.api;
        let key = object.target();
        let Some(existing) = api.get::<Secret>(&SECRETS, &key).await? else { return Ok(()) };
        let Some(mut wanted) = edited(object, spec, &existing, &self.shared.resolver.engine) else {
            return Ok(());
        };
        if self.shared.settings.record_key_changes {
            key_changes::record(&existing, &mut wanted, self.shared.clock.now());
        }
        let manager = managed::field_manager(object, Some(&existing));
        let _: IgnoredAny = api.update(&SECRETS, &key, &wanted, &manager).await?;
        Ok(())
    }
}

/// `existing` with the labels and annotations that the spec gives literally, or `None` if nothing changes.
fn edited(object: &ExternalSecret, spec: &Spec, existing: &Secret, engine: &Engine) -> Option<Secret> {
    let mut content = Rendered::default();
    match &spec.target.template {
        None => {
            content =
                render::content(object, spec, SecretMap::new(), &TemplateSources::default(), engine).ok()?
        }
        Some(template) => {
            let all = [&template.metadata.labels, &template.metadata.annotations];
            [content.labels, content.annotations] = all.map(|all| {
                all.clone()
                    .into_iter()
                    .filter(|(name, text)| !name.contains("{{") && !text.contains("{{"))
                    .collect()
            });
        }
    }

    content.data.clone_from(&existing.data);
    // `build` knows which labels and annotations of others have to stay.
    let built = target::build(object, spec, content.clone(), Some(existing)).ok()?.secret.metadata;
    let mut wanted = existing.clone();
    for (all, built, own) in [
        (&mut wanted.metadata.labels, built.labels, content.labels),
        (&mut wanted.metadata.annotations, built.annotations, content.annotations),
    ] {
        all.get_or_insert_default()
            .extend(built.into_iter().flatten().filter(|(name, _)| own.contains_key(name)));
    }

    target::correct_marks(object, Some(&existing.metadata), &mut wanted.metadata);
    (!target::same(existing, &wanted)).then_some(wanted)
}
