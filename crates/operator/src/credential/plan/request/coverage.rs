//! Whether a request may run, and what it covers.
//!
//! An emergency also covers what a deleted ExternalSecret has left in the target, unless the creation policy merges. A
//! mistake in `keep-for`, `retire-after`, `refresh-at`, `check-interval` or `paused` does not stop it.

use std::collections::BTreeSet;

use coffer_model::annotations::credentials::Credentials;
use coffer_model::annotations::hand_made::HandMade;
use coffer_model::annotations::refresh::Record;
use coffer_model::annotations::rotation::{Generation, RETIRE, Rotation, WHEN_UNUSED};
use coffer_model::eso::Condition;
use coffer_model::rotation_status::Emergency;
use coffer_model::secret::{Secret, SecretMap};
use coffer_model::{Object, annotations};
use coffer_resolver::spec::{CreationPolicy, ExternalSecret, Spec};
use coffer_runtime::api::ObjectKey;
use coffer_types::time::Timestamp;
use serde::Serialize;

use crate::credential::plan::scope::{NotRestorable, NotRevocable, Scope};
use crate::credential::plan::status::{follows_edits, unrevocable_sources};

/// What a rotation or an undo will do. A dry run reports it.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Coverage {
    /// The name of the target Secret.
    pub target: String,
    /// Whether the ExternalSecret lacks `coffer.dev/retire`.
    pub adds_annotation: bool,
    /// `KIND/NAME` of the generators that run.
    pub generators: Vec<String>,
    pub reads_stores: bool,
    /// The generation that an undo restores.
    pub restores: Option<u64>,
    /// The GeneratorStates of the credentials that get revoked.
    pub revokes: BTreeSet<String>,
    /// The GeneratorStates that the operator has yet to create, for leases that were issued before `coffer.dev/retire`
    /// was set.
    #[serde(skip)]
    pub unrecorded: Vec<String>,
    /// What an emergency cannot revoke: the holders that may have an unrecorded lease, and the generations and
    /// GeneratorStates from a backup or a clone.
    pub unrevocable: Vec<String>,
    /// The generators and leases whose values are replaced, but not revoked.
    pub not_revoked: Vec<String>,
    /// The data of the target.
    #[serde(skip)]
    pub(super) values: SecretMap,
    /// Whether the generation that an undo restores is from another spec, which the next refresh would not use.
    #[serde(skip)]
    pub has_other_spec: bool,
    pub emergency: bool,
    /// In an emergency, the hand-made credential that the Secret has had.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hand_made: Option<HandMade>,
    /// In an emergency that can revoke nothing, the generations that holders may have.
    #[serde(skip)]
    leaked_generations: Vec<u64>,
}

/// Why `coffer rotate` does not send its request. The messages can quote text from the cluster.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    #[error("ExternalSecret {key} is invalid: {why}")]
    Invalid { key: ObjectKey, why: String },
    #[error("the target of ExternalSecret {0} is immutable")]
    Immutable(ObjectKey),
    #[error("ExternalSecret {0} never refreshes")]
    NeverRefreshes(ObjectKey),
    #[error("ExternalSecret {0} writes no Secret")]
    NoTarget(ObjectKey),
    #[error("Secret {target} does not exist, so there is nothing to rotate{}", cause(.sync_failure))]
    TargetAbsent { target: ObjectKey, sync_failure: Option<String> },
    #[error("Secret {0} has a static role, whose password a refresh does not change")]
    StaticRole(ObjectKey),
    #[error(
        "Coffer's operator has not written Secret {target}, and no other would keep its present values{}",
        cause(.sync_failure)
    )]
    WrittenByAnother { target: ObjectKey, sync_failure: Option<String> },
    #[error(transparent)]
    Emergency(NotRevocable),
    #[error("without its annotation, the operator restarts nothing for this ExternalSecret")]
    NotAnnotated,
    #[error("the operator has not recorded the last refresh yet")]
    RecordIsBehind,
    #[error(transparent)]
    Undo(NotRestorable),
}

fn cause(sync_failure: &Option<String>) -> String {
    sync_failure.as_ref().map(|message| format!(". Its sync has failed: {message}")).unwrap_or_default()
}

impl Coverage {
    /// Works out what a rotation of `object` covers. For an emergency, which revokes at once, `emergency` has the
    /// GeneratorStates of its namespace.
    ///
    /// # Errors
    /// If a refresh could not be a rotation, or an emergency has lost the record of the present credential.
    pub fn of_rotation(
        object: &ExternalSecret,
        target: Option<&Secret>,
        record: Option<&Rotation>,
        emergency: Option<&[Object]>,
    ) -> Result<Self, Refusal> {
        let spec = rotatable(object)?;
        let target = rotatable_target(object, spec, target, record)?;

        let credentials = Credentials::of(&target.metadata, &object.key.name).unwrap_or_default();
        let Scope { revokes, unrevocable } = match emergency {
            Some(states) => match Scope::of_emergency(object, &credentials, record, states) {
                Ok(scope) => scope,
                Err(NotRevocable::NoCredential(_)) => Scope::default(),
                Err(why) => return Err(Refusal::Emergency(why)),
            },
            None => Scope::of_rotation(&credentials, record),
        };
        // If Coffer can revoke nothing, a person has to, and can do so sooner if the holders restart at once.
        let is_by_hand = emergency.is_some() && revokes.is_empty();
        let leaked_generations = if is_by_hand { held_generations(record) } else { Vec::new() };
        let leases = credentials.entries.values().filter(|it| it.lease.is_some());

        Ok(Self {
            target: object.target().name,
            adds_annotation: !retires_when_unused(object),
            generators: spec.generators().map(|(_, it)| format!("{}/{}", it.kind, it.name)).collect(),
            reads_stores: spec.reads_stores(),
            revokes,
            unrecorded: leases.map(|it| it.state.clone()).collect(),
            unrevocable,
            not_revoked: unrevocable_sources(spec, &credentials),
            values: target.data.clone(),
            emergency: emergency.is_some(),
            hand_made: record.and_then(|it| it.hand_made).filter(|_| emergency.is_some()),
            leaked_generations,
            ..Self::default()
        })
    }

