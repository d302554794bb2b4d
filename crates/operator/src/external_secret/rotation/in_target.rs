//! Finds the credentials that a target has although its annotation does not name them. They are current too.

use std::collections::BTreeSet;

use coffer_model::annotations::credentials::Credentials;
use coffer_model::annotations::rotation::{Fate, Rotation};
use coffer_model::secret::{Secret, SecretMap};
use coffer_runtime::api::{ApiError, ObjectKey};

use super::Case;
use super::companion::Companion;
use super::states::States;
use crate::saved::{Saved, contains};

impl Case<'_> {
    /// The `states` whose credential `target` has without naming it.
    pub(super) async fn found_by_value(
        &self,
        target: Option<&Secret>,
        companion: &Companion,
        states: &States,
    ) -> Result<Vec<String>, ApiError> {
        let mut found = self.originals_in(target, states).await?;
        let credentials = target.and_then(|it| Credentials::of(&it.metadata, &self.object.key.name));
        if let Some((delivered, credentials)) = companion.current_values().zip(credentials) {
            let named = credentials.states().collect();
            let kept = states.iter().filter(|(_, it)| !it.is_doomed).map(|(name, _)| name.as_str()).collect();
            found.extend(self.delivered_by_other_sources(delivered, &named, &kept).await?);
        }
        Ok(found)
    }

    /// The original credentials that `target` has or may have, as before the first delivery and after its undo.
    async fn originals_in(&self, target: Option<&Secret>, states: &States) -> Result<Vec<String>, ApiError> {
        let mut names = Vec::new();
        for (name, _) in states.iter().filter(|(_, it)| it.is_original && !it.is_doomed) {
            let saved = self.saved(name).await?;
            if target.zip(saved).is_none_or(|(target, saved)| saved.occurs_in(&target.data)) {
                names.push(name.clone());
            }
        }
        Ok(names)
    }

    /// The credentials of valid generations that `delivered` still has, beside the `named` ones. The generation of these
    /// values lists them, so that their revocation also ends that generation and its undo.
    pub(super) async fn carried_over(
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
            names.extend((!found.is_empty()).then(|| name.to_owned()));
        }
        Ok(names)
    }

    async fn saved(&self, state: &str) -> Result<Option<Saved>, ApiError> {
        let key = ObjectKey::new(&self.object.key.namespace, state);
        Ok(Saved::read(&self.controller.shared.api, &key).await?.map(|(saved, _)| saved))
    }
}
