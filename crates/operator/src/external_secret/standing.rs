//! What the credentials in a target mean for its next refresh.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coffer_model::annotations::HASH_ANNOTATION;
use coffer_model::annotations::credentials::{Credential, Credentials, STORE_SCHEDULE, STORES, Term};
use coffer_model::annotations::history::Trigger;
use coffer_model::annotations::login::CHECK;
use coffer_model::annotations::rotation::{Rotation, Undone};
use coffer_model::secret::Secret;
use coffer_resolver::fetch::Fetched;
use coffer_resolver::spec::{CreationPolicy, ExternalSecret, Spec};
use coffer_runtime::api::{ApiError, ObjectKey, SECRETS};
use coffer_types::time::Timestamp;

use super::controller::Controller;
use super::machine::Why;
use crate::context::schedule;
use crate::credential::act::issue::Run;
use crate::credential::ledger::companion;
use crate::credential::ledger::owner::{Owner, Policy, has_moved, is_annotated};
use crate::credential::ledger::record::Reach;
use crate::credential::plan::expiry::{self, Share};
use crate::credential::plan::previous::Reserved;
use crate::credential::plan::when_unused::Refreshes;
use crate::credential::rotation::{Rotator, Step};
use crate::credential::settings;
use crate::generated::{self, writer};

/// The time until a companion that could not be written is tried again.
const BLOCKED_RETRY: Duration = Duration::from_secs(60);

/// How far two reads may disagree on a store's next rotation, whose remaining time it gives in whole seconds.
const SCHEDULE_TOLERANCE: Duration = Duration::from_secs(2);

/// The deadlines and holds that the credentials in a target, and their rotation, put on its next refresh.
#[derive(Default)]
pub(super) struct CredentialStatus {
    /// When the credential of each `dataFrom` entry has to be replaced, if the refresh is periodic.
    due: BTreeMap<String, Timestamp>,
    /// What the target records about the next rotation in its stores.
    store_schedule: Option<Credential>,
    /// When the first of the credentials expires.
    pub(super) expires: Option<Timestamp>,
    /// The times at which the rotation needs its next step, such as when it gets stuck or a replaced credential nears
    /// its end.
    deadlines: Vec<Timestamp>,
    /// How far the holders of the credentials that a refresh issues will be searched for.
    pub(super) reach: Reach,
    /// The name of the companion Secret, which has the previous values and the rotation's record, or "" without
    /// one.
    companion: String,
    /// Why no refresh may replace the values, unless they are about to expire.
    pub(super) hold: Option<String>,
    /// The values that were undone, and that no periodic refresh delivers again.
    pub(super) undone: Option<Undone>,
    /// The credentials that a refresh must not retire.
    pub(super) reserved: Reserved,
    /// Whether the companion cannot be written.
    pub(super) is_blocked: bool,
    /// Whether the target still has values that `coffer.dev/revoke` names as leaked, and that Coffer cannot revoke.
    pub(super) has_leaked_values: bool,
    /// The mistake in the annotations that forbids a refresh, if there is one.
    pub(super) invalid: Option<String>,
    /// When the operator began to read all this.
    observed: Option<Timestamp>,
}

impl CredentialStatus {
    /// The `dataFrom` entries whose credentials have to be replaced now, ahead of their expiry.
    pub(super) fn expiring(&self, now: Timestamp) -> BTreeSet<&str> {
        self.due.iter().filter(|(_, due)| **due <= now).map(|(key, _)| key.as_str()).collect()
    }

    /// Notes when each of `credentials` expires and is due. `terms` has the renewed leases by GeneratorState name.
    /// `read` is the end of the last successful refresh, if this process has made it.
    fn read(
        &mut self,
        spec: &Spec,
        credentials: &Credentials,
        terms: &BTreeMap<String, Term>,
        share: Share,
        read: Option<Timestamp>,
    ) {
        self.store_schedule = credentials.entries.get(STORE_SCHEDULE).cloned();
        let replaces =
            spec.is_periodic() && !spec.target.immutable && spec.target.creation != CreationPolicy::None;
        for (key, credential) in &credentials.entries {
            if let Some(changes) = credential.changes.filter(|_| replaces) {
                let read = read.map_or(credential.since, |it| it.max(credential.since));
                self.due.insert(key.clone(), expiry::reread(changes, read));
            }
            let Some(term) = expiry::term(credential, terms.get(&credential.state).copied()) else {
                continue;
            };
            self.expires = self.expires.into_iter().chain([term.expires]).min();
            let due = expiry::replacement(credential, term, share).filter(|_| replaces);
            self.due.extend(due.map(|due| (key.clone(), due)));
        }
    }

