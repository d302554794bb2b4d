//! What the credentials in a target mean for its next refresh.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coffer_model::annotations::HASH_ANNOTATION;
use coffer_model::annotations::credentials::{Credential, Credentials, STORES, Term};
use coffer_model::annotations::history::Trigger;
use coffer_model::annotations::login::CHECK;
use coffer_model::annotations::rotation::{Rotation, Undone};
use coffer_model::secret::Secret;
use coffer_resolver::spec::{CreationPolicy, ExternalSecret, Spec};
use coffer_runtime::api::{ApiError, ObjectKey, SECRETS};
use coffer_types::time::Timestamp;

use super::controller::Controller;
use super::machine::Why;
use crate::context::schedule;
use crate::credential::act::issue::Run;
use crate::credential::ledger::companion;
use crate::credential::ledger::owner::{Owner, Policy, has_moved, is_annotated};
use crate::credential::ledger::record::Retirement;
use crate::credential::plan::by_age::Reserved;
use crate::credential::plan::expiry::{self, Share};
use crate::credential::plan::when_unused::Refreshes;
use crate::credential::rotation::{Rotator, Step};
use crate::credential::settings;
use crate::generated::{self, writer};

/// The time until a companion that could not be written is tried again.
const BLOCKED_RETRY: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct CredentialStatus {
    /// When each entry has to be replaced, if the refresh is periodic.
    due: BTreeMap<String, Timestamp>,
    /// The first expiry.
    pub(super) expires: Option<Timestamp>,
    /// When its rotation becomes urgent or stuck.
    deadlines: Vec<Timestamp>,
    /// The policy of the credentials that a refresh issues.
    pub(super) retirement: Retirement,
    /// The name of the companion, or "".
    companion: String,
    /// Why no refresh may replace the values, unless they are about to expire.
    pub(super) hold: Option<String>,
    /// The values that were undone, and that no periodic refresh delivers again.
    pub(super) undone: Option<Undone>,
    /// What its refresh must not retire.
    pub(super) reserved: Reserved,
    /// Whether the companion cannot be written.
    pub(super) is_blocked: bool,
    /// Whether the target still has values that an emergency names, and that Coffer cannot revoke.
    pub(super) has_leaked_values: bool,
    /// Why the annotations allow no refresh.
    pub(super) invalid: Option<String>,
}

impl CredentialStatus {
    /// The entries that have to be replaced now.
    pub(super) fn expiring(&self, now: Timestamp) -> BTreeSet<&str> {
        self.due.iter().filter(|(_, due)| **due <= now).map(|(key, _)| key.as_str()).collect()
    }

    fn read(&mut self, spec: &Spec, credentials: &Credentials, terms: &BTreeMap<String, Term>, share: Share) {
        let replaces =
            spec.is_periodic() && !spec.target.immutable && spec.target.creation != CreationPolicy::None;
        for (key, credential) in &credentials.entries {
            let Some(term) = expiry::term(credential, terms.get(&credential.state).copied()) else {
                continue;
            };
            self.expires = self.expires.into_iter().chain([term.expires]).min();
            let due = expiry::replacement(credential, term, share).filter(|_| replaces);
            self.due.extend(due.map(|due| (key.clone(), due)));
        }
    }

    /// What the target records after `run`. `leased` is the end of the first lease that a store has issued.
    pub(super) fn credentials(
        &self,
        run: &Run,
        leased: Option<Timestamp>,
        now: Timestamp,
    ) -> Option<Credentials> {
        let mut record = Credentials::default();
        (record.entries, record.companion) = (run.credentials()?, self.companion.clone());
        let leased = leased.filter(|end| now < *end).map(|end| Credential::new(now, Some(Term::until(end))));
        record.entries.extend(leased.map(|credential| (STORES.to_owned(), credential)));
        Some(record).filter(|record| *record != Credentials::default())
    }

    /// The time until an entry is due or expires, or a rotation becomes urgent or is tried again.
    pub(super) fn next_look(&self, now: Timestamp) -> Option<Duration> {
        let next = self
            .due
            .values()
            .copied()
            .chain(self.expires)
            .chain(self.deadlines.iter().copied())
            .filter(|time| now < *time)
            .min();
        next.map(|time| schedule::span(now, time))
            .into_iter()
            .chain(self.is_blocked.then_some(BLOCKED_RETRY))
            .min()
    }
}

