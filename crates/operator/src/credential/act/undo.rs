//! Puts the values of an earlier generation back into the target.

use async_trait::async_trait;
use coffer_model::annotations::credentials::{self, Credentials};
use coffer_model::annotations::login::Checked;
use coffer_model::annotations::rotation::Generation;
use coffer_model::annotations::{HASH_ANNOTATION, key_changes};
use coffer_model::hash;
use coffer_model::secret::{Secret, SecretMap};
use coffer_providers::login::Outcome;
use coffer_resolver::managed;
use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::api::{ApiError, SECRETS};
use coffer_runtime::events::Severity;
use coffer_types::time::Timestamp;

use crate::context::shared::Shared;
use crate::credential::ledger;
use crate::credential::ledger::companion::{Companion, Delivered, Failure};
use crate::credential::ledger::owner::Owner;
use crate::credential::ledger::record::Record;
use crate::credential::observe::login::{LoginContext, Setting};
use crate::generated::provenance::{self, Provenance};
use crate::generated::writer;
use crate::generator;

/// The proof that a generation is still valid, and that the companion has its values and those that it would replace.
struct Restorable<'a> {
    generation: &'a Generation,
    values: &'a SecretMap,
    replaced: &'a SecretMap,
    /// Whether every login check has just accepted the values.
    has_logged_in: bool,
}

/// What an undo needs from the controller that normally writes the target.
#[async_trait]
pub(crate) trait TargetWriter: Sync {
    /// Discards the values that wait for their delivery, and the controller's cached knowledge of the target.
    async fn before_undo(&self, object: &ExternalSecret);

    /// Makes the controller treat these `keys` of `target` as its own write, so that it does not repair them.
    fn after_undo(&self, object: &ExternalSecret, target: &Secret, keys: Box<[String]>);
}

/// Makes the `values` that a team has put into the target the first generation, so that the first delivery can be undone.
pub(crate) async fn keep_original(
    shared: &Shared,
    object: &ExternalSecret,
    values: SecretMap,
) -> Result<(), ApiError> {
    if values.is_empty() {
        return Ok(());
    }

    let mut companion = Companion::default();
    let original = Delivered { values, states: Vec::new(), annotations: Default::default(), checked: None };
    companion.follow(original, shared.clock.now());
    match companion.store(shared, object, None, false).await {
        Err(Failure::Transient(error)) if !error.is_already_exists() => Err(error),
        // The rotation reports a companion that cannot be written.
        _ => Ok(()),
    }
}

