//! Puts the values of an earlier generation back into the target.

use coffer_model::annotations::credentials::{self, Credentials};
use coffer_model::annotations::login::Checked;
use coffer_model::annotations::rotation::Generation;
use coffer_model::annotations::{HASH_ANNOTATION, key_changes};
use coffer_model::secret::{Secret, SecretMap};
use coffer_model::{Object, hash};
use coffer_providers::login::Outcome;
use coffer_resolver::managed;
use coffer_resolver::spec::{ExternalSecret, Spec};
use coffer_runtime::api::{ApiError, ObjectKey, SECRETS};
use coffer_runtime::events::Severity;

use super::companion::{self, Companion, Delivered};
use crate::api::denial::is_denial;
use crate::context::shared::FIELD_MANAGER;
use crate::external_secret::controller::Controller;
use crate::external_secret::login::Setting;
use crate::external_secret::produce::Product;
use crate::external_secret::target::Own;
use crate::generated::provenance::{self, Provenance};
use crate::generated::writer;
use crate::generator_state::{GENERATOR_STATES, State};
use crate::{credential, generator};

/// The proof that a generation is still valid, and that the companion has the values which it replaces.
struct Restorable<'a> {
    generation: &'a Generation,
    values: &'a SecretMap,
    replaced: &'a SecretMap,
    has_logged_in: bool,
}

impl Controller {
    /// Makes what a team has put into `target` the first generation, so that the delivery of `product` can be undone.
    pub(in crate::external_secret) async fn keep_original(
        &self,
        (object, spec): (&ExternalSecret, &Spec),
        target: &Secret,
        product: &Product,
    ) -> Result<(), ApiError> {
        let is_written = |key: &String| product.generation.iter().any(|it| it.hashes.contains_key(key));
        let mut values = target.data.clone();
        values.retain(|key, _| !spec.target.creation.keeps_foreign_keys() || is_written(key));

        let mut companion = Companion::default();
        let original =
            Delivered { values, states: Vec::new(), annotations: Default::default(), checked: None };
        companion.follow(original, self.shared.clock.now());
        let Ok(mut secret) = companion.write(object, None) else { return Ok(()) };
        crate::internal::label(&mut secret, &self.shared.own_labels_for(object));
        match self
            .shared
            .api
            .create::<Object>(&SECRETS, &companion::key(object), "", &secret, FIELD_MANAGER)
            .await
        {
            // The rotation reports a companion that cannot be written.
            Err(error) if !error.is_already_exists() && !is_denial(&error) => Err(error),
            _ => Ok(()),
        }
    }

    /// Restores the generation that `request` names, if that is possible. `target` has the companion's current values.
    /// Returns the new target.
    pub(super) async fn undo(
        &self,
        object: &ExternalSecret,
        spec: &Spec,
        (companion, request): (&Companion, &str),
        target: &Secret,
    ) -> Result<Option<Secret>, ApiError> {
        let number = request.parse::<u64>().ok();
        if number.is_some() && companion.record.current().is_some_and(|it| it.restores == number) {
            return Ok(None);
        }
        let Some(proof) = self.prove_restorable(object, spec, companion, number).await? else {
            let text = "the requested generation was not restored, because it has failed, expired, been revoked or cannot log in";
            self.event(object, Severity::Warning, "UndoRefused", text);
            return Ok(None);
        };
        self.discard_undelivered(object).await;
        self.restore(object, spec, &proof, target).await.map(Some)
    }

