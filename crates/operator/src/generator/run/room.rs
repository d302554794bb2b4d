//! Frees a place for a new credential, where a server or an owner can have only a few.

use std::time::Duration;

use coffer_model::Object;
use coffer_model::annotations::credentials::{Credential, LEFTOVERS};
use coffer_providers::contract::{ProviderContext, Relation, SecretMap};
use coffer_runtime::api::ObjectKey;
use coffer_types::time::Timestamp;
use serde_json::{Value as Json, json};

use super::Run;
use super::earlier::secret_of;
use super::error::Error;
use crate::credential::decide::{Facts, Phase, decide};
use crate::generated::writer;
use crate::generator::{Resolved, is_emergency};
use crate::generator_state::{self, GENERATOR_STATES, SURVEY_WANTED, State};
use crate::push_record::copies::Copies;
use crate::saved::Saved;

const REVOCATION_TIMEOUT: Duration = Duration::from_secs(20);
const REVOCATION_POLL: Duration = Duration::from_millis(250);

impl Run {
    /// Two owners of one account would take one of its two places each, and then neither could rotate.
    pub(super) async fn require_own_account(&self, by: &Resolved) -> Result<(), Error> {
        let Some(account) = by.generator().account(by.spec()) else { return Ok(()) };
        let mut rival = None;
        for object in self.list(GENERATOR_STATES.path(&self.owner.namespace, "", "")).await? {
            let state = State::of(&object);
            let is_same = Resolved::recorded(&self.shared, &object.spec["resource"])
                .is_some_and(|it| it.spec() == by.spec());
            let is_kept = !state.deleting && !state.is_copy && state.deadline.is_none();
            match state.owner.filter(|_| is_same && is_kept) {
                Some((_, uid)) if uid == self.owner.uid => return Ok(()),
                // With the same target, it is a predecessor.
                Some((name, _)) if state.holder.as_ref() != Some(&self.holder) => rival = Some(name),
                _ => {}
            }
        }
        rival.map_or(Ok(()), |owner| Err(Error::Taken { owner, account }))
    }

    /// Makes room on a server that has refused an issue because it is full.
    pub(super) async fn make_room_on(&self, by: &Resolved, context: &ProviderContext) -> Result<(), Error> {
        let valid = by.generator().survey(by.spec(), &Json::Null, context).await?.unwrap_or_default();
        self.make_room(&Vec::from_iter(valid.into_iter().map(|it| it.state))).await.map(drop)
    }

    /// Gives a new owner the latest credential of its deleted predecessor, because the server has no room for another.
    /// Nothing is retired before a delivery, so waiting would free no place.
    pub(super) async fn inherit(&mut self, by: &Resolved, key: &str) -> Result<Option<SecretMap>, Error> {
        let namespace = &self.owner.namespace;
        let owner = self.shared.caches.external_secrets.get(&ObjectKey::new(namespace, &self.owner.name));
        if !self.is_traced || owner.is_none_or(|it| writer::has_synced(&it)) {
            return Ok(None);
        }

        let mut objects = self.list(GENERATOR_STATES.path(namespace, "", "")).await?;
        objects.retain(|object| {
            let state = State::of(object);
            let is_left =
                (state.deleting || state.owner.is_none()) && state.holder.as_ref() == Some(&self.holder);
            let is_usable = state.deadline.is_none() && !state.is_copy && !state.is_original;
            is_left && is_usable && object.spec["resource"] == by.resource
        });
        let latest = objects.into_iter().max_by_key(|it| State::of(it).issued);
        let Some(name) = latest.and_then(|it| it.metadata.name) else { return Ok(None) };
        let saved = Saved::read(&self.shared.api, &ObjectKey::new(namespace, &name)).await?;
        let Some((saved, _)) = saved.filter(|(it, _)| !it.is_rendered) else { return Ok(None) };

        let mut credential = Credential::new(self.shared.clock.now(), None);
        credential.state = name;
        self.continue_delivery(by, key, credential);
        self.undelivered.issued.entry(key.to_owned()).and_modify(|it| it.data = saved.values.clone());
        self.revocable.insert(key.to_owned());
        Ok(Some(saved.values))
    }

