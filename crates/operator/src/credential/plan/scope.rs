//! The credentials that a requested rotation or undo will revoke. An emergency's request names them, so that a
//! credential which is issued afterwards does not count as leaked.

use std::collections::BTreeSet;

use coffer_model::Object;
use coffer_model::annotations::credentials::{Credential, Credentials};
use coffer_model::annotations::rotation::{Fate, Generation, Rotation};
use coffer_resolver::spec::ExternalSecret;
use coffer_types::time::Timestamp;

use crate::credential::ledger::{self, Records};

/// What a rotation revokes, and what it cannot.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Scope {
    /// The names of the GeneratorStates whose credentials are revoked.
    pub revokes: BTreeSet<String>,
    /// The generations and GeneratorStates from a backup or a clone, whose credentials stay valid.
    pub unrevocable: Vec<String>,
}

/// Why an emergency rotation could not revoke the credential that has leaked.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotRevocable {
    /// Only the original record of a credential can revoke it.
    #[error(
        "the GeneratorState of the present credential is missing or was restored, so Coffer cannot revoke it"
    )]
    LostRecord,
    /// The values of this ExternalSecret come from stores, or from generators without a revocation.
    #[error("ExternalSecret {0} has no credential that Coffer can revoke")]
    NoCredential(String),
}

/// Why an undo cannot begin.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotRestorable {
    /// No earlier generation is valid.
    #[error("no earlier value can be restored: each has failed, has expired or was retired")]
    NoneLeft,
    /// The generation that the request names is not valid.
    #[error("generation {0} is no earlier value that can be restored")]
    Unavailable(u64),
    /// A person has to choose between two generations.
    #[error(
        "generation {latest} was replaced before every workload had worked with it, and generation {older} may no longer be valid"
    )]
    Ambiguous {
        /// The last one, which has not proven to work.
        latest: u64,
        /// One that has worked, but that Coffer has not kept valid.
        older: u64,
    },
}

impl Scope {
    /// The scope of an ordinary rotation: the credentials that the target has `named`, and the earlier ones that have
    /// not ended.
    pub fn of_rotation(named: &Credentials, record: Option<&Rotation>) -> Self {
        let live = record.iter().flat_map(|it| &it.generations).filter(|it| !it.fate.has_ended());
        let revokes = live.flat_map(|it| it.states.clone()).chain(named.states().map(str::to_owned));
        Self { revokes: revokes.collect(), ..Self::default() }
    }

    /// The scope of an emergency, which also ends every other credential of `owner`. `states` are the GeneratorStates
    /// of its namespace.
    ///
    /// # Errors
    /// If the credential in the target would stay valid.
    pub fn of_emergency(
        owner: &ExternalSecret,
        named: &Credentials,
        record: Option<&Rotation>,
        states: &[Object],
    ) -> Result<Self, NotRevocable> {
        let records = ledger::records(states);
        if lost_record(owner, named, &records).is_some() {
            return Err(NotRevocable::LostRecord);
        }

        let mut scope = Self::of_rotation(named, record);
        let foreign = record.iter().flat_map(|it| it.previous()).filter(|it| it.has_foreign_credential());
        scope.unrevocable.extend(foreign.map(|it| format!("generation {}", it.number)));
        for (name, own) in records.into_iter().filter(|(_, it)| it.belongs_to(owner)) {
            if own.is_copy {
                scope.revokes.remove(&name);
                scope.unrevocable.push(format!("GeneratorState/{name}"));
            } else {
                scope.revokes.insert(name);
            }
        }

        if scope.revokes.is_empty() {
            return Err(NotRevocable::NoCredential(owner.key.to_string()));
        }
        Ok(scope)
    }

    /// The generation that an undo restores, which defaults to the latest good one. The undo ends all other credentials.
    ///
    /// # Errors
    /// If no such generation is left, or a person has to choose one.
    pub fn of_undo(
        record: &Rotation,
        wanted: Option<u64>,
        now: Timestamp,
    ) -> Result<(&Generation, Self), NotRestorable> {
        let restored = restored_generation(record, wanted, now)?;
        let valid = record.generations.iter().filter(|it| matches!(it.fate, Fate::Current | Fate::Kept));
        let revokes = valid.flat_map(|it| &it.states).filter(|it| !restored.states.contains(it));
        Ok((restored, Self { revokes: revokes.cloned().collect(), ..Self::default() }))
    }
}

fn restored_generation(
    record: &Rotation,
    wanted: Option<u64>,
    now: Timestamp,
) -> Result<&Generation, NotRestorable> {
    let mut restorable = record.previous().iter().rev().filter(|it| it.is_restorable(now));
    if let Some(number) = wanted {
        return restorable.find(|it| it.number == number).ok_or(NotRestorable::Unavailable(number));
    }
    let chosen = record.undoable(now).ok_or(NotRestorable::NoneLeft)?;
    match restorable.find(|it| chosen.interrupted && !it.interrupted) {
        Some(older) => Err(NotRestorable::Ambiguous { latest: chosen.number, older: older.number }),
        None => Ok(chosen),
    }
}

/// The name of a GeneratorState that the target has `named`, and that is missing or only a copy.
pub(super) fn lost_record<'a>(
    owner: &ExternalSecret,
    named: &'a Credentials,
    records: &Records,
) -> Option<&'a str> {
    let is_lost = |credential: &&Credential| {
        // The operator records a lease from before the annotation when it accepts the request.
        let gets_record = credential.lease.is_some() && credential.owner == owner.uid;
        let has_record = records.get(&credential.state).is_some_and(|it| !it.is_copy);
        !credential.state.is_empty() && !gets_record && !has_record
    };
    named.entries.values().find(is_lost).map(|it| it.state.as_str())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_person_chooses_between_an_untried_value_and_an_older_one_of_a_store() {
        for (interrupted, states, wanted, expected) in [
            (false, vec![], None, Ok(2)),
            (true, vec![], None, Err(NotRestorable::Ambiguous { latest: 2, older: 1 })),
            (true, vec!["lease"], None, Ok(1)),
            (true, vec![], Some(1), Ok(1)),
            (true, vec![], Some(2), Ok(2)),
            (true, vec![], Some(3), Err(NotRestorable::Unavailable(3))),
        ] {
            let record = json!({"generations": [
                {"number": 1, "fate": "kept", "states": states},
                {"number": 2, "fate": "kept", "interrupted": interrupted},
                {"number": 3},
            ]});
            let record = serde_json::from_value(record).unwrap();
            let undo = Scope::of_undo(&record, wanted, Timestamp::UNIX_EPOCH);
            assert_eq!(undo.map(|(restored, _)| restored.number), expected);
        }
    }
}
