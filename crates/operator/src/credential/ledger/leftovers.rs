//! Leftovers are credentials that a server has enabled although no GeneratorState records them. This module lists those
//! of one ExternalSecret, and builds a person's request to revoke one.
//!
//! A leftover is disabled only if a person names it, it is overdue or forced, and a login's mark still has the same
//! namespace and issue.

use std::collections::BTreeMap;

use coffer_model::annotations::credentials::Leftover;
use coffer_model::eso::generator::StateSpec;
use coffer_model::{Object, hash};
use coffer_resolver::spec::ExternalSecret;
use coffer_types::time::{Timestamp, rfc3339};
use serde_json::{Value as Json, json};

use super::record::{FINALIZER, GENERATOR_STATES, Record};

/// A leftover, with the generator that can revoke it.
pub struct SurveyedLeftover {
    /// The credential as its server has last listed it.
    pub leftover: Leftover,
    generator: Json,
}

impl SurveyedLeftover {
    /// The leftovers that were found on the servers of `owner`'s generators, by name. `states` are the GeneratorStates
    /// of its namespace.
    pub fn all(owner: &ExternalSecret, states: &[Object]) -> BTreeMap<String, Self> {
        let mut own = Vec::from_iter(states.iter().map(|state| (Record::of(state), &state.spec)));
        own.retain(|(record, _)| record.owner_uid() == owner.uid && !record.is_copy);
        // The latest state has the present generator, so its entries replace the others.
        own.sort_by_key(|(record, _)| record.issued);

        let mut found = BTreeMap::new();
        for (record, spec) in &own {
            for leftover in record.leftovers.iter().cloned() {
                found.insert(leftover.name.clone(), Self { leftover, generator: spec["resource"].clone() });
            }
        }
        // A server that chooses the values lists a credential before it is recorded.
        found.retain(|_, it| own.iter().all(|(_, spec)| spec["state"] != it.leftover.state));
        found
    }

    /// The name of the GeneratorState that [`Self::request`] builds. A repeated request has the same name.
    pub fn request_name(&self) -> String {
        format!("leftover-{:.12}", hash::text_hash(&self.leftover.state.to_string()))
    }

    /// The manifest of a GeneratorState whose deadline has passed. Once it is created, the operator revokes the
    /// leftover and then lets the state go.
    pub fn request(&self) -> Json {
        let spec = StateSpec {
            resource: self.generator.clone(),
            state: self.leftover.state.clone(),
            garbage_collection_deadline: Some(rfc3339(Timestamp::UNIX_EPOCH)),
        };
        json!({
            "apiVersion": GENERATOR_STATES.api_version(),
            "kind": GENERATOR_STATES.kind,
            "metadata": {"name": self.request_name(), "finalizers": [FINALIZER]},
            "spec": spec,
        })
    }
}