    async fn prove_restorable<'a>(
        &self,
        object: &ExternalSecret,
        spec: &Spec,
        companion: &'a Companion,
        number: Option<u64>,
    ) -> Result<Option<Restorable<'a>>, ApiError> {
        let (record, now) = (&companion.record, self.shared.clock.now());
        let generation =
            record.previous().iter().find(|it| Some(it.number) == number && it.is_restorable(now));
        let Some(generation) = generation else { return Ok(None) };
        for name in &generation.states {
            let key = ObjectKey::new(&object.key.namespace, name);
            let Some(object) = self.shared.api.get::<Object>(&GENERATOR_STATES, &key).await? else {
                return Ok(None);
            };
            let State { deadline, term, .. } = State::of(&object);
            // A service that cannot be asked must not prolong the outage that the undo is to end.
            if deadline.is_some()
                || term.is_some_and(|term| term.expires <= now)
                || Box::pin(credential::is_lost(&self.shared, &key, &object)).await?
            {
                return Ok(None);
            }
        }
        let values = companion.values(generation).filter(|values| !values.is_empty());
        let replaced = record.current().and_then(|current| companion.values(current));
        let Some((values, replaced)) = values.zip(replaced) else { return Ok(None) };
        let outcomes = Box::pin(self.try_earlier((object, spec), generation, values)).await;
        if outcomes.iter().any(|it| matches!(it, Outcome::Rejected(_))) {
            return Ok(None);
        }
        let has_logged_in = !outcomes.is_empty() && outcomes.iter().all(|it| *it == Outcome::Accepted);
        Ok(Some(Restorable { generation, values, replaced, has_logged_in }))
    }

    /// Runs the annotation's check, and that of each generator whose output the `values` contain.
    async fn try_earlier(
        &self,
        (object, spec): (&ExternalSecret, &Spec),
        generation: &Generation,
        values: &SecretMap,
    ) -> Vec<Outcome> {
        let (context, mut outcomes) = (self.login_context(object), Vec::new());
        if let Ok(Some(setting)) = Setting::of(object)
            && let Ok(login) = setting.login(values)
        {
            outcomes.push(setting.try_login(&login, &context).await);
        }
        let mut earlier = Secret::new(&object.key.namespace, &object.target().name);
        (earlier.data, earlier.metadata.annotations) = (values.clone(), Some(generation.annotations.clone()));
        let Some(provenance) = Provenance::of(&earlier, object) else { return outcomes };
        let generators = generator::resolve_all(&self.shared, object, spec).await.unwrap_or_default();
        for source in writer::sources(spec) {
            if let Some(Ok(by)) = generators.get(&source.index)
                && let Some((generated, _)) = provenance.recover(&source, &earlier)
            {
                outcomes.extend(by.check(&generated, &context.provider).await);
            }
        }
        outcomes
    }

    async fn restore(
        &self,
        object: &ExternalSecret,
        spec: &Spec,
        Restorable { generation, values, replaced, has_logged_in }: &Restorable<'_>,
        target: &Secret,
    ) -> Result<Secret, ApiError> {
        let (mut wanted, now, name) = (target.clone(), self.shared.clock.now(), &object.key.name);
        wanted.data.retain(|key, _| !replaced.contains_key(key));
        wanted.data.extend(SecretMap::clone(values));
        let annotations = wanted.metadata.annotations.get_or_insert_default();
        annotations
            .retain(|key, _| *key != provenance::annotation(object) && *key != credentials::annotation(name));
        annotations.extend(generation.annotations.clone());
        annotations.insert(HASH_ANNOTATION.to_owned(), hash::data_hash(&wanted.data));
        if *has_logged_in {
            Checked::Accepted.write(&mut wanted.metadata);
        }
        // The next refresh counts from now, or it would end the undo at once.
        // The import accepts only a later write than the recorded one, and a clock can go back.
        let last = Provenance::of(target, object).and_then(|it| it.time()).max(object.status.refresh_time);
        let later = last
            .and_then(|it| it.checked_add(std::time::Duration::from_nanos(1)).ok())
            .map_or(now, |it| it.max(now));
        Provenance::restate(object, spec, values, later, &mut wanted);
        let mut record = Credentials::of(&wanted.metadata, name).unwrap_or_default();
        record.entries.values_mut().for_each(|credential| credential.since = now);
        record.write(&mut wanted.metadata, name);
        if self.shared.settings.record_key_changes {
            key_changes::record(target, &mut wanted, now);
        }
        self.remember(object, |memory| (memory.own, memory.secret) = (None, None));
        let manager = managed::field_manager(object, Some(target));
        let stored = self.shared.api.update(&SECRETS, &object.target(), &wanted, &manager).await?;
        let own = Own::of(&stored, values.keys().cloned().collect());
        self.remember(object, |memory| memory.own = Some(own));
        let text = format!("the values of generation {} were restored", generation.number);
        self.event(object, Severity::Normal, "RotationUndone", text);
        Ok(stored)
    }
}