impl Owner<'_> {
    /// Restores the generation whose number is in `request`, and returns the new target. Returns `None` if it is
    /// restored already or cannot be. `target` must have the companion's current values.
    pub(crate) async fn undo(
        &self,
        writer: &dyn TargetWriter,
        (companion, request): (&Companion, &str),
        target: &Secret,
    ) -> Result<Option<Secret>, ApiError> {
        let number = request.parse::<u64>().ok();
        if number.is_some() && companion.record.current().is_some_and(|it| it.restores == number) {
            return Ok(None);
        }
        let Some(proof) = self.prove_restorable(companion, number).await? else {
            let text = "the requested generation was not restored, because it has failed, expired, been revoked or cannot log in";
            self.event(Severity::Warning, "UndoRefused", text);
            return Ok(None);
        };

        writer.before_undo(self.object).await;
        let restored = self.restore(&proof, target).await?;
        writer.after_undo(self.object, &restored, proof.values.keys().cloned().collect());
        Ok(Some(restored))
    }

    /// Checks that an undo can restore the generation `number`, and returns what it needs. `None` unless the companion
    /// still has its values, none of its credentials has ended or is being revoked, and no login check rejects it.
    async fn prove_restorable<'a>(
        &self,
        companion: &'a Companion,
        number: Option<u64>,
    ) -> Result<Option<Restorable<'a>>, ApiError> {
        let record = &companion.record;
        let now = self.shared.clock.now();
        let generation =
            record.previous().iter().find(|it| Some(it.number) == number && it.is_restorable(now));
        let Some(generation) = generation else { return Ok(None) };

        if !self.are_credentials_valid(generation, now).await? {
            return Ok(None);
        }

        // The companion must have the values to restore, and the current ones that they replace.
        let values = companion.values(generation).filter(|values| !values.is_empty());
        let replaced = record.current().and_then(|current| companion.values(current));
        let Some((values, replaced)) = values.zip(replaced) else { return Ok(None) };

        // Log in with the values. If they have no check and Coffer has not issued them, they are tried at the server of
        // the generator that has replaced them.
        let mut outcomes = Box::pin(self.try_generation(generation, values)).await;
        if outcomes.is_empty() && generation.states.is_empty() {
            outcomes = Box::pin(self.try_hand_made(companion, generation)).await?;
        }
        if outcomes.iter().any(|it| matches!(it, Outcome::Rejected(_))) {
            return Ok(None);
        }
        let has_logged_in = !outcomes.is_empty() && outcomes.iter().all(|it| *it == Outcome::Accepted);
        Ok(Some(Restorable { generation, values, replaced, has_logged_in }))
    }

    /// Whether each credential of `generation` still has its GeneratorState, with no revocation ordered and no lease
    /// that has ended.
    async fn are_credentials_valid(&self, generation: &Generation, now: Timestamp) -> Result<bool, ApiError> {
        for name in &generation.states {
            let key = self.sibling_key(name);
            let Some(object) = ledger::get(self.shared, &key).await? else {
                return Ok(false);
            };
            let Record { deadline, term, .. } = Record::of(&object);
            // A lease whose service is unreachable counts as valid, because rejecting the undo would prolong the
            // outage that it is meant to end.
            if deadline.is_some()
                || term.is_some_and(|term| term.expires <= now)
                || Box::pin(super::lease::is_lost(self.shared, &key, &object)).await?
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Logs in with the `values` of `generation`. This runs the check of `coffer.dev/check-login`, and that of each
    /// generator whose output the values contain.
    pub(super) async fn try_generation(&self, generation: &Generation, values: &SecretMap) -> Vec<Outcome> {
        let Self { object, spec, .. } = *self;
        let context = LoginContext::new(self.shared, object);
        let mut outcomes = Vec::new();
        if let Ok(Some(setting)) = Setting::of(object)
            && let Ok(login) = setting.login(values)
        {
            outcomes.push(setting.try_login(&login, &context).await);
        }

        let mut earlier = Secret::new(&object.key.namespace, &object.target().name);
        earlier.data = values.clone();
        earlier.metadata.annotations = Some(generation.annotations.clone());
        let Some(provenance) = Provenance::of(&earlier, object) else { return outcomes };
        let generators = generator::resolve_all(self.shared, object, spec).await.unwrap_or_default();
        for source in writer::sources(spec) {
            if let Some(Ok(resolved)) = generators.get(&source.index)
                && let Some((generated, _)) = provenance.recover(&source, &earlier)
            {
                outcomes.extend(resolved.check(&generated, &context.provider).await);
            }
        }
        outcomes
    }

    /// Carries out an undo: writes the values and the annotations of an earlier generation into `target`, and returns
    /// the stored Secret.
    async fn restore(
        &self,
        Restorable { generation, values, replaced, has_logged_in }: &Restorable<'_>,
        target: &Secret,
    ) -> Result<Secret, ApiError> {
        let Self { object, spec, .. } = *self;
        let owner_name = &object.key.name;
        let now = self.shared.clock.now();

        // Swap the current generation's values for the earlier ones. Any other key stays.
        let mut wanted = target.clone();
        wanted.data.retain(|key, _| !replaced.contains_key(key));
        wanted.data.extend(SecretMap::clone(values));

        // Put back the annotations that say how the values were generated (their provenance) and which credentials they
        // contain. Update the hash of the data, and note a successful login check.
        let annotations = wanted.metadata.annotations.get_or_insert_default();
        annotations.retain(|key, _| {
            *key != provenance::annotation(object) && *key != credentials::annotation(owner_name)
        });
        annotations.extend(generation.annotations.clone());
        annotations.insert(HASH_ANNOTATION.to_owned(), hash::data_hash(&wanted.data));
        if *has_logged_in {
            Checked::Accepted.write(&mut wanted.metadata);
        }

        // Date the restored values and credentials as new, or the next refresh would end the undo at once. The
        // provenance is also dated after the last write, because the operator ignores an older one and a clock can go
        // back.
        let last_write =
            Provenance::of(target, object).and_then(|it| it.time()).max(object.status.refresh_time);
        let written_at = last_write
            .and_then(|it| it.checked_add(std::time::Duration::from_nanos(1)).ok())
            .map_or(now, |it| it.max(now));
        Provenance::restate(object, spec, values, written_at, &mut wanted);
        let mut restored_credentials = Credentials::of(&wanted.metadata, owner_name).unwrap_or_default();
        restored_credentials.entries.values_mut().for_each(|credential| credential.since = now);
        restored_credentials.write(&mut wanted.metadata, owner_name);

        if self.shared.settings.record_key_changes {
            key_changes::record(target, &mut wanted, now);
        }

        let manager = managed::field_manager(object, Some(target));
        let stored = self.shared.api.update(&SECRETS, &object.target(), &wanted, &manager).await?;
        let text = format!("the values of generation {} were restored", generation.number);
        self.event(Severity::Normal, "RotationUndone", text);
        Ok(stored)
    }
}
