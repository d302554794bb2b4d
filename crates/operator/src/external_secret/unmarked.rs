//! Gives a Secret its labels and annotations back. If it is synced once, a refresh would also replace values that the
//! store may no longer have. If it has generated values, only the annotations say when they expire.

use coffer_model::annotations::{HASH_ANNOTATION, MANAGED_LABEL};
use coffer_model::eso::template::TemplateMetadata;
use coffer_model::hash;
use coffer_model::secret::Secret;
use coffer_resolver::managed::Owned;
use coffer_resolver::spec::{CreationPolicy, ExternalSecret, Spec};
use coffer_runtime::api::{ApiError, SECRETS};

use super::controller::Controller;
use super::takeover::{self, Replaceable};
use super::{provenance, target};
use crate::lookup;

impl Controller {
    /// Marks the target of `object` again if it has lost only its marks. Returns whether it did.
    pub(super) async fn mark_again(&self, object: &ExternalSecret, spec: &Spec) -> Result<bool, ApiError> {
        let (api, key) = (&self.shared.api, object.target());
        let generates = spec.has_generators() || spec.renders_random;
        let applies = (generates || provenance::never_refreshes(spec))
            && spec.target.manifest.is_none()
            && (spec.target.creation.repairs_drift()
                || generates && spec.target.creation == CreationPolicy::Orphan)
            && takeover::has_synced(object)
            && object.previous_target().is_none();
        if !applies || self.is_secret_intact(object, spec).await? {
            return Ok(false);
        }
        let current = api.get::<Secret>(&SECRETS, &key).await?;
        let is_unmarked =
            |it: &Secret| it.label(MANAGED_LABEL).is_none() || it.annotation(HASH_ANNOTATION).is_none();
        let Some(current) = current.filter(is_unmarked) else { return Ok(false) };
        let (hash, earlier) =
            (hash::data_hash(&current.data), lookup::secret_before(api, &key, &current).await?);
        let is_unchanged =
            earlier.iter().chain([&current]).any(|it| it.annotation(HASH_ANNOTATION) == Some(&hash))
                || self.remember(object, |memory| {
                    memory.own.as_ref().is_some_and(|own| own.has_values_in(&current))
                });
        let mut wanted = current.clone();
        match &earlier {
            Some(earlier) if !generates || earlier.data == current.data => {
                restore_metadata(object, earlier, &mut wanted)
            }
            // A repair keeps what it can recover.
            _ if generates => return Ok(false),
            _ => match spec.target.template.as_deref() {
                None => wanted.metadata.labels.get_or_insert_default().extend(object.inherited_labels()),
                Some(it) if it.metadata == TemplateMetadata::default() && it.template_from.is_empty() => {}
                // Only a refresh can render its labels and annotations.
                Some(_) => return Ok(false),
            },
        }
        if !is_unchanged || target::mark(&mut wanted.metadata, object, spec.target.creation, hash).is_err() {
            return Ok(false);
        }
        if let Err(end) =
            self.put(object, &key, Replaceable::with_same_values(&current, &wanted), &wanted).await
        {
            self.write_status(object, &self.status_after(object, &end)).await?;
            return Err(ApiError::unreachable(format!("could not mark secret {} again", key.name)));
        }
        // The watch may still show the unmarked version.
        self.remember(object, |memory| (memory.secret, memory.own) = (None, None));
        Ok(true)
    }
}

/// Adds the labels and annotations that `owner` had in `earlier`.
fn restore_metadata(owner: &ExternalSecret, earlier: &Secret, wanted: &mut Secret) {
    let (owned, from, to) = (Owned::of(owner, earlier), &earlier.metadata, &mut wanted.metadata);
    for (names, from, to) in [
        (owned.labels, &from.labels, &mut to.labels),
        (owned.annotations, &from.annotations, &mut to.annotations),
    ] {
        let own = from.iter().flatten().filter(|(name, _)| names.contains(*name));
        to.get_or_insert_default().extend(own.map(|(name, value)| (name.clone(), value.clone())));
    }
}
