//! Brings the ledger up to date with the values in the target. A refresh cannot be relied on for that, because it can
//! be killed or get no response to its write.

use std::collections::BTreeSet;
use std::sync::Arc;

use coffer_model::annotations::credentials::{self, Credential, Credentials, Term};
use coffer_model::annotations::login::Checked;
use coffer_model::annotations::{key_changes, rotation};
use coffer_model::secret::{Secret, SecretMap};
use coffer_resolver::managed::{self, Owned};
use coffer_runtime::api::{ApiError, SECRETS};

use super::issue::Run;
use crate::credential::ledger::companion::{self, Companion, Delivered, Failure};
use crate::credential::ledger::owner::Owner;
use crate::credential::ledger::record::{self, Destination, Note};
use crate::credential::ledger::{self, Edit, Records};
use crate::generated::provenance::{self, Provenance};
use crate::generator;

impl Owner<'_> {
    /// Makes the values of `target` the current generation of `companion`, and updates the target so that its
    /// annotation names its credentials and its companion. The caller stores `companion`.
    pub(crate) async fn follow(&self, companion: &mut Companion, target: &mut Secret) -> Result<(), Failure> {
        let name = &self.object.key.name;
        let keys = match Provenance::of(target, self.object).filter(|it| it.is_in(target)) {
            Some(provenance) => provenance.keys().iter().cloned().collect(),
            None => self.written_keys(companion, target),
        };
        let values = target.data.iter().filter(|(key, _)| keys.contains(*key));
        let values: SecretMap = values.map(|(key, value)| (key.clone(), value.clone())).collect();

        // If the target has lost its annotation but not its values, the companion still knows the credentials.
        let current = companion.record.current().filter(|it| companion.values(it) == Some(&values));
        let remembered = current.and_then(rotation::Generation::credentials);
        let annotated = Credentials::of(&target.metadata, name);
        let mut states = Vec::new();
        if let Some(mut credentials) = annotated.clone().or(remembered) {
            credentials.companion = companion::key(self.object).name;
            if annotated.as_ref() != Some(&credentials) {
                self.annotate_target(target, &credentials).await?;
            }
            states = self.recorded_states(companion, &credentials).await?;
        }
        let carried =
            self.carried_over(&companion.record, &values, &states).await.map_err(Failure::Transient)?;
        states.extend(carried);

        // An undo puts these annotations back together with the values.
        let names = [provenance::annotation(self.object), credentials::annotation(name)];
        let annotations =
            names.into_iter().filter_map(|name| Some((target.annotation(&name)?.to_owned(), name)));
        let annotations = annotations.map(|(text, name)| (name, text)).collect();
        let checked = Checked::of(&target.metadata);
        companion.follow(Delivered { values, states, annotations, checked }, self.shared.clock.now());
        Ok(())
    }

    /// Writes `credentials` into the annotation of `target`, and replaces `target` with the stored result.
    async fn annotate_target(&self, target: &mut Secret, credentials: &Credentials) -> Result<(), ApiError> {
        let mut wanted = target.clone();
        credentials.write(&mut wanted.metadata, &self.object.key.name);
        if self.shared.settings.record_key_changes {
            key_changes::record(target, &mut wanted, self.shared.clock.now());
        }

        let manager = managed::field_manager(self.object, Some(target));
        *target = self.shared.api.update(&SECRETS, &self.object.target(), &wanted, &manager).await?;
        Ok(())
    }

    /// The GeneratorStates that `credentials` names, if they exist or a generation of `companion` lists them.
    async fn recorded_states(
        &self,
        companion: &Companion,
        credentials: &Credentials,
    ) -> Result<Vec<String>, Failure> {
        let mut states = Vec::new();
        for (key, credential) in credentials.entries.iter().filter(|(_, it)| !it.state.is_empty()) {
            let is_listed = companion::is_listed(&companion.record, &credential.state);
            if is_listed || self.is_recorded(key, credential).await? {
                states.push(credential.state.clone());
            }
        }
        Ok(states)
    }

    /// The keys that the ExternalSecret has written, for a target whose provenance annotation does not list them. A key
    /// that a person has added is left out, so that it does not start a new generation.
    fn written_keys(&self, companion: &Companion, target: &Secret) -> BTreeSet<String> {
        let mut keys = managed::own_keys(self.object, self.spec, target);
        let written = Owned::of(self.object, target).data;
        if let Some(known) = companion.current_values().filter(|_| !written.is_empty()) {
            keys.retain(|key| written.contains(key) || known.contains_key(key));
        }
        keys
    }

    /// Whether `credential` has a GeneratorState, which is created now for a lease of this owner. A credential from a
    /// backup or a clone may have none, so a missing state does not mean that it was revoked.
    async fn is_recorded(&self, key: &str, credential: &Credential) -> Result<bool, Failure> {
        if credential.lease.is_some() && credential.owner == self.object.uid {
            return self.adopt(key, credential).await;
        }
        Ok(!ledger::read_records(*self, [credential.state.clone()].into()).await?.is_empty())
    }

    /// Creates the GeneratorStates of the unexpired leases that an earlier release has only named in `credentials`.
    pub(crate) async fn adopt_leases(&self, credentials: &Credentials) -> Result<(), ApiError> {
        let now = self.shared.clock.now();
        for (key, credential) in &credentials.entries {
            let is_valid = credential.term.is_some_and(|it| now < it.expires);
            // Without its generator, a lease cannot be renewed, and the refresh reports that.
            if is_valid
                && credential.lease.is_some()
                && let Err(Failure::Transient(error)) = self.is_recorded(key, credential).await
            {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Creates the GeneratorState of a lease for which an earlier release has created none. Returns whether the lease
    /// has a state now.
    async fn adopt(&self, key: &str, credential: &Credential) -> Result<bool, Failure> {
        let Self { shared, object, .. } = *self;
        let reference = self.spec.generators().find(|(index, _)| index.to_string() == key);
        let Some((_, reference)) = reference.filter(|_| shared.settings.generator_state) else {
            return Ok(false);
        };
        let resolved = generator::resolve(shared, &object.key.namespace, reference).await;
        let resolved = resolved.map_err(|error| Failure::Permanent(error.to_string()))?;
        let Some((lease, term)) = credential.lease.as_ref().zip(credential.term) else { return Ok(false) };

        let note = Note {
            issued: credential.since.to_string(),
            reach: self.policy.reach,
            ..Note::new(Destination::target_of(object))
        };
        let mut state = record::manifest(&object.reference(), key, &note, &resolved.resource, lease);
        state["metadata"]["name"] = credential.state.as_str().into();
        let state = ledger::edited(state, &[Edit::Confirm, Edit::Term(Term::new(term.expires, None, None))]);

        match ledger::create(&shared.api, &object.key, &state).await {
            Err(error) if error.is_not_found() => Ok(false),
            Err(error) if !error.is_already_exists() => Err(error.into()),
            _ => Ok(true),
        }
    }

    /// Notes in their GeneratorStates which credentials the target has or may have had, so that only undelivered ones
    /// stay unconfirmed. `named` is the target's annotation. If the companion lacks the target's values (`is_followed`
    /// is false), the target may have had any credential except the `withheld` ones and those whose issue was
    /// interrupted.
    pub(crate) async fn confirm(
        &self,
        records: &mut Records,
        named: Option<&Credentials>,
        is_followed: bool,
        withheld: &[String],
    ) -> Result<(), ApiError> {
        let mut names =
            BTreeSet::from_iter(named.into_iter().flat_map(Credentials::states).map(str::to_owned));
        if !is_followed {
            let run = Run::new(self.shared, self.object.reference(), Destination::target_of(self.object));
            for (index, _) in self.spec.generators() {
                records.extend(ledger::records(&run.states(&index.to_string()).await?));
            }
            for (name, record) in records.iter() {
                let was_interrupted = record.is_saved_first && self.saved(name).await?.is_none();
                if !was_interrupted && !withheld.contains(name) {
                    names.insert(name.clone());
                }
            }
        }

        for (name, record) in records {
            if record.awaits_confirmation() && names.contains(name) {
                ledger::write(&self.shared.api, &self.sibling_key(name), &[Edit::Confirm]).await?;
                Arc::make_mut(record).confirmed = true;
            }
        }
        Ok(())
    }
}