impl Controller {
    /// Takes the next step of a rotation, and reads the terms. Without credentials or a rotation, it sends no request.
    pub(super) async fn standing(&self, object: &ExternalSecret) -> Result<CredentialStatus, ApiError> {
        let Ok(spec) = &object.spec else {
            self.searches.end(&object.key);
            self.show_unrecorded(object);
            return Ok(CredentialStatus::default());
        };
        let policy = Policy::of(&self.shared, object, spec);
        let is_emergency = policy.leaked.iter().any(|name| {
            self.shared.caches.generator_states.get(&ObjectKey::new(&object.key.namespace, name)).is_some()
        });
        let share = Share::of(&object.annotations);
        // An emergency ignores a pause and all times, so a mistake in those does not stop it. After any other
        // mistake, the policy has no emergency.
        let first_mistake = |is_emergency: bool| {
            let mut errors = settings::errors(object, spec).into_iter();
            errors.find(|error| !is_emergency || error.name == CHECK).map(|error| error.message)
        };
        let invalid = first_mistake(is_emergency);
        let mut standing =
            CredentialStatus { retirement: policy.retirement, invalid, ..CredentialStatus::default() };
        let secrets = &self.shared.caches.secrets;
        let has_companion =
            secrets.get(&companion::key(object)).is_some_and(|it| it.controller == object.uid);
        let has_credentials = secrets.get(&object.target()).is_some_and(|it| it.has_credentials);
        let has_moved = has_moved(&self.shared, object, spec);
        let was_exported = self.remember(object, |memory| memory.has_credentials);
        if spec.target.manifest.is_some()
            || !(policy.rotates() || has_companion || has_credentials || was_exported || has_moved)
        {
            self.show_unrecorded(object);
            return Ok(standing);
        }
        let target = self.shared.api.get::<Secret>(&SECRETS, &object.target()).await?;
        // Under Orphan, no repair would record the lease of a store again.
        let has_lost_lease = was_exported
            && spec.is_periodic()
            && !(spec.has_generators() || spec.target.immutable)
            && spec.target.creation == CreationPolicy::Orphan
            && !(policy.rotates() || has_companion)
            && target.as_ref().is_some_and(|it| it.annotation(HASH_ANNOTATION).is_none());
        if has_lost_lease {
            standing.due.insert(STORES.to_owned(), self.shared.clock.now());
            return Ok(standing);
        }
        let mut rotator = Rotator {
            owner: Owner { shared: &self.shared, object, spec, policy: &policy },
            searches: &self.searches,
            writer: self,
            refreshes: self.refreshes(object, spec, target.as_ref()),
            was_blocked: self.remember(object, |memory| memory.was_blocked),
        };
        let step = match policy.rotates() || has_companion {
            true => Box::pin(rotator.rotate(target)).await?,
            false => rotator.without_rotation(target).await?,
        };
        self.remember(object, |memory| memory.was_blocked = step.is_blocked);
        if step.record.is_some() {
            self.remember(object, |memory| memory.trigger = Trigger::Unknown);
        }
        let Step { credentials, terms, record, undone, deadlines, hold, is_blocked, reserved } = step;
        (standing.deadlines, standing.undone, standing.reserved) = (deadlines, undone, reserved);
        let current = record.as_ref().and_then(Rotation::current);
        if current.is_some_and(|it| policy.leaked_generations.contains(&it.number)) {
            standing.has_leaked_values = true;
            standing.invalid = first_mistake(true);
        }
        standing.read(spec, &credentials, &terms, share.unwrap_or_default());
        // An undo has chosen the former address.
        if has_moved && standing.undone.is_none() && !writer::never_refreshes(spec) && !spec.target.immutable
        {
            standing
                .due
                .extend(self.moved_entries(object, &credentials).map(|key| (key, Timestamp::UNIX_EPOCH)));
        }
        (standing.hold, standing.is_blocked) = (hold, is_blocked);
        if policy.rotates() || record.is_some() {
            standing.companion = companion::key(object).name;
        }
        let mut blocked = Rotation::default();
        blocked.stuck = true;
        let record = record.or(is_blocked.then_some(blocked));
        self.shared.metrics.rotations.set(&object.key, standing.expires, record.as_ref());
        self.remember(object, |memory| {
            memory.has_credentials = standing.expires.is_some() || record.is_some()
        });
        let is_shown = |it: &Rotation| {
            policy.is_annotated || policy.is_leaving || it.stuck || !it.unconfirmed.is_empty()
        };
        match record.is_some() || has_companion && !policy.rotates() {
            true => self.mirror.set(&object.key, record.filter(is_shown)),
            false => self.show_unrecorded(object),
        }
        Ok(standing)
    }

    /// The entries whose generator has got another address, as after a failover. The target still has the old one.
    fn moved_entries(
        &self,
        object: &ExternalSecret,
        credentials: &Credentials,
    ) -> impl Iterator<Item = String> {
        credentials.entries.iter().filter_map(|(key, credential)| {
            let record = self
                .shared
                .caches
                .generator_states
                .get(&ObjectKey::new(&object.key.namespace, &credential.state))?;
            record.survey.has_moved.then(|| key.clone())
        })
    }

    fn refreshes(&self, object: &ExternalSecret, spec: &Spec, target: Option<&Secret>) -> Refreshes {
        let own = self.remember(object, |memory| memory.own.clone());
        let is_intact = target.is_some_and(|it| super::target::is_intact(object, spec, it, own.as_ref()));
        let last = self.last_refresh(object);
        self.remember(object, |memory| Refreshes {
            is_intact,
            last,
            trigger: memory.trigger,
            password_only: memory.password_only.clone(),
            failing: memory.failing.clone(),
            undelivered: memory.undelivered.as_ref().map(|it| it.states()).unwrap_or_default(),
            withheld: memory.undelivered.as_ref().map(|it| it.withheld()).unwrap_or_default(),
        })
    }

    /// Updates the Rotation object of an ExternalSecret without a record, such as one whose first issue fails.
    fn show_unrecorded(&self, object: &ExternalSecret) {
        if is_annotated(object) {
            self.mirror.set(&object.key, Some(Rotation::default()));
        } else if self.mirror.shows(&object.key) {
            self.mirror.set(&object.key, None);
        }
    }
}

/// The cause of a refresh. `replaced` is that for which it has replaced its generated values.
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
        (None, Why::Due) => Trigger::Source,
    }
}
