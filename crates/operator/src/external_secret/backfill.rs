//! Gives a provenance record to generated values that ESO or an earlier release wrote. The guards against edits need
//! one, and after an edit nothing else shows which spec made the values.

use std::collections::BTreeSet;

use coffer_model::annotations::HASH_ANNOTATION;
use coffer_model::hash;
use coffer_model::secret::Secret;
use coffer_resolver::managed::Owned;
use coffer_resolver::spec::{ExternalSecret, Spec};
use coffer_runtime::api::{ApiError, SECRETS};

use super::controller::Controller;
use super::provenance::{self, Provenance};
use super::{placeholder, target};
use crate::generator::Run;
use crate::generator_state::Holder;
use crate::shared::FIELD_MANAGER;

impl Controller {
    /// Records the values in the target of `object`, if they are intact and have no record. No value changes.
    pub(super) async fn backfill(&self, object: &ExternalSecret) -> Result<(), ApiError> {
        // After a refresh in this pass, `object` no longer describes the values.
        let is_newest =
            self.alive(object).is_some_and(|it| it.status.refresh_time == object.status.refresh_time);
        let (Ok(spec), true) = (object.spec.as_deref(), is_newest) else { return Ok(()) };
        let is_synced = object.status.synced == object.current() || provenance::never_refreshes(spec);
        let is_missing = |record: Option<Provenance>| record.is_none_or(|it| it.may_be_outdated(object));
        let is_due = is_synced
            && object.status.ready() == "True"
            && placeholder::has_generated(object, spec)
            && self.remember(object, |memory| !memory.is_backfilled && is_missing(memory.provenance()));
        if !is_due {
            return Ok(());
        }
        let (api, key) = (&self.shared.api, object.target());
        let Some(mut secret) = api.get::<Secret>(&SECRETS, &key).await? else { return Ok(()) };
        let (record, keys) = (Provenance::of(&secret, object), written_keys(object, spec, &secret));
        let is_current = record.as_ref().is_some_and(|record| record.is_in(&secret));
        if !is_current
            && is_missing(record)
            && !keys.is_empty()
            && target::is_intact(object, spec, &secret, None)
        {
            let (run, mut revocable) =
                (Run::new(&self.shared, object.reference(), Holder::target_of(object)), BTreeSet::new());
            for key in spec.generators().map(|(index, _)| index.to_string()) {
                if !run.states(&key).await?.is_empty() {
                    revocable.insert(key);
                }
            }
            let has_dropped = target::drop_inherited_claims(object, spec, &mut secret);
            // Tokens that get revoked are replaced by any edit.
            if (spec.renders_random || revocable.len() < spec.generators().count())
                && Provenance::backfill(object, spec, (&keys, &revocable), &mut secret)
                || has_dropped
            {
                // Under the manager of the values, the time of this write would look like that of a rotation.
                secret = api.update(&SECRETS, &key, &secret, FIELD_MANAGER).await?;
            }
        }
        self.remember(object, |memory| {
            memory.saw_provenance(object, &secret);
            memory.is_backfilled = true;
        });
        Ok(())
    }
}

/// The keys of `secret` whose values are known to be those that `owner` wrote.
fn written_keys(owner: &ExternalSecret, spec: &Spec, secret: &Secret) -> BTreeSet<String> {
    let is_whole = !spec.target.creation.keeps_foreign_keys()
        && secret.annotation(HASH_ANNOTATION) == Some(&hash::data_hash(&secret.data));
    if is_whole { secret.data.keys().cloned().collect() } else { Owned::of(owner, secret).data }
}
