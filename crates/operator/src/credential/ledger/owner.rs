//! An ExternalSecret as the owner of credentials, and the policy that its annotations set.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use coffer_model::annotations::rotation::{
    self, PAUSED, RETIRE, RETIRE_AFTER, REVOKE, Rotation, WHEN_UNUSED,
};
use coffer_resolver::spec::{CreationPolicy, ExternalSecret, Spec};
use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_runtime::events::Severity;
use coffer_types::go::duration::parse_non_negative;

use super::record::{Record, Retirement};
use super::saved::Saved;
use crate::context::shared::Shared;

/// A shorter deadline would end before a rollout and its searches.
const MIN_DEADLINE: Duration = Duration::from_secs(60);

/// An ExternalSecret with a valid spec.
#[derive(Clone, Copy)]
pub(crate) struct Owner<'a> {
    pub(crate) shared: &'a Arc<Shared>,
    pub(crate) object: &'a ExternalSecret,
    pub(crate) spec: &'a Spec,
    pub(crate) policy: &'a Policy,
}

impl Owner<'_> {
    /// The key of another object of its namespace.
    pub(crate) fn beside(&self, name: &str) -> ObjectKey {
        ObjectKey::new(&self.object.key.namespace, name)
    }

    /// What is saved for the GeneratorState `name`.
    pub(crate) async fn saved(&self, name: &str) -> Result<Option<Saved>, ApiError> {
        Ok(Saved::read(&self.shared.api, &self.beside(name)).await?.map(|(saved, _)| saved))
    }

    pub(crate) fn event(&self, severity: Severity, reason: &str, message: impl Into<String>) {
        self.shared.recorder.record(&self.object.reference(), severity, reason, message);
    }
}

/// What the annotations of an ExternalSecret say about its credentials.
#[derive(Default)]
pub(crate) struct Policy {
    /// The policy of the credentials that it issues now.
    pub(crate) retirement: Retirement,
    /// Whether it has `coffer.dev/retire` at all. A mistyped value is no request to forget the earlier values.
    pub(crate) is_annotated: bool,
    /// `coffer.dev/retire-after`: the time after which a replaced credential is revoked whoever holds it.
    pub(crate) retire_after: Option<Duration>,
    pub(crate) is_paused: bool,
    /// The GeneratorStates that an emergency names.
    pub(crate) leaked: BTreeSet<String>,
    /// The first mistake in the annotations. It stops the refreshes.
    pub(crate) invalid: Option<InvalidPolicy>,
}

#[derive(Debug, Clone, Copy, PartialEq, thiserror::Error)]
pub(crate) enum InvalidPolicy {
    #[error("the annotation {RETIRE} must be {WHEN_UNUSED}")]
    Retirement,
    #[error("the annotation {RETIRE} needs a target that is a Secret, is written and is not immutable")]
    Target,
    #[error("the annotation {RETIRE_AFTER} must be a duration of at least 1m, such as 72h")]
    Deadline,
    #[error("the annotation {PAUSED} must be true or false")]
    Pause,
}

impl Policy {
    pub(crate) fn of(object: &ExternalSecret, spec: &Spec) -> Self {
        let text = |name: &str| object.annotations.get(name).map(String::as_str);
        let duration = |name: &str| parse_non_negative(text(name)?).ok();
        let is_annotated = text(RETIRE).is_some();
        let is_requested = text(RETIRE) == Some(WHEN_UNUSED);
        let retire_after = duration(RETIRE_AFTER).filter(|it| MIN_DEADLINE <= *it);

        let mistakes = [
            (is_annotated && !is_requested, InvalidPolicy::Retirement),
            (is_annotated && !is_rotatable(spec), InvalidPolicy::Target),
            (text(RETIRE_AFTER).is_some() && retire_after.is_none(), InvalidPolicy::Deadline),
            (text(PAUSED).is_some_and(|it| it.parse::<bool>().is_err()), InvalidPolicy::Pause),
        ];
        let rotates = is_requested && is_rotatable(spec);
        Self {
            retirement: if rotates { Retirement::WhenUnused } else { Retirement::ByAge },
            is_annotated,
            retire_after,
            is_paused: rotation::is_paused(&object.annotations),
            leaked: leaked(object).filter(|_| rotates).map(str::to_owned).collect(),
            invalid: mistakes.into_iter().find_map(|(applies, mistake)| applies.then_some(mistake)),
        }
    }

    /// Whether the operator restarts and searches the holders of its replaced values.
    pub(crate) fn rotates(&self) -> bool {
        self.retirement == Retirement::WhenUnused
    }

    /// Whether an emergency names a credential of `generation`.
    pub(crate) fn has_leaked(&self, generation: &rotation::Generation) -> bool {
        generation.states.iter().any(|name| self.leaked.contains(name))
    }

    /// Whether the pause stops the rotation. An emergency goes on until nobody has a value that it has revoked.
    pub(crate) fn pauses(&self, record: &Rotation) -> bool {
        self.is_paused
            && !record.previous().iter().any(|it| record.verified <= it.number && self.has_leaked(it))
    }
}

fn is_rotatable(spec: &Spec) -> bool {
    spec.target.manifest.is_none() && !spec.target.immutable && spec.target.creation != CreationPolicy::None
}

/// The GeneratorStates that an emergency of `owner` names.
pub(crate) fn leaked(owner: &ExternalSecret) -> impl Iterator<Item = &str> {
    owner.annotations.get(REVOKE).into_iter().flat_map(|names| names.split(',')).map(str::trim)
}

/// Whether an emergency names the GeneratorState `key`.
pub(crate) fn is_leaked(shared: &Shared, key: &ObjectKey, record: &Record) -> bool {
    let owner = record.owner.as_ref().map(|(name, _)| ObjectKey::new(&key.namespace, name));
    let owner = owner.and_then(|owner| shared.caches.external_secrets.get(&owner));
    owner.is_some_and(|owner| leaked(&owner).any(|name| name == key.name))
}
