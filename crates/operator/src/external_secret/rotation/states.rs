//! Reads and writes the GeneratorStates of a rotation.

use std::collections::{BTreeMap, BTreeSet};

use coffer_model::Object;
use coffer_model::annotations::credentials::{Credential, Credentials, Term};
use coffer_model::annotations::rotation::Rotation;
use coffer_model::secret::SecretMap;
use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_types::time::Timestamp;
use serde::de::IgnoredAny;
use serde_json::Value as Json;

use super::machine::Recorded;
use super::{Case, Failure};
use crate::context::shared::FIELD_MANAGER;
use crate::credential::decide::Revocable;
use crate::external_secret::controller::Controller;
use crate::generator::{self, Run};
use crate::generator_state::{GENERATOR_STATES, Holder, State};
use crate::saved::Saved;

/// By their names.
pub(super) type States = BTreeMap<String, Recorded>;

fn recorded(state: &State) -> Recorded {
    Recorded {
        term: state.term,
        is_doomed: state.deadline.is_some(),
        is_saved_first: state.is_saved_first,
        is_copy: state.is_copy,
        is_original: state.is_original,
        failure: state.failure.clone(),
        is_unconfirmed: state.is_traced && !state.confirmed && !state.is_copy && state.deadline.is_none(),
        needs_values: state.needs_search && state.confirmed && !state.is_copy,
    }
}

pub(super) fn terms(states: &States) -> BTreeMap<String, Term> {
    states.iter().filter_map(|(name, state)| Some((name.clone(), state.term?))).collect()
}

impl Controller {
    async fn patch_state(&self, key: &ObjectKey, patch: &Json) -> Result<(), ApiError> {
        match self
            .shared
            .api
            .merge_patch::<IgnoredAny>(&GENERATOR_STATES, key, "", patch, FIELD_MANAGER)
            .await
        {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }

    /// Reads the states that the cache lacks or shows as unconfirmed, because an absent one counts as ended.
    pub(super) async fn add_states(
        &self,
        object: &ExternalSecret,
        names: BTreeSet<String>,
        states: &mut States,
    ) -> Result<(), ApiError> {
        for name in names {
            let key = ObjectKey::new(&object.key.namespace, &name);
            let cached = self.shared.caches.generator_states.get(&key).map(|it| recorded(&it));
            let state = match cached.filter(|it| !it.is_unconfirmed) {
                Some(state) => Some(state),
                None if name.is_empty() => None,
                None => {
                    let state = self.shared.api.get::<Object>(&GENERATOR_STATES, &key).await?;
                    state.map(|it| recorded(&State::of(&it)))
                }
            };
            states.extend(state.map(|state| (name, state)));
        }
        Ok(())
    }
}

impl Case<'_> {
    /// Whether `credential` has a GeneratorState. One from a backup or a clone may not, so its absence is no revocation.
    pub(super) async fn is_recorded(&self, key: &str, credential: &Credential) -> Result<bool, Failure> {
        if credential.lease.is_some() && credential.owner == self.object.uid {
            return self.adopt(key, credential).await;
        }
        let mut found = States::new();
        self.controller.add_states(self.object, [credential.state.clone()].into(), &mut found).await?;
        Ok(!found.is_empty())
    }

    /// Creates the GeneratorState of a lease that was issued before the annotation. Returns whether it has one now.
    async fn adopt(&self, key: &str, credential: &Credential) -> Result<bool, Failure> {
        let (shared, object) = (&self.controller.shared, self.object);
        let reference = self.spec.generators().find(|(index, _)| index.to_string() == key);
        let Some((_, reference)) = reference.filter(|_| self.is_traced && shared.settings.generator_state)
        else {
            return Ok(false);
        };
        let resolved = generator::resolve(shared, &object.key.namespace, reference).await;
        let resolved = resolved.map_err(|error| Failure::Lasting(error.to_string()))?;
        let Some(state) = resolved.adoption(&object.reference(), Holder::target_of(object), key, credential)
        else {
            return Ok(false);
        };
        match shared.api.create::<IgnoredAny>(&GENERATOR_STATES, &object.key, "", &state, FIELD_MANAGER).await
        {
            Err(error) if error.is_not_found() => Ok(false),
            Err(error) if !error.is_already_exists() => Err(error.into()),
            _ => Ok(true),
        }
    }

