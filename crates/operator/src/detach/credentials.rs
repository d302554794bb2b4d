//! Names the unfinished rotations, and the credentials that stay valid or expire once the operator is gone. Pure.
//!
//! It reports what the operator has recorded, and contacts no server.

use std::collections::BTreeSet;

use coffer_model::annotations::credentials::{Credential, Credentials};
use coffer_model::annotations::rotation::{self, ROTATE, Rotation, UNDO};
use coffer_resolver::EXTERNAL_SECRETS;
use coffer_runtime::api::{ObjectKey, SECRETS};
use coffer_types::time::{Timestamp, rfc3339};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::Outcome;
use super::observe::{Cluster, State, Target};
use super::own_secrets::Purpose;
use crate::credential::ledger::record::{Destination, GENERATOR_STATES};
use crate::leaving::{Entry, key_of};
use crate::push_record::object::PUSH_SECRETS;

pub(super) fn entries(cluster: &Cluster) -> Vec<Entry<Outcome>> {
    let mut entries = Vec::new();

    // A target names the credentials that it has. Each other GeneratorState stands for one that no target has.
    let mut delivered = BTreeSet::new();
    for Target { resource, metadata } in &cluster.targets {
        let key = key_of(metadata);
        for credential in Credentials::all(metadata).flat_map(|it| it.entries.into_values()) {
            let state = ObjectKey::new(&key.namespace, &credential.state);
            let finding = in_target(&credential, cluster.states.get(&state));
            entries.push(Entry::new(resource.kind, &key, finding));
            delivered.insert(state);
        }
    }
    for (key, state) in &cluster.states {
        let (kind, subject) = subject(key, state);
        let entry = |finding| Entry::new(kind, &subject, finding);
        entries.extend((!delivered.contains(key)).then(|| entry(outside_targets(cluster, key, state))));
        entries.extend(
            state
                .record
                .leftovers
                .iter()
                .map(|it| entry((Outcome::StaysValid, format!("the leftover {} on its server", it.name)))),
        );
    }

    let owners = BTreeSet::from_iter(cluster.states.values().map(|it| it.record.owner_uid()));
    for push in &cluster.pushes {
        let entry = |finding| Entry::new(PUSH_SECRETS.kind, &push.meta.key(), finding);
        if let Some((_, end)) = push.ledger.expiry().filter(|_| !owners.contains(push.meta.uid.as_str())) {
            entries.push(entry(until(Some(end), "the credential in its stores")));
        }
        if push.meta.is_deleting() {
            let what = "it is being deleted, but what it has pushed stays in its stores";
            entries.push(entry((Outcome::StaysValid, what.to_owned())));
        }
    }

    for object in cluster.external_secrets.values().filter(|it| it.annotations.contains_key(ROTATE)) {
        let finding = (Outcome::Unfinished, "a rotation has been requested".to_owned());
        entries.push(Entry::new(EXTERNAL_SECRETS.kind, &object.key, finding));
    }
    entries.extend(cluster.own_secrets.iter().flat_map(of_rotation));
    entries
}

/// What becomes of a `credential` that a target has. Its `state` knows of the renewals.
fn in_target(credential: &Credential, state: Option<&State>) -> (Outcome, String) {
    let term = state.and_then(|it| it.record.term).or(credential.term);
    let end = term.map(|it| it.expires).into_iter().chain(credential.changes).min();
    match state {
        Some(state) => until(end, &format!("its credential from {}", state.generator)),
        None => until(end, "its credential"),
    }
}

/// What becomes of the credential of a GeneratorState that no target names.
fn outside_targets(cluster: &Cluster, key: &ObjectKey, state: &State) -> (Outcome, String) {
    let State { record, generator, .. } = state;
    let what = match record.destination {
        _ if cluster.is_pushed(key) => format!("the credential from {generator} in its stores"),
        _ if record.is_original => "its original credential".to_owned(),
        // ESO does not record which credential a target has.
        None => format!("a credential from {generator} (GeneratorState/{})", key.name),
        Some(_) => {
            format!("a replaced or undelivered credential from {generator} (GeneratorState/{})", key.name)
        }
    };
    until(record.term.map(|it| it.expires), &what)
}

fn until(end: Option<Timestamp>, what: &str) -> (Outcome, String) {
    match end {
        Some(end) => (Outcome::Expires, format!("{what}, at {}", rfc3339(end))),
        None => (Outcome::StaysValid, what.to_owned()),
    }
}

/// The kind and the key of the object for which the credential of the GeneratorState `key` was issued.
fn subject<'a>(key: &ObjectKey, state: &'a State) -> (&'a str, ObjectKey) {
    let (kind, name) = match (&state.record.destination, &state.record.owner) {
        (Some(Destination::Secret(name)), _) => (SECRETS.kind, name),
        (Some(Destination::Object { kind, name, .. }), _) => (kind.as_str(), name),
        (_, Some((name, _))) => (state.owner_kind.as_str(), name),
        (_, None) => (GENERATOR_STATES.kind, &key.name),
    };
    (kind, ObjectKey::new(&key.namespace, name))
}

/// What one of Coffer's own Secrets shows about a rotation.
fn of_rotation(metadata: &ObjectMeta) -> Vec<Entry<Outcome>> {
    let key = key_of(metadata);
    let unfinished = |suffix: &str, why: String| {
        let owner = ObjectKey::new(&key.namespace, key.name.strip_suffix(suffix).unwrap_or(&key.name));
        Entry::new(EXTERNAL_SECRETS.kind, &owner, (Outcome::Unfinished, why))
    };
    let record = match (Purpose::of(metadata), Rotation::of(metadata)) {
        (Purpose::Companion, Some(record)) => record,
        (Purpose::Change, _) => {
            return vec![unfinished(".changing", "its password is being changed on the server".to_owned())];
        }
        _ => return Vec::new(),
    };

    let mut entries = Vec::new();
    let suffix = rotation::companion("");
    if !record.is_at_rest() {
        entries.push(unfinished(&suffix, format!("its rotation is in the stage {}", record.stage)));
    } else if metadata.annotations.as_ref().is_some_and(|it| it.contains_key(UNDO)) {
        entries.push(unfinished(&suffix, "an undo has been requested".to_owned()));
    }

    // These credentials have no GeneratorState.
    let unissued = record.left_valid().map(|_| "the credential from before Coffer's, which may still work");
    let hand_made = record.hand_made.map(|it| it.to_string()).or(unissued.map(str::to_owned));
    let unconfirmed =
        record.unconfirmed.iter().map(|it| format!("a credential whose revocation is unconfirmed ({it})"));
    let target = ObjectKey::new(&key.namespace, &record.target);
    let valid = hand_made.into_iter().chain(unconfirmed);
    entries.extend(valid.map(|what| Entry::new(SECRETS.kind, &target, (Outcome::StaysValid, what))));
    entries
}
