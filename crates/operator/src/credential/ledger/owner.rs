//! An ExternalSecret as the owner of credentials, and the policy that its annotations set.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use coffer_model::annotations::login::CHECK_INTERVAL;
use coffer_model::annotations::names::values;
use coffer_model::annotations::rotation::{
    self, FORCE_SYNC, KEEP_FOR, RETIRE, RETIRE_AFTER, REVOKE, ROTATE, Rotation, WHEN_UNUSED,
};
use coffer_model::duration;
use coffer_model::rotation_status::Emergency;
use coffer_resolver::spec::{CreationPolicy, ExternalSecret, Spec};
use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_runtime::events::Severity;
use coffer_types::time::{Timestamp, rfc3339_micro};
use serde_json::{Value as Json, json};

use super::record::{Reach, Record};
use super::saved::Saved;
use crate::context::shared::Shared;
use crate::context::view::View;

/// An ExternalSecret with a valid spec, as the owner of credentials.
#[derive(Clone, Copy)]
pub(crate) struct Owner<'a> {
    pub(crate) shared: &'a Arc<Shared>,
    pub(crate) object: &'a ExternalSecret,
    pub(crate) spec: &'a Spec,
    pub(crate) policy: &'a Policy,
}

impl Owner<'_> {
    /// The key of the object `name` in the owner's namespace.
    pub(crate) fn sibling_key(&self, name: &str) -> ObjectKey {
        ObjectKey::new(&self.object.key.namespace, name)
    }

    /// What is saved for the GeneratorState `name`.
    pub(crate) async fn saved(&self, name: &str) -> Result<Option<Saved>, ApiError> {
        Ok(Saved::read(&self.shared.api, &self.sibling_key(name)).await?.map(|(saved, _)| saved))
    }

    pub(crate) fn event(&self, severity: Severity, reason: &str, message: impl Into<String>) {
        self.shared.recorder.record(&self.object.reference(), severity, reason, message);
    }
}

/// What the annotations of an ExternalSecret say about its credentials.
#[derive(Default)]
pub(crate) struct Policy {
    /// How far the holders of the credentials that the ExternalSecret issues now will be searched for.
    pub(crate) reach: Reach,
    /// Whether the owner has `coffer.dev/retire`, with any value. A mistyped value must not drop the earlier values.
    pub(crate) is_annotated: bool,
    /// Whether the owner has a rotation although it lacks `coffer.dev/retire`: a credential that was issued under that
    /// annotation has not ended, or it has an emergency in a namespace where the operator restarts nothing.
    pub(crate) is_leaving: bool,
    /// `coffer.dev/keep-for`: the least time for which a replaced credential stays valid.
    pub(crate) keep_for: Option<Duration>,
    /// `coffer.dev/retire-after`: the time after which a replaced credential is revoked whoever holds it.
    pub(crate) retire_after: Option<Duration>,
    pub(crate) is_paused: bool,
    /// The GeneratorStates that an emergency rotation names as leaked, in `coffer.dev/revoke`.
    pub(crate) leaked: BTreeSet<String>,
    /// The generations that an emergency rotation names as leaked, because Coffer can revoke none of their values.
    pub(crate) leaked_generations: Vec<u64>,
    /// Whether an emergency rotation names the hand-made credential that the target had.
    pub(crate) has_leaked_hand_made: bool,
    /// Whether `coffer.dev/keep-for` is set, and is no duration.
    pub(crate) is_keep_for_invalid: bool,
}

impl Policy {
    pub(crate) fn of(view: &View, object: &ExternalSecret, spec: &Spec) -> Self {
        let text = |name: &str| object.annotations.get(name).map(String::as_str);
        let is_annotated = is_annotated(object);
        let is_requested = text(RETIRE) == Some(WHEN_UNUSED);
        let retire_after = text(RETIRE_AFTER).and_then(values::retire_after);
        let keep_for = text(KEEP_FOR).and_then(duration::parse);
        let is_deadline_early = retire_after.is_some() && retire_after < keep_for;

        let only_revokes = text(REVOKE).is_some() && view.rotations_in(&object.key.namespace).is_none();
        let is_leaving = !is_annotated
            && is_rotatable(spec)
            && (only_revokes || owns_any(view, object, |it| it.reach == Reach::Cluster && it.follows_edits));

        let rotates = is_requested && is_rotatable(spec);
        let emergency = Emergency::of(&object.annotations).filter(|_| rotates || is_leaving);
        Self {
            reach: if rotates { Reach::Cluster } else { Reach::Pods },
            is_annotated,
            is_leaving,
            keep_for,
            retire_after: retire_after.filter(|_| !is_deadline_early),
            is_paused: rotation::is_paused(&object.annotations),
            leaked: leaked(object).filter(|_| rotates || is_leaving).map(str::to_owned).collect(),
            has_leaked_hand_made: emergency.as_ref().is_some_and(|it| it.has_hand_made),
            leaked_generations: emergency.map(|it| it.generations).unwrap_or_default(),
            is_keep_for_invalid: text(KEEP_FOR).is_some() && keep_for.is_none(),
        }
    }