    /// Without a rotation, an owner has no more credentials than its generator's capacity.
    pub(super) async fn keep_to_capacity(&self, resolved: &Resolved, key: &str) -> Result<(), Error> {
        let owner_key = generator_state::owner_key(&self.owner, key);
        let mut objects = self.list(generator_state::list_path(&self.owner, key)).await?;
        objects.retain(|object| {
            let state = State::of(object);
            let issuer = Resolved::recorded(&self.shared, &object.spec["resource"]);
            let is_kept = state.confirmed && !state.is_copy && state.deadline.is_none();
            let is_same_server = issuer.is_some_and(|it| it.relation(resolved) == Relation::SameServer);
            state.owner_key == owner_key && is_kept && is_same_server
        });
        let capacity = resolved.generator().capacity().unwrap_or(usize::MAX);
        if objects.len() < capacity {
            return Ok(());
        }

        let valid = Vec::from_iter(objects.iter().map(|it| it.spec["state"].clone()));
        let own = objects.iter().filter(|it| State::of(it).issuer() == self.owner.uid).count();
        match self.make_room(&valid).await {
            // What a predecessor has left must not withhold a delivery.
            Err(Error::Held(_)) if own < capacity => Ok(()),
            result => result.map(drop),
        }
    }

    /// Has the oldest of the `valid` credentials revoked before its successor is delivered, instead of afterwards, and
    /// returns the name of its GeneratorState.
    pub(super) async fn make_room(&self, valid: &[Json]) -> Result<String, Error> {
        let namespace = &self.owner.namespace;
        let is_overdue = |state: &State| state.deadline.is_some_and(|it| it <= self.shared.clock.now());
        let objects = self.list(GENERATOR_STATES.path(namespace, "", "")).await?;
        let mut found = Vec::new();
        for credential in valid {
            let object = objects.iter().find(|it| it.spec["state"] == *credential && !State::of(it).is_copy);
            let Some(object) = object else { continue };
            let name = object.metadata.name.clone().unwrap_or_default();
            let state = State::of(object);
            found.push((self.is_in_secret(&name, &state).await? == Some(true), state, name));
        }
        found.sort_by_key(|(is_current, state, _)| {
            (*is_current, !is_overdue(state), state.confirmed, state.issued)
        });

        // As for other tokens, no request shortens the interval of a replaced one, unless the target is missing.
        let is_early = found.last().is_some_and(|(is_current, successor, _)| {
            (*is_current || secret_of(&self.holder).is_none())
                && successor.holder.as_ref() == Some(&self.holder)
                && successor.issued.is_some_and(|issued| !self.has_served(issued, self.spared))
        });
        let has_foreign = found.len() < valid.len();
        for (_, _, name) in found.iter().filter(|(_, state, _)| has_foreign && state.leftovers.is_empty()) {
            self.patch(name, &json!({"metadata": {"annotations": {LEFTOVERS: SURVEY_WANTED}}})).await?;
        }
        // Beside a foreign credential, no successor shows that a delivered one has been replaced for long enough.
        let oldest = found.into_iter().next().filter(|(is_current, state, _)| {
            let is_needed = if self.is_traced { *is_current } else { state.confirmed && !is_overdue(state) };
            !(has_foreign && is_needed)
        });
        let (is_current, state, name) = oldest.ok_or(Error::Foreign)?;
        if is_current && self.is_traced {
            return Err(Error::Shared);
        }
        let key = ObjectKey::new(namespace, &name);
        let copies = Copies::read(&self.shared, namespace).await?;
        let readers = self.readers(&copies, state.holder.as_ref().and_then(secret_of), &state.readers);
        let (hold, note) = self.hold((&name, &state), !is_early && !is_current, &copies, &readers);
        if let Some(note) = note {
            self.patch(&name, &note).await?;
        }

        let facts = Facts {
            phase: if is_current { Phase::Current } else { Phase::Replaced },
            is_leaked: is_emergency(&self.shared, &key, &state),
            is_overdue: is_overdue(&state),
            hold,
        };
        let Some(proof) = decide(facts).proof() else { return Err(Error::Held(name)) };
        self.patch(&name, &proof.deadline_patch(Timestamp::UNIX_EPOCH)).await?;
        self.await_revocation(&key).await?;
        Ok(name)
    }

    /// Gives the controller of the GeneratorState `key` the time to free its place.
    async fn await_revocation(&self, key: &ObjectKey) -> Result<(), Error> {
        let end = self.shared.clock.monotonic() + REVOCATION_TIMEOUT;
        while let Some(state) = self.shared.api.get::<Object>(&GENERATOR_STATES, key).await? {
            if let Some(failure) = State::of(&state).failure {
                return Err(Error::Unrevoked(key.name.clone(), failure.message));
            }
            if end <= self.shared.clock.monotonic() {
                return Err(Error::Revoking(key.name.clone()));
            }
            self.shared.clock.sleep(REVOCATION_POLL).await;
        }
        Ok(())
    }
}