    /// The states of the ExternalSecret, and those that a deleted predecessor has left in a target that is now its own.
    pub(super) async fn states(
        &self,
        record: &Rotation,
        credentials: Option<&Credentials>,
    ) -> Result<States, ApiError> {
        let (object, holder) = (self.object, Holder::target_of(self.object));
        let inherits = !self.spec.target.creation.keeps_foreign_keys();
        let cached =
            self.controller.shared.caches.generator_states.select(&object.key.namespace, |key, state| {
                let is_own = state.owner.as_ref().is_some_and(|(_, uid)| *uid == object.uid);
                let is_inherited = inherits
                    && (state.deleting || state.owner.is_none())
                    && state.holder.as_ref() == Some(&holder);
                (is_own || is_inherited).then(|| (key.name.clone(), recorded(state)))
            });
        let live = record.generations.iter().filter(|it| !it.fate.has_ended());
        let mut names = BTreeSet::from_iter(live.flat_map(|it| it.states.clone()));
        names.extend(credentials.into_iter().flat_map(Credentials::states).map(str::to_owned));
        // The cache may lack a confirmation, and what was never delivered is revoked without its values.
        let (unconfirmed, cached): (States, States) =
            cached.into_iter().partition(|(_, it)| it.is_unconfirmed);
        names.extend(unconfirmed.into_keys());
        let mut states = cached;
        self.controller.add_states(object, names, &mut states).await?;
        Ok(states)
    }

    /// Confirms the states that the target has or may have had, so that only undelivered ones stay unconfirmed. A
    /// refresh cannot, if it is killed or gets no response. Unless the target `is_followed`, any may have been in it.
    pub(super) async fn confirm(
        &self,
        credentials: Option<&Credentials>,
        is_followed: bool,
        states: &mut States,
    ) -> Result<(), ApiError> {
        let Self { controller, object, .. } = *self;
        let run = Run::new(&controller.shared, object.reference(), Holder::target_of(object));
        let mut names =
            BTreeSet::from_iter(credentials.into_iter().flat_map(Credentials::states).map(str::to_owned));
        if !is_followed {
            for (index, _) in self.spec.generators() {
                let listed = run.states(&index.to_string()).await?.into_iter();
                states.extend(
                    listed.filter_map(|it| Some((it.metadata.name.clone()?, recorded(&State::of(&it))))),
                );
            }
            let withheld =
                controller.remember(object, |memory| memory.undelivered.as_ref().map(|it| it.withheld()));
            for (name, state) in &*states {
                let key = ObjectKey::new(&object.key.namespace, name);
                let was_interrupted =
                    state.is_saved_first && Saved::read(&controller.shared.api, &key).await?.is_none();
                if !was_interrupted && !withheld.iter().flatten().any(|it| it == name) {
                    names.insert(name.clone());
                }
            }
        }
        for (name, state) in states.iter_mut().filter(|(name, it)| it.is_unconfirmed && names.contains(*name))
        {
            run.confirm(name).await?;
            (state.is_unconfirmed, state.needs_values) = (false, true);
        }
        Ok(())
    }

    /// The saved values of the delivered credentials that `record` does not list. A search for them takes the place of
    /// the companion's values.
    pub(super) async fn unlisted_values(
        &self,
        record: &Rotation,
        states: &mut States,
    ) -> Result<Vec<SecretMap>, ApiError> {
        let mut values = Vec::new();
        for (name, state) in states {
            let is_listed = record.generations.iter().any(|it| it.states.contains(name));
            if is_listed || state.is_doomed || !state.needs_values {
                continue;
            }
            let key = ObjectKey::new(&self.object.key.namespace, name);
            if let Some((saved, _)) = Saved::read(&self.controller.shared.api, &key).await? {
                values.push(saved.values);
                state.needs_values = false;
            }
        }
        Ok(values)
    }

    pub(super) async fn retire(&self, name: &str, proof: Revocable) -> Result<(), ApiError> {
        // No jump of the clock can put this deadline into the future.
        let patch = proof.deadline_patch(Timestamp::UNIX_EPOCH);
        self.controller.patch_state(&ObjectKey::new(&self.object.key.namespace, name), &patch).await
    }
}
