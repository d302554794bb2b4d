//! The one status of a rotation, which the Rotation object, the metric and `coffer rotate` show. Its verdict is noted
//! in the record, from which trace and the console take it.
//!
//! `coffer_model::rotation_status` turns these facts and the record into a condition. The first row that applies counts:
//!
//! | Facts | Condition |
//! |---|---|
//! | The current credential is rejected or has expired, or the record is halted or stuck. | Stalled |
//! | A credential was abandoned since the last delivery, or an emergency has a [`shortfall`]. | Stalled |
//! | A refresh fails. | Reconciling, and Stalled after [`FAILURE_TIMEOUT`] |
//! | A stage is left other than the wait of `keep`, or a refresh is pending. | Reconciling, or Stalled in a pause |
//! | The last survey has found that no emergency could run. | Stalled |
//! | None of these applies, also in a pause. | Ready |

use std::time::Duration;

use coffer_model::annotations::credentials::{Credentials, STORES};
use coffer_model::annotations::hand_made::Validity;
use coffer_model::annotations::login::{DELAYED, WAITING};
use coffer_model::annotations::rotation::{self, ConsumerWarning, Generation, ROTATE, Rotation};
use coffer_model::eso::Condition;
use coffer_model::rotation_status::{Emergency, Owner, Shortfall, Status};
use coffer_resolver::spec::{ExternalSecret, RefreshPolicy, Spec};
use coffer_types::time::Timestamp;

/// A refresh that fails or is held for this long needs a person.
pub(crate) const FAILURE_TIMEOUT: Duration = Duration::from_secs(120);

/// The status of an ExternalSecret with this `record`. The caller adds the leftovers.
pub fn of(object: &ExternalSecret, record: &Rotation, now: Timestamp) -> Status {
    let is_edited =
        object.spec.as_deref().is_ok_and(follows_edits) && object.status.synced != object.current();

    let mut owner = Owner {
        namespace: &object.key.namespace,
        name: &object.key.name,
        target: object.target().name,
        ready: Condition::ready(&object.status.conditions),
        ..Owner::default()
    };
    let failed = owner.ready.filter(|it| !it.holds()).and_then(|it| it.last_transition_time.parse().ok());
    owner.has_lasting_failure =
        failed.is_some_and(|since| FAILURE_TIMEOUT <= crate::context::schedule::span(since, now));
    owner.is_paused = rotation::is_paused(&object.annotations);

    owner.is_pending = is_edited
        || record.synced != object.status.synced
        || object.annotations.contains_key(ROTATE)
        || owner.ready.is_some_and(|it| it.reason == DELAYED || it.reason == WAITING);
    // A refresh that only waits for a kept credential is part of that wait, which has a date.
    owner.is_pending &= record.kept_until.is_none() || owner.ready.is_none_or(|it| it.reason != WAITING);
    owner.shortfall = shortfall(object, record).filter(|_| !owner.is_pending);

    let mut status = Status::new(&owner, record);
    status.warnings.extend(record.left_valid().into_iter().flat_map(client_warnings));
    status
}

/// A warning for each program that logs in with a hand-made credential. It quotes nothing from the server.
fn client_warnings(generation: &Generation) -> impl Iterator<Item = ConsumerWarning> {
    let message = format!(
        "A program has logged in with the credential of generation {} after the restarts, so do not end that yet. \
         coffer rotate --status names the program.",
        generation.number
    );
    generation.clients.iter().map(move |it| ConsumerWarning::new(it.workload.clone(), message.clone()))
}

/// Whether an ExternalSecret with this `spec` refreshes when its annotations change. `coffer rotate` relies on that,
/// because its request is an annotation.
pub(super) fn follows_edits(spec: &Spec) -> bool {
    spec.is_periodic() || spec.refresh == RefreshPolicy::OnChange
}

/// Which leaked values the last emergency rotation has left valid. That counts until `coffer.dev/revoke` is removed, as
/// the next request does.
fn shortfall(object: &ExternalSecret, record: &Rotation) -> Option<Shortfall> {
    let Emergency { states, generations, mut unrevocable, has_hand_made } =
        Emergency::of(&object.annotations)?;
    let current = record.current()?;
    if generations.contains(&current.number) {
        return Some(Shortfall::StillDelivered);
    }

    let has_ended = |number: &u64| record.ended_leaks.contains(number) && current.restores != Some(*number);
    if !generations.is_empty() && generations.iter().all(has_ended) && record.hand_made.is_none() {
        return None;
    }

    let generated = current.credentials().unwrap_or_default();
    let mut in_target = current.states.iter().filter(|name| states.contains(name));
    if current.credentials().is_some() && in_target.any(|name| generated.states().all(|it| it != name)) {
        return Some(Shortfall::StillDelivered);
    }

    for foreign in record.previous().iter().filter(|it| it.has_foreign_credential()) {
        let name = format!("generation {}", foreign.number);
        if !unrevocable.contains(&name) {
            unrevocable.push(name);
        }
    }
    if !unrevocable.is_empty() {
        return Some(Shortfall::Unrecorded(unrevocable));
    }

    let spec = object.spec.as_deref().ok()?;
    let mut sources = unrevocable_sources(spec, &generated);
    // Beside a credential that Coffer revokes, a store usually has only settings such as the host.
    if !generations.is_empty() && spec.reads_stores() && !generated.entries.contains_key(STORES) {
        sources.push("the stores".to_owned());
    }
    let unissued = record.left_valid().map(|it| format!("generation {}, which it has not issued", it.number));
    // The first emergency of an ExternalSecret without a record cannot name the password, and so does not end it.
    let hand_made = record.hand_made.map(|it| match it.validity {
        Validity::Endable if !has_hand_made => format!("{it}, and which a second emergency ends"),
        _ => it.to_string(),
    });
    sources.extend(hand_made.or(unissued));
    // The spec may have lost the source of the leaked values.
    if sources.is_empty() {
        sources.extend(generations.iter().map(|number| format!("generation {number}")));
    }
    (!sources.is_empty()).then_some(Shortfall::Unrevocable(sources))
}

/// The sources that issue a value at each refresh, and whose values Coffer cannot revoke.
pub fn unrevocable_sources(spec: &Spec, credentials: &Credentials) -> Vec<String> {
    let has_state =
        |index: usize| credentials.entries.get(&index.to_string()).is_some_and(|it| !it.state.is_empty());
    let generators = spec.generators().filter(|(index, _)| !has_state(*index));
    let leases = credentials.entries.contains_key(STORES).then(|| "the leases of the stores".to_owned());
    generators.map(|(_, it)| format!("{}/{}", it.kind, it.name)).chain(leases).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_hand_made_credential_outlasts_an_emergency_and_its_clients_are_warned_of() {
        let metadata = json!({"name": "db", "annotations": {rotation::REVOKE: "second"}});
        let spec = json!({"secretStoreRef": {"name": "s"}, "dataFrom": [{"extract": {"key": "db"}}]});
        let object = ExternalSecret::parse(&json!({"metadata": metadata, "spec": spec})).unwrap();

        for has_original in [false, true] {
            let first = json!({"number": 1, "fate": "unused", "hasOriginal": has_original, "clients": [{}]});
            let generations = json!([first, {"number": 2, "fate": "revoked", "states": ["second"]},
                {"number": 3, "states": ["third"]}]);
            let record = serde_json::from_value(json!({"generations": generations})).unwrap();

            assert_eq!(shortfall(&object, &record).is_none(), has_original);
            assert_eq!(of(&object, &record, Timestamp::UNIX_EPOCH).warnings.is_empty(), has_original);
        }
    }
}
