//! Finds which credentials a target has. Its annotation names those that came from its generators. Any other is found
//! only by its values.

use std::collections::{BTreeMap, BTreeSet};

use coffer_model::annotations::credentials::Credentials;
use coffer_model::annotations::rotation::{Fate, Generation, Rotation};
use coffer_model::secret::{Secret, SecretMap};
use coffer_runtime::api::{Api, ApiError, ObjectKey, SECRETS};
use coffer_types::SecretBytes;

use super::login::Setting;
use crate::credential::ledger::Ledger;
use crate::credential::ledger::owner::Owner;
use crate::credential::ledger::record::Record;
use crate::credential::ledger::saved::{Saved, contains};
use crate::credential::plan::when_unused::awaits_successor;
use crate::credential::plan::{Hold, Presence, Seen};
use crate::generator;

/// What a search for the holders of earlier values needs, beyond the values in the companion.
#[derive(Default)]
pub(crate) struct SearchValues {
    /// The issued values of the replaced credentials that no generation of the companion has in that form.
    pub(crate) issued: Vec<SecretMap>,
    /// The secrets among them that a person has created.
    pub(crate) hand_made: Vec<SecretBytes>,
    /// The secrets that the target still has, but from another source. Under their former keys, they would look
    /// replaced.
    pub(crate) carried: Vec<SecretBytes>,
    /// The secrets that are revoked, and that the target does not have.
    pub(crate) revoked: Vec<SecretBytes>,
    /// The host of the login check, or "".
    pub(crate) server: String,
}