    /// Whether the operator restarts and searches the holders of its replaced values.
    pub(crate) fn rotates(&self) -> bool {
        self.reach == Reach::Cluster || self.is_leaving
    }

    /// Whether an emergency rotation names `generation`, or one of its credentials, as leaked.
    pub(crate) fn has_leaked(&self, generation: &rotation::Generation) -> bool {
        self.leaked_generations.contains(&generation.number)
            || generation.states.iter().any(|name| self.leaked.contains(name))
    }

    /// Whether somebody may still hold a replaced value that `coffer.dev/revoke` names as leaked. That annotation stays
    /// after the last holder has gone, so it is not enough by itself.
    pub(crate) fn is_emergency(&self, record: &Rotation) -> bool {
        record.previous().iter().any(|it| record.verified <= it.number && self.has_leaked(it))
    }

    /// Whether `coffer.dev/paused` stops the rotation. An emergency overrides a pause.
    pub(crate) fn pauses(&self, record: &Rotation) -> bool {
        self.is_paused && !self.is_emergency(record)
    }
}

/// The request of `coffer rotate`, until the operator has accepted or rejected it.
pub(crate) struct Request<'a> {
    /// The value for `coffer.dev/revoke` if the request is an emergency, which revokes leaked credentials at once, or
    /// else "".
    revoked: &'a str,
}

impl<'a> Request<'a> {
    pub(crate) fn of(owner: &'a ExternalSecret) -> Option<Self> {
        owner.annotations.get(ROTATE).map(|revoked| Self { revoked })
    }

    pub(crate) fn is_emergency(&self) -> bool {
        !self.revoked.is_empty()
    }

    /// The patch of the annotations that replaces any earlier emergency and causes a refresh. It turns rotation on if
    /// the operator `rotates` in the namespace.
    pub(crate) fn accepted(&self, rotates: bool, now: Timestamp) -> Json {
        let revoked = self.is_emergency().then_some(self.revoked);
        let mut patch = json!({ROTATE: null, REVOKE: revoked, FORCE_SYNC: rfc3339_micro(now)});
        if rotates {
            patch[RETIRE] = WHEN_UNUSED.into();
        }
        patch
    }

    /// The patch of the annotations that only removes the request.
    pub(crate) fn rejected() -> Json {
        json!({ROTATE: null})
    }
}

/// Whether `owner` has `coffer.dev/retire`, with any value.
pub(crate) fn is_annotated(owner: &ExternalSecret) -> bool {
    owner.annotations.contains_key(RETIRE)
}

/// Whether a generator of `owner` has another address now than when it issued a credential.
pub(crate) fn has_moved(view: &View, owner: &ExternalSecret, spec: &Spec) -> bool {
    spec.has_generators() && owns_any(view, owner, |it| it.survey.has_moved)
}

/// Whether the cache has a credential of `owner` for which `is_such` holds. Copied states do not count.
fn owns_any(view: &View, owner: &ExternalSecret, is_such: impl Fn(&Record) -> bool) -> bool {
    let is_own = |record: &Record| is_such(record) && record.owner_uid() == owner.uid && !record.is_copy;
    !view.caches.generator_states.select(&owner.key.namespace, |_, it| is_own(it).then_some(())).is_empty()
}

/// The time between the periodic login checks of `owner`, and between the listings of its server's credentials. It is
/// zero if the operator's checks are off.
pub(crate) fn check_interval(view: &View, owner: Option<&ExternalSecret>) -> Duration {
    let shortest = view.settings.login_check_interval;
    owner.and_then(own_check_interval).filter(|_| !shortest.is_zero()).unwrap_or_default().max(shortest)
}

fn own_check_interval(owner: &ExternalSecret) -> Option<Duration> {
    values::check_interval(owner.annotations.get(CHECK_INTERVAL)?)
}

/// Whether a rotation can replace the target's values: it is a Secret, is written, and is not immutable.
pub(crate) fn is_rotatable(spec: &Spec) -> bool {
    spec.target.manifest.is_none() && !spec.target.immutable && spec.target.creation != CreationPolicy::None
}

/// The GeneratorStates that `coffer.dev/revoke` on `owner` names as leaked. They are revoked whoever holds them.
pub(crate) fn leaked(owner: &ExternalSecret) -> impl Iterator<Item = &str> {
    owner.annotations.get(REVOKE).into_iter().flat_map(|names| names.split(',')).map(str::trim)
}

/// Whether an emergency rotation has named the GeneratorState `key` as leaked, so that it is revoked whoever holds it.
pub(crate) fn is_leaked(shared: &Shared, key: &ObjectKey, record: &Record) -> bool {
    let owner = record.owner.as_ref().map(|(name, _)| ObjectKey::new(&key.namespace, name));
    let owner = owner.and_then(|owner| shared.caches.external_secrets.get(&owner));
    record.is_leaked || owner.is_some_and(|owner| leaked(&owner).any(|name| name == key.name))
}
