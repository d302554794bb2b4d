//! Refreshes that already happened. A target can be ahead of the status after a crash, a failed status write or
//! a restore, and repeating the refresh would replace values that cannot be read again.

use std::collections::BTreeSet;

use coffer_model::annotations::{HASH_ANNOTATION, MANAGED_LABEL};
use coffer_model::hash;
use coffer_model::secret::Secret;
use coffer_resolver::managed;
use coffer_resolver::spec::{CreationPolicy, ExternalSecret, Spec};
use coffer_runtime::api::{ApiError, SECRETS};
use coffer_types::time::Timestamp;

use super::controller::Controller;
use super::machine::{self, Ending, Snapshot, Why};
use super::provenance::{self, Provenance, Recovered};
use super::refresh::{End, failed};
use super::write::refused;
use super::{early, generic, placeholder, restored, takeover, target};
use crate::generator::Run;

/// What the target says about a refresh that seems due.
#[derive(Default)]
pub(super) struct Evidence {
    secret: Option<Secret>,
    /// The record in `secret` of this ExternalSecret or its predecessor.
    record: Option<Provenance>,
    /// The time of the refresh that the status lacks.
    pub(super) completed: Option<Timestamp>,
    /// Whether an edit has started or resumed the interval, which then counts from `completed`.
    starts_interval: bool,
    /// Whether an edit that affects no value may have changed the labels or annotations of the target.
    relabels: bool,
    /// Whether generated values that are still there must stay.
    keeps_values: bool,
    /// Whether `secret` is the target under its previous name.
    renamed: bool,
    /// Whether a generic target may hold generated values that are meant to last.
    has_generic_values: bool,
    /// Whether `secret` has generated values that are not due, and that no write could keep.
    hides_values: bool,
    /// Whether only a credential that expires causes the refresh.
    is_early: bool,
    /// Why a Secret that is missing must not be created.
    awaited: Option<String>,
}

/// The proof that a refresh loses no generated value. Only [`Evidence::check`] constructs it.
pub(super) struct Cleared(Evidence);

impl Controller {
    pub(super) async fn evidence(
        &self,
        object: &ExternalSecret,
        spec: &Spec,
        why: Why,
    ) -> Result<Evidence, ApiError> {
        let (now, key) = (self.shared.clock.now(), object.target());
        let never_refreshes = provenance::never_refreshes(spec);
        let is_once = why == Why::NeverSynced && never_refreshes;
        if let Some(kind) = &spec.target.manifest {
            let is_unasked = match spec.is_periodic() {
                true => takeover::rarely_generates(spec) && why == Why::Drifted,
                false => takeover::generates_once(spec) && why != Why::Changed,
            };
            let lasts = is_unasked && spec.target.creation != CreationPolicy::None;
            let existing = if is_once || lasts { self.existing_generic(object, kind).await? } else { None };
            let Some(existing) = existing else { return Ok(Evidence::default()) };
            let has_hash = existing["metadata"]["annotations"][HASH_ANNOTATION].is_string();
            let written = is_once && has_hash && generic::controls(object, &existing);
            // The hash of a shared target may be that of a neighbor, so it does not show a first write.
            let may_have_written = if spec.target.creation.keeps_foreign_keys() {
                has_hash && why == Why::Drifted
            } else {
                has_hash || why == Why::Drifted
            };
            return Ok(Evidence {
                completed: written.then_some(now),
                has_generic_values: lasts && may_have_written && !written,
                ..Evidence::default()
            });
        }
        let is_controlled =
            || self.shared.caches.secrets.get(&key).is_some_and(|meta| meta.controller == object.uid);
        // An earlier spec may have had generators.
        let was_written = || {
            let mut keys = object.previous_target().into_iter().chain([key.clone()]);
            keys.any(|key| self.shared.caches.secrets.get(&key).is_some_and(|meta| meta.managed))
        };
        if spec.target.creation == CreationPolicy::None
            || !(provenance::is_needed(spec)
                || is_once && is_controlled()
                || never_refreshes && was_written())
        {
            return Ok(Evidence::default());
        }
        if let Some(previous) = object
            .previous_target()
            .filter(|_| why == Why::Drifted || spec.target.immutable || takeover::is_long_lived(spec))
            && let Some(secret) = self.shared.api.get::<Secret>(&SECRETS, &previous).await?
        {
            let record = Provenance::of(&secret, object);
            let is_asked =
                why == Why::Changed && record.as_ref().is_some_and(|it| it.precedes_request(object, spec));
            return Ok(Evidence {
                secret: Some(secret),
                record,
                keeps_values: !is_asked,
                renamed: true,
                ..Evidence::default()
            });
        }
        let Some(secret) = self.shared.api.get::<Secret>(&SECRETS, &key).await? else {
            let awaited = restored::obstacle(&self.shared.api, object, spec).await?;
            return Ok(Evidence { awaited, ..Evidence::default() });
        };
        let secret = self.remember(object, |memory| memory.with_provenance(object, spec, secret));
        let predecessor =
            || Provenance::of_predecessor(&secret, object, spec, &self.shared.caches.external_secrets);
        let Some(record) = Provenance::of(&secret, object).or_else(predecessor) else {
            let written = is_once
                && target::is_controlled_by(&secret, object)
                && target::is_intact(object, spec, &secret, None);
            // If only its labels or annotations are gone, as after `kubectl replace`, no value was lost.
            let stripped = why == Why::Drifted
                && (spec.has_generators() || spec.renders_random)
                && !rotates_only_tokens(spec)
                && secret.annotation(HASH_ANNOTATION).is_none_or(|it| it == hash::data_hash(&secret.data))
                && target::written_hash(object, &secret).is_some();
            let completed = written.then_some(now).or(object.status.refresh_time.filter(|_| stripped));
            let is_successor = !takeover::has_synced(object) && !spec.target.creation.keeps_foreign_keys();
            let written = Provenance::hidden_by_other(&secret, object).and_then(|it| it.time());
            let is_young = |time| now.duration_since(time).unsigned_abs() < spec.interval;
            let is_replaced = why == Why::Drifted
                && placeholder::is_wiped(object, spec, &secret)
                && !placeholder::follows_refresh(object, &secret);
            let hides_values = is_replaced || is_successor && written.is_some_and(is_young);
            return Ok(Evidence { secret: Some(secret), completed, hides_values, ..Evidence::default() });
        };
        let evidence = Evidence::of_record(object, spec, why, now, secret, record);
        let is_early = why == Why::Expiring;
        Ok(Evidence { completed: evidence.completed.filter(|_| !is_early), is_early, ..evidence })
    }