    /// The record of credentials that the target gets after `run`. It is `None` if it would be empty, or if the
    /// GeneratorState of a kept credential is unknown. `fetched` says when the values from stores end.
    pub(super) fn credentials(&self, run: &Run, fetched: &Fetched, now: Timestamp) -> Option<Credentials> {
        let mut record = Credentials { entries: run.credentials()?, ..Credentials::default() };
        record.companion.clone_from(&self.companion);
        let leased =
            fetched.expires.filter(|end| now < *end).map(|end| Credential::new(now, Some(Term::until(end))));
        record.entries.extend(leased.map(|credential| (STORES.to_owned(), credential)));

        // The earlier entry stays while it says the same, so that a refresh causes no write.
        if let Some(changes) = fetched.changes {
            let is_same = |it: &Credential| {
                it.changes.is_some_and(|it| it.duration_since(changes).unsigned_abs() <= SCHEDULE_TOLERANCE)
            };
            let new = || Credential { changes: Some(changes), ..Credential::new(now, None) };
            record.entries.insert(
                STORE_SCHEDULE.to_owned(),
                self.store_schedule.clone().filter(is_same).unwrap_or_else(new),
            );
        }
        Some(record).filter(|record| *record != Credentials::default())
    }

    /// The time until the next reconcile that the credentials need: one is due or expires, or their rotation needs a
    /// step.
    pub(super) fn next_look(&self, now: Timestamp) -> Option<Duration> {
        let times = self.due.values().copied().chain(self.expires).chain(self.deadlines.iter().copied());
        // A time that has passed during this reconcile has not been acted on.
        let since = self.observed.map_or(now, |it| it.min(now));
        let next = times.filter(|time| since < *time).min().map(|time| schedule::span(now, time));
        let retry = self.is_blocked.then_some(BLOCKED_RETRY);
        next.into_iter().chain(retry).min()
    }
}

