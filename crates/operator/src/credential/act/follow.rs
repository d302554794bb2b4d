//! Brings the ledger up to date with what the target has. A refresh cannot, if it is killed or gets no response.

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
use crate::credential::ledger::record::{self, Destination, Note, Retirement};
use crate::credential::ledger::{self, Edit, Records};
use crate::generated::provenance::{self, Provenance};
use crate::generator;

impl Owner<'_> {
    /// Records the values of `target` in `companion`, and makes the target name its credentials and its companion.
    pub(crate) async fn follow(&self, companion: &mut Companion, target: &mut Secret) -> Result<(), Failure> {
        let (shared, name) = (self.shared, &self.object.key.name);
        let provenance = Provenance::of(target, self.object).filter(|it| it.is_in(target));
        let keys = provenance.map(|it| it.keys().iter().cloned().collect());
        let keys = keys.unwrap_or_else(|| self.written_keys(companion, target));
        let values = target.data.iter().filter(|(key, _)| keys.contains(*key));
        let values: SecretMap = values.map(|(key, value)| (key.clone(), value.clone())).collect();
        let current = companion.record.current().filter(|it| companion.values(it) == Some(&values));
        let remembered = current.and_then(rotation::Generation::credentials);
        let found = Credentials::of(&target.metadata, name);
        let mut states = Vec::new();
        if let Some(mut record) = found.clone().or(remembered) {
            record.companion = companion::key(self.object).name;
            if found.as_ref() != Some(&record) {
                let mut wanted = target.clone();
                record.write(&mut wanted.metadata, name);
                if shared.settings.record_key_changes {
                    key_changes::record(target, &mut wanted, shared.clock.now());
                }
                let manager = managed::field_manager(self.object, Some(target));
                *target = shared.api.update(&SECRETS, &self.object.target(), &wanted, &manager).await?;
            }
            for (key, credential) in record.entries.iter().filter(|(_, it)| !it.state.is_empty()) {
                let is_known =
                    companion.record.generations.iter().any(|it| it.states.contains(&credential.state));
                if is_known || self.is_recorded(key, credential).await? {
                    states.push(credential.state.clone());
                }
            }
        }
        let carried =
            self.carried_over(&companion.record, &values, &states).await.map_err(Failure::Passing)?;
        states.extend(carried);
        let names = [provenance::annotation(self.object), credentials::annotation(name)];
        let annotations =
            names.into_iter().filter_map(|name| Some((target.annotation(&name)?.to_owned(), name)));
        let annotations = annotations.map(|(text, name)| (name, text)).collect();
        let checked = Checked::of(&target.metadata);
        companion.follow(Delivered { values, states, annotations, checked }, shared.clock.now());
        Ok(())
    }

    /// The keys of a target without a provenance. One that a person has added is no new value.
    fn written_keys(&self, companion: &Companion, target: &Secret) -> BTreeSet<String> {
        let mut keys = managed::own_keys(self.object, self.spec, target);
        let written = Owned::of(self.object, target).data;
        if let Some(known) = companion.current_values().filter(|_| !written.is_empty()) {
            keys.retain(|key| written.contains(key) || known.contains_key(key));
        }
        keys
    }

    /// Whether `credential` has a GeneratorState. One from a backup or a clone may not, so its absence is no revocation.
    async fn is_recorded(&self, key: &str, credential: &Credential) -> Result<bool, Failure> {
        if credential.lease.is_some() && credential.owner == self.object.uid {
            return self.adopt(key, credential).await;
        }
        Ok(!ledger::read_records(*self, [credential.state.clone()].into()).await?.is_empty())
    }

    /// Creates the GeneratorState of a lease that was issued before the annotation. Returns whether it has one now.
    async fn adopt(&self, key: &str, credential: &Credential) -> Result<bool, Failure> {
        let (shared, object) = (self.shared, self.object);
        let reference = self.spec.generators().find(|(index, _)| index.to_string() == key);
        let Some((_, reference)) =
            reference.filter(|_| self.policy.retirement.awaits_holders() && shared.settings.generator_state)
        else {
            return Ok(false);
        };
        let resolved = generator::resolve(shared, &object.key.namespace, reference).await;
        let resolved = resolved.map_err(|error| Failure::Lasting(error.to_string()))?;
        let Some((lease, term)) = credential.lease.as_ref().zip(credential.term) else { return Ok(false) };

        let note = Note {
            issued: credential.since.to_string(),
            retirement: Retirement::WhenUnused,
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

    /// Confirms the credentials that the target has or may have had, so that only undelivered ones stay unconfirmed.
    /// Unless the target `is_followed`, it may have had any but the `withheld` ones.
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
                ledger::write(&self.shared.api, &self.beside(name), &[Edit::Confirm]).await?;
                Arc::make_mut(record).confirmed = true;
            }
        }
        Ok(())
    }
}