    /// Does what a completed refresh may have left undone. No value changes.
    pub(super) async fn complete(&self, object: &ExternalSecret, spec: &Spec, cleared: Cleared) -> End {
        let (Some(secret), key) = (&cleared.0.secret, object.target()) else { return Ending::Synced.into() };
        let start = cleared.0.completed.filter(|_| cleared.0.starts_interval);
        if let Err(end) = self.mark(object, spec, secret, start, cleared.0.relabels).await {
            return end;
        }
        if spec.target.creation == CreationPolicy::Owner
            && let Err(error) = self.sweep(object, &key).await
        {
            return failed(Ending::SweepFailed, error.message);
        }
        End::written(&key.name)
    }

    /// Records that an edit has stopped the periodic refresh. Otherwise the values would seem overdue to the edit
    /// that resumes it.
    pub(super) async fn suspend_interval(&self, object: &ExternalSecret) -> Result<(), ApiError> {
        let is_stopped = |spec: &Spec| {
            !spec.is_periodic() && spec.has_generators() && spec.target.creation != CreationPolicy::None
        };
        if !object.spec.as_deref().is_ok_and(is_stopped)
            || !self.remember(object, |memory| memory.provenance().is_some_and(|it| it.has_interval()))
        {
            return Ok(());
        }
        let (api, key) = (&self.shared.api, object.target());
        let Some(mut secret) = api.get::<Secret>(&SECRETS, &key).await? else { return Ok(()) };
        if Provenance::suspend_interval(object, &mut secret) {
            let manager = managed::field_manager(object, Some(&secret));
            let _: Secret = api.update(&SECRETS, &key, &secret, &manager).await?;
        }
        self.remember(object, |memory| memory.saw_provenance(object, &secret));
        Ok(())
    }
}

impl Evidence {
    fn of_record(
        object: &ExternalSecret,
        spec: &Spec,
        why: Why,
        now: Timestamp,
        secret: Secret,
        record: Provenance,
    ) -> Self {
        let current = object.current();
        let is_policy_edit = record.precedes_policy_edit(object, spec);
        // A restore starts the generation again, so a status from a later one shows no edit.
        let synced_generation = object.status.synced_generation();
        let is_restored = Some(object.generation) < synced_generation;
        // A re-created or renamed ExternalSecret continues where its predecessor stopped.
        let is_successor = !record.is_by(object) && (object.status.synced.is_empty() || is_restored);
        let snapshot = Snapshot {
            synced: if is_successor || is_policy_edit { &current } else { &record.version },
            refresh_time: record.time(),
            ..Snapshot::new(spec, &object.status, &current, now)
        }
        .spread(&object.key);
        // Under the policy None, the status moves on without the Secret.
        let is_latest = object.status.refresh_time <= record.time()
            || (is_policy_edit && why == Why::Changed && !record.is_superseded(object, spec, &secret));
        let is_current = is_latest && machine::observe(&snapshot).is_none();
        let has_once = !Provenance::made_once(&secret, object, spec).is_empty();
        let keeps_values = is_current || why == Why::Drifted || has_once && !spec.is_periodic();
        // Only a write checks whether the new policy may claim the keys of others.
        let claims_none = spec.target.creation.keeps_foreign_keys()
            || target::is_controlled_by(&secret, object)
            || secret.data.len() == record.keys().len();
        let starts_interval = is_policy_edit
            && is_latest
            && claims_none
            && record.gets_interval(spec)
            && record.is_in(&secret)
            && (takeover::is_adopted(object) || !has_once && Provenance::lasting(&secret, object).is_empty());
        // If the generated values can be recovered, the stores are read again.
        let needs_whole = if is_policy_edit {
            claims_none && !record.locates(spec)
        } else {
            record.is_by(object)
                || (record.has_spec(spec)
                    && !record.accounts_for(spec, &secret)
                    && !(spec.renders_random && record.is_revocable()))
        };
        // If only its labels are gone, a refresh would replace the values that cannot be recovered.
        let is_stripped =
            secret.label(MANAGED_LABEL).is_none() && record.is_generated() && !record.locates(spec);
        let is_complete =
            is_current && (why != Why::Drifted || is_stripped) && record.is_in(&secret) && needs_whole;
        let completed = starts_interval.then_some(now).or(record.time().filter(|_| is_complete));
        let is_unlocated =
            record.has_spec(spec) && !record.locates(spec) && !record.accounts_for(spec, &secret);
        Self {
            completed,
            starts_interval,
            relabels: is_policy_edit,
            hides_values: keeps_values
                && (record.hides_values() || is_unlocated || record.loses_password(spec, &secret)),
            secret: Some(secret),
            record: Some(record),
            keeps_values,
            ..Self::default()
        }
    }