impl Controller {
    /// Takes the next step of the rotation of `object`, and updates its metrics and its Rotation object. Returns what
    /// its credentials mean for the next refresh: when they are due or expire, and what holds the refresh. Without
    /// credentials or a rotation, it sends no request.
    pub(super) async fn credential_status(
        &self,
        object: &ExternalSecret,
    ) -> Result<CredentialStatus, ApiError> {
        let Ok(spec) = &object.spec else {
            self.searches.end(&object.key);
            self.show_unrecorded(object);
            return Ok(CredentialStatus::default());
        };

        // Read the rotation's settings from the annotations, and look for a mistake in them. Most mistakes do not count
        // in an emergency: while a credential that is named as leaked still has its GeneratorState.
        let policy = Policy::of(&self.shared, object, spec);
        let states = &self.shared.caches.generator_states;
        let is_unrevoked = |name: &String| states.get(&ObjectKey::new(&object.key.namespace, name)).is_some();
        let is_emergency = policy.leaked.iter().any(is_unrevoked);
        let invalid = first_mistake(object, spec, is_emergency);
        let mut credential_status = CredentialStatus {
            reach: policy.reach,
            invalid,
            observed: Some(self.shared.clock.now()),
            ..CredentialStatus::default()
        };

        // Return if the caches show nothing to track, so that an ordinary ExternalSecret costs no request. The Rotation
        // object is then empty or absent. The memory covers credentials that the cache does not show.
        let secrets = &self.shared.caches.secrets;
        let has_companion =
            secrets.get(&companion::key(object)).is_some_and(|it| it.controller == object.uid);
        let has_credentials = secrets.get(&object.target()).is_some_and(|it| it.has_credentials);
        let has_moved_server = has_moved(&self.shared, object, spec);
        let remembers_credentials = self.with_memory(object, |memory| memory.has_credentials);
        let has_nothing_to_track = !(policy.rotates()
            || has_companion
            || has_credentials
            || remembers_credentials
            || has_moved_server);
        if spec.target.manifest.is_some() || has_nothing_to_track {
            self.show_unrecorded(object);
            return Ok(credential_status);
        }

        let target = self.shared.api.get::<Secret>(&SECRETS, &object.target()).await?;
        let has_rotation = policy.rotates() || has_companion;

        // If the target no longer says when the lease of a store's value expires, have the stores read again now.
        if remembers_credentials && !has_rotation && has_lost_lease_expiry(spec, target.as_ref()) {
            credential_status.due.insert(STORES.to_owned(), self.shared.clock.now());
            return Ok(credential_status);
        }

        // Take the rotation's step, or without a rotation only look at the credentials. The step is blocked if the
        // companion cannot be written. Its `record` is the rotation's progress, which the companion stores.
        let mut rotator = Rotator {
            owner: Owner { shared: &self.shared, object, spec, policy: &policy },
            searches: &self.searches,
            writer: self,
            refreshes: self.refreshes(object, spec, target.as_ref()),
            was_blocked: self.with_memory(object, |memory| memory.was_blocked),
            is_first_look: !remembers_credentials,
        };
        let step = if has_rotation {
            Box::pin(rotator.rotate(target)).await?
        } else {
            rotator.without_rotation(target).await?
        };
        self.with_memory(object, |memory| memory.was_blocked = step.is_blocked);
        // The rotation's history now has the cause of the last delivery, so forget it.
        if step.record.is_some() {
            self.with_memory(object, |memory| memory.trigger = Trigger::Unknown);
        }

        // Pass on what the refresh has to respect: the values that a user has undone, the credentials that it must not
        // retire (`reserved`), and the reason why it has to wait (`hold`).
        let Step { credentials, terms: lease_terms, record, undone, deadlines, hold, is_blocked, reserved } =
            step;
        credential_status.deadlines = deadlines;
        credential_status.undone = undone;
        credential_status.reserved = reserved;
        credential_status.hold = hold;
        credential_status.is_blocked = is_blocked;
        if policy.rotates() || record.is_some() {
            credential_status.companion = companion::key(object).name;
        }

        // It is an emergency too if the target's own generation is named as leaked.
        let current = record.as_ref().and_then(Rotation::current);
        if current.is_some_and(|it| policy.leaked_generations.contains(&it.number)) {
            credential_status.has_leaked_values = true;
            credential_status.invalid = first_mistake(object, spec, true);
        }

        // Note when each credential expires. It is due for replacement after a share of its lifetime.
        let lifetime_share = Share::of(&object.annotations).unwrap_or_default();
        let read = self.with_memory(object, |memory| memory.read);
        credential_status.read(spec, &credentials, &lease_terms, lifetime_share, read);
        // A credential whose generator now points at another server is due at once, unless an undo has chosen the
        // former one.
        let is_replaceable = !writer::never_refreshes(spec) && !spec.target.immutable;
        if has_moved_server && credential_status.undone.is_none() && is_replaceable {
            let moved = self.moved_entries(object, &credentials);
            credential_status.due.extend(moved.map(|key| (key, Timestamp::UNIX_EPOCH)));
        }

        // Update the metrics and the Rotation object. A blocked rotation has no record, and is shown as stuck.
        let blocked = Rotation { stuck: true, ..Rotation::default() };
        let record = record.or(is_blocked.then_some(blocked));
        self.export_rotation(object, credential_status.expires, record.as_ref());
        self.show_rotation(object, &policy, record, has_companion);
        Ok(credential_status)
    }

    /// Sets the expiry and rotation metrics of `object`, and notes whether its next reconcile has to update them.
    fn export_rotation(
        &self,
        object: &ExternalSecret,
        expires: Option<Timestamp>,
        record: Option<&Rotation>,
    ) {
        self.shared.metrics.rotations.set(&object.key, expires, record);
        self.with_memory(object, |memory| memory.has_credentials = expires.is_some() || record.is_some());
    }

    /// Updates the Rotation object of `object` from `record`. Once `coffer.dev/retire` and its credentials are gone,
    /// that object stays only while the rotation is stuck or a revocation is unconfirmed.
    fn show_rotation(
        &self,
        object: &ExternalSecret,
        policy: &Policy,
        record: Option<Rotation>,
        has_companion: bool,
    ) {
        let is_shown = |record: &Rotation| {
            policy.is_annotated || policy.is_leaving || record.stuck || !record.unconfirmed.is_empty()
        };
        if record.is_some() || has_companion && !policy.rotates() {
            self.mirror.set(&object.key, record.filter(is_shown));
        } else {
            self.show_unrecorded(object);
        }
    }

