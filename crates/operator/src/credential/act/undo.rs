//! Puts the values of an earlier generation back into the target.
//!
//! The companion must have the values that are replaced, and the restored credential must not have failed, expired or
//! been ordered to retire. It is tested first if it has a login check. A generator's interval starts again.

use async_trait::async_trait;
use coffer_model::annotations::credentials::{self, Credentials};
use coffer_model::annotations::login::Checked;
use coffer_model::annotations::rotation::{Generation, Unaccepted};
use coffer_model::annotations::{HASH_ANNOTATION, key_changes};
use coffer_model::hash;
use coffer_model::secret::{Secret, SecretMap};
use coffer_providers::login::Outcome;
use coffer_resolver::managed;
use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::api::{ApiError, SECRETS};
use coffer_runtime::events::Severity;
use coffer_types::time::Timestamp;

use super::in_place::{self, PasswordChange};
use crate::context::shared::Shared;
use crate::credential::ledger;
use crate::credential::ledger::companion::{Companion, Delivered, Failure};
use crate::credential::ledger::owner::Owner;
use crate::credential::ledger::record::Record;
use crate::credential::observe::login::{LoginContext, Setting};
use crate::credential::plan::predecessor::are_accepted;
use crate::generated::provenance::{self, Provenance};
use crate::generated::writer;
use crate::generator;

/// The proof that a generation is still valid, and that the companion has its values and those that it would replace.
struct Restorable<'a> {
    generation: &'a Generation,
    values: &'a SecretMap,
    replaced: &'a SecretMap,
    /// What the login checks say about the values, if there are any.
    checked: Option<Checked>,
    /// The change on the server that makes the values valid again, if their account has only one password.
    change: Option<PasswordChange>,
}

/// What an undo has to do on the server of an account with one password.
enum ChangeBack {
    /// The target has no such account, or had the same password.
    Needless,
    /// The earlier values show no password of that account, so only a login can show that they work.
    Unknown,
    To(Box<PasswordChange>),
}

/// What an undo needs from the controller that normally writes the target.
#[async_trait]
pub(crate) trait TargetWriter: Sync {
    /// Discards the values that wait for their delivery, and the controller's cached knowledge of the target.
    async fn before_undo(&self, object: &ExternalSecret);

    /// Makes the controller finish the change of a password first, if that is interrupted.
    fn before_change_in_place(&self, object: &ExternalSecret);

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
        let Some(mut proof) = self.prove_restorable(companion, number).await? else {
            let text = "the requested generation was not restored, because it has failed, expired, been revoked or cannot log in";
            self.event(Severity::Warning, "UndoRefused", text);
            return Ok(None);
        };

        writer.before_undo(self.object).await;
        let wanted = self.restored(&proof, target);
        let manager = managed::field_manager(self.object, Some(target));

        let mut changed = None;
        if let Some(change) = proof.change.take() {
            in_place::rehearse_write(self.shared, &wanted, &manager).await?;
            writer.before_change_in_place(self.object);
            let made = Box::pin(change.make(self.shared, self.object, Some(target), &wanted)).await;
            changed = Some(made.map_err(|error| ApiError::unreachable(error.to_string()))?);
        }
        let restored = self.shared.api.update(&SECRETS, &self.object.target(), &wanted, &manager).await?;
        if let Some(changed) = changed {
            Box::pin(changed.finish()).await;
        }

        let text = format!("the values of generation {} were restored", proof.generation.number);
        self.event(Severity::Normal, "RotationUndone", text);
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

        // An account's only password is set again.
        let mut is_unknown = false;
        match Box::pin(self.change_back(companion, generation)).await? {
            ChangeBack::Needless => {}
            ChangeBack::Unknown => is_unknown = true,
            ChangeBack::To(change) => {
                return Ok(Some(Restorable {
                    generation,
                    values,
                    replaced,
                    checked: Some(Checked::CutOver),
                    change: Some(*change),
                }));
            }
        }

        // Log in with the values. If they have no check and Coffer has not issued them, they are tried at the server of
        // the generator that has replaced them.
        let mut outcomes = Box::pin(self.try_generation(generation, values)).await;
        if outcomes.is_empty() && generation.states.is_empty() {
            outcomes = Box::pin(self.try_hand_made(companion, generation)).await?;
        }
        let is_rejected = outcomes.iter().any(|it| matches!(it, Outcome::Rejected(_)));
        // A server that takes its password from the target accepts the earlier one again after the undo.
        let follows_target = Setting::of(self.object).ok().flatten().is_some_and(|it| it.is_after_delivery)
            && record.current().is_some_and(|it| it.unaccepted != Some(Unaccepted::TimedOut));
        let checked = match are_accepted(&outcomes) {
            true => Some(Checked::Accepted),
            false if follows_target => Some(Checked::Pending),
            false if is_rejected || is_unknown => return Ok(None),
            false => None,
        };
        Ok(Some(Restorable { generation, values, replaced, checked, change: None }))
    }

    /// Finds the password that `earlier` had for an account whose only password has been replaced since.
    async fn change_back(&self, companion: &Companion, earlier: &Generation) -> Result<ChangeBack, ApiError> {
        let mut logins = self.current_logins(companion).await?.into_iter();
        let Some((issued, present)) = logins.find(|(it, _)| it.resolved.changes_in_place()) else {
            return Ok(ChangeBack::Needless);
        };

        let both = companion.values(earlier).zip(companion.current_values());
        let mut candidates = Vec::new();
        for name in &earlier.states {
            candidates.extend(self.saved(name).await?.filter(|it| !it.is_rendered).map(|it| it.values));
        }
        candidates.extend(both.and_then(|(old, new)| issued.replaced_login(&present, old, new)));

        Ok(match candidates.iter().find(|it| it.get("username") == present.get("username")) {
            None => ChangeBack::Unknown,
            Some(login) if login.get("password") == present.get("password") => ChangeBack::Needless,
            Some(login) => {
                let values = in_place::with_login_of(&present, login);
                ChangeBack::To(Box::new(PasswordChange {
                    resolved: issued.resolved,
                    values,
                    present: Some(present),
                }))
            }
        })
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

    /// Returns `target` with the values and the annotations of an earlier generation.
    fn restored(
        &self,
        Restorable { generation, values, replaced, checked, .. }: &Restorable<'_>,
        target: &Secret,
    ) -> Secret {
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
        if let Some(checked) = checked {
            checked.write(&mut wanted.metadata);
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

        wanted
    }
}