impl Owner<'_> {
    /// Finds for each credential of the ledger whether the target has it, and collects the extra values that a search
    /// needs. The ledger has the owner's GeneratorStates and its companion. `named` is the target's annotation that
    /// lists its credentials, and `undelivered` names those that a refresh is about to write.
    pub(crate) async fn observe(
        &self,
        ledger: &Ledger,
        (target, named): (Option<&Secret>, Option<&Credentials>),
        undelivered: &[String],
    ) -> Result<(BTreeMap<String, Seen>, SearchValues), ApiError> {
        let rotation = &ledger.companion.record;
        let found_by_value = self.found_by_value(target, ledger).await?;

        // The target has the credentials that it names or whose values it contains. Without the annotation, it may have
        // any. None counts as leaked while the target names a leaked one, because the successor has to come first.
        let mut observations = BTreeMap::new();
        for name in ledger.records.keys().chain(rotation.generations.iter().flat_map(|it| &it.states)) {
            let is_named = named.is_none_or(|it| it.states().any(|it| it == name));
            let presence = if is_named || found_by_value.contains(name) {
                Presence::Delivered
            } else if undelivered.contains(name) {
                Presence::Awaited
            } else {
                Presence::Absent
            };
            let is_leaked = self.policy.leaked.contains(name) && !awaits_successor(self.policy, named);
            observations.insert(name.clone(), Seen { presence, is_leaked, ..Seen::default() });
        }

        let values = self.search_values(ledger, (target, named), &found_by_value, &mut observations).await?;
        Ok((observations, values))
    }

    /// Collects the values that a search for holders needs beyond those of the companion's generations. A credential
    /// whose values are lost gets a hold in `observations`. `named` is the target's annotation that lists its
    /// credentials, and `found_by_value` has the GeneratorStates of those that it has without naming them.
    async fn search_values(
        &self,
        ledger: &Ledger,
        (target, named): (Option<&Secret>, Option<&Credentials>),
        found_by_value: &[String],
        observations: &mut BTreeMap<String, Seen>,
    ) -> Result<SearchValues, ApiError> {
        let rotation = &ledger.companion.record;
        // A store may deliver the last credential of a generator that was removed. Only its values can rule that out.
        let has_generator = named.is_none_or(|it| it.states().next().is_some());
        let delivered = ledger.records.values().filter(|it| it.confirmed && !it.is_copy);
        let last_of_removed_generator = delivered.max_by_key(|it| it.issued).filter(|_| !has_generator);
        let is_sought = |it: &Record| {
            it.needs_values() || last_of_removed_generator.is_some_and(|last| last.uid == it.uid)
        };

        let setting = Setting::of(self.object).ok().flatten();
        let server =
            setting.zip(ledger.companion.current_values()).and_then(|(it, values)| it.server(values).ok());
        let mut values = SearchValues {
            server: server.map(|(it, _)| it.host()).unwrap_or_default(),
            ..SearchValues::default()
        };
        for (name, record) in ledger.records.iter().filter(|(_, it)| is_sought(it) && it.deadline.is_none()) {
            // A credential needs no extra values if each generation that lists it has it from a generator.
            let its_generations =
                Vec::from_iter(rotation.generations.iter().filter(|it| it.states.contains(name)));
            let is_generated =
                |it: &&Generation| it.credentials().is_none_or(|it| it.states().any(|it| it == name));
            if !its_generations.is_empty() && its_generations.iter().all(is_generated) {
                continue;
            }
            // Its saved values are ignored if the target still has them from another source, and else searched for.
            match self.saved(name).await? {
                Some(saved) if found_by_value.contains(name) && !record.is_original && !saved.is_rendered => {
                    values.carried.extend(saved.recognized_secrets().cloned())
                }
                Some(saved) => {
                    values
                        .hand_made
                        .extend(saved.values.get("password").filter(|_| record.is_original).cloned());
                    values.issued.push(saved.values);
                }
                None if its_generations.is_empty() => {
                    observations.entry(name.clone()).or_default().holder = Some(Hold::LostValues)
                }
                None => {}
            }
        }

        // Add the revoked secrets that the target does not have.
        let is_absent = |secret: &&SecretBytes| target.is_some_and(|it| !contains(&it.data, secret));
        values.revoked.extend(ledger.companion.revoked.values().filter(is_absent).cloned());
        Ok(values)
    }

    /// Whether a generator of the owner issues the credentials of one account, which can have only two at a time.
    pub(crate) async fn has_two_slots(&self) -> bool {
        let generators =
            generator::resolve_all(self.shared, self.object, self.spec).await.unwrap_or_default();
        generators.values().flatten().any(|it| it.properties().account.is_some())
    }

    /// The GeneratorStates whose credential `target` has without naming it.
    async fn found_by_value(
        &self,
        target: Option<&Secret>,
        ledger: &Ledger,
    ) -> Result<Vec<String>, ApiError> {
        let mut found = self.originals_in(target, ledger).await?;
        let credentials = target.and_then(|it| Credentials::of(&it.metadata, &self.object.key.name));
        if let Some((delivered, credentials)) = ledger.companion.current_values().zip(credentials) {
            let named = credentials.states().collect();
            let kept = ledger.records.iter().filter(|(_, it)| it.deadline.is_none());
            let kept = kept.map(|(name, _)| name.as_str()).collect();
            found.extend(self.delivered_by_other_sources(delivered, &named, &kept).await?);
        }
        Ok(found)
    }

    /// The GeneratorStates of the hand-made credentials that `target` has or may have, as before the first delivery and
    /// after its undo.
    async fn originals_in(&self, target: Option<&Secret>, ledger: &Ledger) -> Result<Vec<String>, ApiError> {
        let mut names = Vec::new();
        for (name, _) in ledger.records.iter().filter(|(_, it)| it.is_original && it.deadline.is_none()) {
            let saved = self.saved(name).await?;
            if target.zip(saved).is_none_or(|(target, saved)| saved.occurs_in(&target.data)) {
                names.push(name.clone());
            }
        }
        Ok(names)
    }

    /// The credentials of valid generations that `delivered` still has, other than the `named` ones. The new generation
    /// lists them, so that their revocation also ends that generation and rules out its undo.
    pub(crate) async fn carried_over(
        &self,
        record: &Rotation,
        delivered: &SecretMap,
        named: &[String],
    ) -> Result<Vec<String>, ApiError> {
        let valid = record.generations.iter().filter(|it| matches!(it.fate, Fate::Current | Fate::Kept));
        let candidates = valid.flat_map(|it| &it.states).map(String::as_str).collect();
        self.delivered_by_other_sources(delivered, &named.iter().map(String::as_str).collect(), &candidates)
            .await
    }

    /// The `candidates` whose secret was `delivered` from another source, such as a store to which it was pushed.
    /// `named` are those that the target has from its generators.
    async fn delivered_by_other_sources(
        &self,
        delivered: &SecretMap,
        named: &BTreeSet<&str>,
        candidates: &BTreeSet<&str>,
    ) -> Result<Vec<String>, ApiError> {
        let mut names = Vec::new();
        for &name in candidates.difference(named) {
            // Rendered values include those of the other sources, which stay in the target through any rotation.
            let Some(saved) = self.saved(name).await?.filter(|it| !it.is_rendered || named.is_empty()) else {
                continue;
            };
            let mut found = saved.secrets();
            found.retain(|secret| contains(delivered, secret));
            if found.is_empty() {
                continue;
            }

            // What a service returns with every credential, such as its account's key, identifies none of them.
            for successor in named {
                let values = self.saved(successor).await?.unwrap_or_default().values;
                found.retain(|secret| values.values().all(|it| it != *secret));
            }
            if !found.is_empty() {
                names.push(name.to_owned());
            }
        }
        Ok(names)
    }
}

/// Whether `target` has a saved secret of the GeneratorState `state`.
pub(crate) async fn has_secret(api: &Api, target: &ObjectKey, state: &ObjectKey) -> Result<bool, ApiError> {
    // Rendered values include those of the other sources, which stay through any rotation.
    let Some((saved, _)) = Saved::read(api, state).await?.filter(|(it, _)| !it.is_rendered) else {
        return Ok(false);
    };
    let target = api.get::<Secret>(&SECRETS, target).await?;
    Ok(target.is_some_and(|it| saved.secrets().into_iter().any(|secret| contains(&it.data, secret))))
}