    /// The `dataFrom` entries whose generator has got another address, as after a failover. The target still has the
    /// old one.
    fn moved_entries(
        &self,
        object: &ExternalSecret,
        credentials: &Credentials,
    ) -> impl Iterator<Item = String> {
        credentials.entries.iter().filter_map(|(key, credential)| {
            let state = ObjectKey::new(&object.key.namespace, &credential.state);
            let record = self.shared.caches.generator_states.get(&state)?;
            record.survey.has_moved.then(|| key.clone())
        })
    }

    /// Collects what a rotation has to know about the recent refreshes of `object`.
    fn refreshes(&self, object: &ExternalSecret, spec: &Spec, target: Option<&Secret>) -> Refreshes {
        let own = self.with_memory(object, |memory| memory.own.clone());
        let is_intact = target.is_some_and(|it| super::target::is_intact(object, spec, it, own.as_ref()));
        let last = self.last_refresh(object);
        self.with_memory(object, |memory| Refreshes {
            is_intact,
            last,
            trigger: memory.trigger,
            password_only: memory.password_only.clone(),
            failing: memory.failing.clone(),
            undelivered: memory.undelivered.as_ref().map(|it| it.states()).unwrap_or_default(),
            withheld: memory.undelivered.as_ref().map(|it| it.withheld()).unwrap_or_default(),
        })
    }

    /// Updates the Rotation object of an ExternalSecret that has no companion, such as one whose first issue fails.
    pub(super) fn show_unrecorded(&self, object: &ExternalSecret) {
        if is_annotated(object) {
            self.mirror.set(&object.key, Some(Rotation::default()));
        } else if self.mirror.shows(&object.key) {
            self.mirror.set(&object.key, None);
        }
    }
}

/// The message of the first mistake in the annotations of `object` that forbids a refresh. An emergency rotation, which
/// replaces a leaked credential, ignores `coffer.dev/paused` and all times, so only a mistake in the login check stops
/// it.
fn first_mistake(object: &ExternalSecret, spec: &Spec, is_emergency: bool) -> Option<String> {
    let mut errors = settings::errors(object, spec).into_iter();
    errors.find(|error| !is_emergency || error.name == CHECK).map(|error| error.message)
}

/// Whether an Orphan `target` with values from stores has lost the operator's annotations, and with them the expiry of
/// any lease. Drift causes no refresh under Orphan, so nothing else would write them before the interval ends.
fn has_lost_lease_expiry(spec: &Spec, target: Option<&Secret>) -> bool {
    spec.is_periodic()
        && !(spec.has_generators() || spec.target.immutable)
        && spec.target.creation == CreationPolicy::Orphan
        && target.is_some_and(|it| it.annotation(HASH_ANNOTATION).is_none())
}

/// The cause of a refresh, as a rotation's history records it. `replaced` says why the refresh has replaced its
/// generated values, if it has.
pub(super) fn trigger(why: Why, replaced: Option<generated::Trigger>, has_moved: bool) -> Trigger {
    match (replaced, why) {
        (Some(generated::Trigger::Due), _) => Trigger::Schedule,
        (Some(generated::Trigger::Requested), _) | (None, Why::Changed | Why::NeverSynced) => {
            Trigger::Request
        }
        (Some(generated::Trigger::TargetDeleted), _) | (None, Why::Drifted) => Trigger::Repair,
        // An edit of its generator's address makes a credential due, as its expiry does.
        (None, Why::Expiring) if has_moved => Trigger::Request,
        (None, Why::Expiring) => Trigger::Expiry,
        (None, Why::Due | Why::Rejected) => Trigger::Source,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadline_that_passes_during_a_reconcile_causes_another() {
        let at = |second| Timestamp::from_second(second).unwrap();
        for (deadline, expected) in [(5, None), (11, Some(0)), (15, Some(3))] {
            let status = CredentialStatus {
                observed: Some(at(10)),
                deadlines: vec![at(deadline)],
                ..CredentialStatus::default()
            };
            assert_eq!(status.next_look(at(12)), expected.map(Duration::from_secs));
        }
    }
}
