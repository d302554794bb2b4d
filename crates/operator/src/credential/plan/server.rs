//! What the surveys of the current credentials' servers mean for a rotation.
//!
//! If a restore of the server enables one of the last 20 revoked credentials again, it is revoked again. While a store
//! is the only source, the rotation stalls instead, because the store may deliver that credential. The list is in the
//! companion, so a renamed ExternalSecret loses it.

use std::sync::Arc;
use std::time::Duration;

use coffer_model::annotations::credentials::Credentials;
use coffer_model::annotations::server::{EmergencyObstacle, Revocation};
use coffer_types::time::Timestamp;
use serde_json::Value as Json;

use super::revocation::REVOCATION_LIMIT;
use super::scope::lost_record;
use super::when_unused::{Advance, RotationFacts};
use crate::context::schedule;
use crate::credential::ledger::Ledger;
use crate::credential::ledger::record::{self, Record};

/// A server that has not answered for less than this many seconds is no fault, unless a refresh fails too.
const SHORT_OUTAGE: i64 = 600;
/// The pause before a revocation that has had no effect is ordered again.
const REPEAT_PAUSE: Duration = Duration::from_secs(60);

/// The credentials that the target has from its generators.
fn generated<'a>(ledger: &'a Ledger, facts: &RotationFacts<'_>) -> Vec<(&'a String, &'a Arc<Record>)> {
    let named = facts.named.into_iter().flat_map(Credentials::states);
    named.filter_map(|name| ledger.records.get_key_value(name)).filter(|(_, it)| !it.is_copy).collect()
}

/// The GeneratorStates whose lists of their server's credentials count for a rotation: the target's generated ones, or
/// all kept ones if it has only values from stores.
fn surveyors<'a>(ledger: &'a Ledger, facts: &RotationFacts<'_>) -> Vec<(&'a String, &'a Arc<Record>)> {
    let mut surveyors = generated(ledger, facts);
    if surveyors.is_empty() {
        surveyors.extend(ledger.records.iter().filter(|(_, it)| !it.is_copy && it.deadline.is_none()));
    }
    surveyors
}

/// Whether a GeneratorState that is not a copy records the credential whose identifier on the server is `mark`.
fn is_recorded(ledger: &Ledger, mark: &Json) -> bool {
    ledger.records.values().any(|it| !it.is_copy && it.mark == record::mark(mark))
}

/// Notes which revoked credentials their server has enabled again, as after a restore. Returns the revocations to
/// repeat now, each with the name of the GeneratorState that has found it. Only the exact identifier counts, and only
/// in the record of the ExternalSecret that has revoked it. `coffer.dev/paused` holds all but the leaked ones, so that
/// a person can enable an old credential on purpose.
pub(super) fn returned(
    ledger: &Ledger,
    facts: &RotationFacts<'_>,
    next: &mut Advance,
    now: Timestamp,
) -> Vec<(String, Revocation)> {
    // Without a generator, a store may deliver the very credential that has returned, so that is only reported.
    let may_be_delivered = generated(ledger, facts).is_empty() || !facts.is_delivered;
    let surveyors = surveyors(ledger, facts);
    let mut due = Vec::new();
    next.record.revocations.retain(|it| it.owner == facts.object.uid);

    for revocation in &mut next.record.revocations {
        let surveyor =
            surveyors.iter().find(|(_, it)| it.leftovers.iter().any(|it| it.state == revocation.mark));
        let Some((surveyor, _)) = surveyor else {
            revocation.returned = None;
            revocation.repeated = None;
            continue;
        };
        next.wake.extend(revocation.returned.get_or_insert(now).checked_add(REVOCATION_LIMIT));
        next.wake.extend(now.checked_add(REPEAT_PAUSE));

        let is_held = may_be_delivered || facts.policy.is_paused && !revocation.leaked;
        let is_recent = revocation.repeated.is_some_and(|time| schedule::span(time, now) < REPEAT_PAUSE);
        if !is_held && !is_recent && !is_recorded(ledger, &revocation.mark) {
            revocation.repeated = Some(now);
            next.warnings.push((
                "RevokedAgain",
                format!("the server has enabled the revoked credential {} again", revocation.mark),
            ));
            due.push(((*surveyor).clone(), revocation.clone()));
        }
    }
    due
}

/// Why the current credential could not be replaced and revoked now if it leaked. That needs its GeneratorState, the
/// administrator's login, and room on the server for another credential.
pub(super) fn emergency_obstacle(
    ledger: &Ledger,
    facts: &RotationFacts<'_>,
    wake: &mut Vec<Timestamp>,
    now: Timestamp,
) -> Option<EmergencyObstacle> {
    if let Some(name) = facts.named.and_then(|named| lost_record(facts.object, named, &ledger.records)) {
        return Some(EmergencyObstacle::LostRecord(name.to_owned()));
    }
    for failure in surveyors(ledger, facts).into_iter().filter_map(|(_, it)| it.survey.failure.as_ref()) {
        let lasting = failure.since.saturating_add(SHORT_OUTAGE);
        if !failure.is_outage || facts.refreshes.failing.is_some() || lasting <= now.as_second() {
            return Some(EmergencyObstacle::Administrator(failure.message.clone()));
        }
        wake.extend(Timestamp::from_second(lasting));
    }
    let mut leftovers = generated(ledger, facts).into_iter().flat_map(|(_, it)| &it.leftovers);
    let leftover = leftovers.find(|it| it.takes_last_slot && !is_recorded(ledger, &it.state))?;
    Some(EmergencyObstacle::Leftover(leftover.name.clone()))
}