    /// Whether the target has a token that an earlier ExternalSecret has issued.
    pub(super) fn has_inherited_token(&self, object: &ExternalSecret) -> bool {
        self.record.as_ref().is_some_and(|it| it.is_inherited_by(object))
    }

    pub(super) fn check(self, object: &ExternalSecret, spec: &Spec) -> Result<Cleared, Box<End>> {
        if let Some(secret) = self.secret.as_ref().filter(|_| spec.has_generators() && !self.renamed) {
            target::check_controller(object, spec, secret)
                .map_err(|refusal| Box::new(refused(object, refusal)))?;
        }
        match self.obstacle(object, spec) {
            Some(end) => Err(Box::new(end)),
            None => Ok(Cleared(self)),
        }
    }

    /// Why the refresh must not happen, because it would lose generated values.
    fn obstacle(&self, object: &ExternalSecret, spec: &Spec) -> Option<End> {
        let refusal = |text: String| failed(Ending::SpecRefused, &text).saying(text);
        let too_early = || Some(End::from(Ending::TooEarly).saying(takeover::blocked_early(object, spec)?));
        if self.has_generic_values {
            return if spec.is_periodic() {
                too_early()
            } else {
                takeover::blocked_generic(object).map(refusal)
            };
        }
        let Some(secret) = &self.secret else { return self.awaited.clone().map(refusal) };
        if let Some(record) = self.record.as_ref().filter(|_| self.is_early && self.keeps_values) {
            return early::blocked_by_generator(object, spec, secret, record).map(refusal);
        }
        // A rename deletes only a Secret that the ExternalSecret owns.
        let is_owned =
            spec.target.creation == CreationPolicy::Owner && target::is_controlled_by(secret, object);
        let is_at_risk = self.completed.is_none() && (is_owned || !self.renamed);
        let abandonment = takeover::blocked_abandonment(object, spec, secret).filter(|_| is_at_risk);
        if self.renamed {
            return abandonment.or_else(|| takeover::blocked_rename(object, spec, secret)).map(refusal);
        }
        abandonment.map(refusal).or_else(|| too_early().filter(|_| is_at_risk && self.hides_values))
    }
}

impl Cleared {
    /// Makes `run` use the generated values that the Secret still has, except those that are `expiring`.
    pub(super) fn keep_values(
        &self,
        object: &ExternalSecret,
        spec: &Spec,
        expiring: &BTreeSet<&str>,
        run: &mut Run,
    ) {
        let Self(evidence) = self;
        if let Some(secret) = evidence.secret.as_ref().filter(|_| evidence.keeps_values)
            && let Some(record) = &evidence.record
            && let Some(time) = record.time()
        {
            let mut credentials = record.credentials(object, secret).unwrap_or_default().entries;
            let recovered =
                record.recover(spec, secret).into_iter().filter(|it| !expiring.contains(&*it.earlier_key));
            for Recovered { key, earlier_key, values, revocable } in recovered {
                // A Secret from a backup can hold a credential that was revoked with the earlier ExternalSecret,
                // and the record of a credential names the Secret that it was delivered to.
                if !revocable
                    || (record.is_by(object)
                        && !evidence.renamed
                        && !record.may_lack_values(object, spec)
                        && !record.is_superseded(object, spec, secret))
                {
                    if let Some(credential) = credentials.remove(&earlier_key) {
                        run.keep_credential(key.clone(), credential);
                    }
                    run.keep(key, time, values, revocable);
                }
            }
        }
    }
}

/// Whether every generator of `spec` issues credentials that may expire, and a refresh replaces them anyway. Without
/// their record, their end is unknown.
fn rotates_only_tokens(spec: &Spec) -> bool {
    spec.is_periodic() && !spec.target.immutable && !takeover::may_generate_passwords(spec)
}