    /// Works out what an undo to the `wanted` generation covers. That defaults to the latest good one.
    ///
    /// # Errors
    /// If no earlier generation can be restored, or a person has to choose one.
    pub fn of_undo(
        object: &ExternalSecret,
        record: &Rotation,
        wanted: Option<u64>,
        now: Timestamp,
    ) -> Result<Self, Refusal> {
        if !retires_when_unused(object) && !record.leaving {
            return Err(Refusal::NotAnnotated);
        }
        let (restored, scope) = Scope::of_undo(record, wanted, now).map_err(|why| match why {
            NotRestorable::NoneLeft if record.synced != object.status.synced => Refusal::RecordIsBehind,
            why => Refusal::Undo(why),
        })?;

        Ok(Self {
            target: record.target.clone(),
            reads_stores: object.spec.as_deref().is_ok_and(|spec| spec.reads_stores()),
            restores: Some(restored.number),
            has_other_spec: has_other_spec(object, restored),
            revokes: scope.revokes,
            ..Self::default()
        })
    }

    /// Adds the holders that lack the present value to `unrevocable`, if the target has a lease from before
    /// `coffer.dev/retire`. Nothing has recorded the older leases of those holders, so no request can revoke them.
    pub fn add_stale_holders(&mut self, holders: impl IntoIterator<Item = String>) {
        if !self.unrecorded.is_empty() {
            self.unrevocable.extend(holders);
        }
    }

    /// The value of the annotation that requests the rotation. It is empty unless this is an emergency, for which it
    /// names the leaked credentials.
    pub fn request(&self) -> Emergency {
        let mut request = Emergency::default();
        if self.emergency {
            request.states.extend(self.revokes.iter().cloned());
            request.generations.clone_from(&self.leaked_generations);
            request.has_hand_made = self.hand_made.is_some();
            request.unrevocable.clone_from(&self.unrevocable);
        }
        request
    }
}

/// The numbers of the generations that somebody may hold. Without a record, the present values become the first.
fn held_generations(record: Option<&Rotation>) -> Vec<u64> {
    match record.filter(|it| it.current().is_some()) {
        Some(record) => {
            record.generations.iter().map(|it| it.number).filter(|it| record.verified <= *it).collect()
        }
        None => vec![1],
    }
}

/// Returns the spec of `object`, if an edit of an annotation causes a refresh of its target.
///
/// # Errors
/// If the spec is invalid, the target is immutable, or it never refreshes.
pub fn refreshable(object: &ExternalSecret) -> Result<&Spec, Refusal> {
    let key = object.key.clone();
    match object.spec.as_deref() {
        Err(why) => Err(Refusal::Invalid { key, why: why.to_string() }),
        Ok(spec) if spec.target.immutable => Err(Refusal::Immutable(key)),
        Ok(spec) if !follows_edits(spec) => Err(Refusal::NeverRefreshes(key)),
        Ok(spec) => Ok(spec),
    }
}

/// Returns the spec of `object`, if a request can rotate its target.
///
/// # Errors
/// Unless it is [`refreshable`] and writes a Secret.
pub fn rotatable(object: &ExternalSecret) -> Result<&Spec, Refusal> {
    let spec = refreshable(object)?;
    if spec.target.manifest.is_some() || spec.target.creation == CreationPolicy::None {
        return Err(Refusal::NoTarget(object.key.clone()));
    }
    Ok(spec)
}

/// Returns the target `secret`, unless it is missing, holds a static role, or was generated by another operator.
fn rotatable_target<'a>(
    object: &ExternalSecret,
    spec: &Spec,
    secret: Option<&'a Secret>,
    record: Option<&Rotation>,
) -> Result<&'a Secret, Refusal> {
    let target = object.target();
    let sync_failure =
        Condition::ready(&object.status.conditions).filter(|it| !it.holds()).map(|it| it.message.clone());
    let Some(secret) = secret else { return Err(Refusal::TargetAbsent { target, sync_failure }) };

    // The countdown of a static role would pass for a new value.
    if ["ttl", "last_vault_rotation"].iter().all(|key| secret.data.contains_key(*key)) {
        return Err(Refusal::StaticRole(target));
    }
    if spec.has_generators() && record.is_none() && Record::of(secret, &object.key.name).is_none() {
        return Err(Refusal::WrittenByAnother { target, sync_failure });
    }
    Ok(secret)
}

/// Whether `generation` was written from another spec than `object` has now.
fn has_other_spec(object: &ExternalSecret, generation: &Generation) -> bool {
    let text = generation.annotations.get(&annotations::provenance(&object.key.name));
    let record = text.and_then(|text| serde_json::from_str::<Record>(text).ok());
    let digest = object.spec.as_deref().ok().and_then(|spec| spec.digest.as_deref());
    record.zip(digest).is_some_and(|(record, digest)| record.spec != digest)
}

fn retires_when_unused(object: &ExternalSecret) -> bool {
    object.annotations.get(RETIRE).is_some_and(|value| value == WHEN_UNUSED)
}
