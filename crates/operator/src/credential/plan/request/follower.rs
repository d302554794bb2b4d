//! Waits for the [`Receipt`] of one request, and says what it and the operator's [`Status`] mean for the caller.

use std::time::Duration;

use coffer_model::Object;
use coffer_model::annotations::credentials::FailedRevocation;
use coffer_model::annotations::receipt::{Receipt, RequestOutcome};
use coffer_model::annotations::rotation::{
    FORCE_SYNC, Generation, KEEP_FOR, RETIRE, ROTATE, Rotation, Stage,
};
use coffer_model::rotation_status::{Question, Shortfall, Status};
use coffer_model::secret::SecretMap;
use coffer_resolver::spec::ExternalSecret;
use coffer_types::time::Timestamp;

use super::Companion;
use super::coverage::Coverage;
use super::outcome::Outcome;
use super::pending::Pending;
use super::receipt;
use super::remainder::{Before, Remainder};
use crate::credential::plan::status;

/// The longest pause between two of the operator's searches.
const MAX_SEARCH_PAUSE: Duration = Duration::from_secs(300);
/// The time that the operator is allowed for one search for holders, and for storing its result.
const SEARCH_TIME: Duration = Duration::from_secs(30);

/// Follows one request of `coffer rotate` from its sending to its [`Outcome`].
pub struct Follower {
    request: Request,
    /// Whether the caller waits for the end of the rotation, and not only for the delivery.
    waits: bool,
    /// The target's values and the versions of its sources before the request.
    before: Before,
    /// The note of which generation the request has led to, and how far it has come. It is present once the companion
    /// reflects the request.
    receipt: Option<Receipt>,
    /// Whether a record has shown that `coffer.dev/retire` was removed, so that the companion is expected to go.
    is_leaving: bool,
}

/// What the caller of `coffer rotate` has requested.
enum Request {
    /// The caller only wants the status, and has sent no request. With `after`, it awaits a later generation than that
    /// one.
    Status {
        after: Option<u64>,
    },
    Rotation(SentRotation),
    /// The generation of this number is to be restored.
    Undo(u64),
}

/// What identifies a requested rotation: the state in which it was sent.
struct SentRotation {
    /// The `syncedResourceVersion` of the ExternalSecret.
    synced: String,
    /// The `force-sync` annotation, which the operator changes when it accepts a request.
    forced: Option<String>,
    /// The number of the generation that was current.
    replaced: u64,
    /// The GeneratorStates of the leaked credentials that an emergency rotation has yet to revoke.
    unrevoked: Vec<String>,
    /// The GeneratorStates of leaked leases that the operator had to create before it could revoke them.
    unrecorded: Vec<String>,
}

/// How far a request of `coffer rotate` has come.
#[derive(Clone)]
pub struct Progress {
    /// The rotation's record without its digests. It describes an earlier rotation until it reflects the request.
    pub rotation: Rotation,
    pub position: Position,
    pub remainder: Remainder,
    /// How the request has ended. `None` while the caller should wait.
    pub outcome: Option<Outcome>,
    /// Why the ExternalSecret is not ready, unless the obstacle says so.
    pub failure: Option<String>,
}

impl Progress {
    /// Makes the lack of an operator the obstacle, unless the request has ended anyway.
    pub fn note_missing_operator(&mut self, description: &str) {
        if matches!(self.outcome, None | Some(Outcome::Unfinished)) {
            self.position.obstacle = format!("{description} (last state: {})", self.position.obstacle);
        }
    }
}

/// The stage of a request of `coffer rotate`, and what that waits for.
#[derive(Clone, Default)]
pub struct Position {
    pub stage: Stage,
    /// What the stage waits for. The message can quote text from the cluster.
    pub obstacle: String,
    /// Whether the obstacle needs a person.
    pub is_stuck: bool,
    /// Whether the obstacle is one that every request meets.
    pub is_routine: bool,
}

impl Position {
    /// The position of the rotation in `record`.
    pub fn of(record: &Rotation) -> Self {
        Self {
            stage: record.stage,
            obstacle: record.obstacle.clone(),
            is_stuck: record.stuck,
            is_routine: false,
        }
    }

    /// The position of a request that `record` does not reflect yet.
    fn before_record(pending: &Pending, object: &ExternalSecret, record: &Rotation) -> Self {
        let obstacle = match (pending, record.kept_until) {
            (Pending::EarlierRotation(_), Some(end)) => format!(
                "the refresh waits for a credential that is kept until {end} at the latest; to go on, shorten {KEEP_FOR}"
            ),
            _ => pending.to_string(),
        };
        Self {
            stage: pending.stage(),
            obstacle,
            is_stuck: pending.is_blocked() && record.stuck_refresh == object.synced_version(None),
            is_routine: pending.is_routine(),
        }
    }
}

impl Follower {
    /// Follows the latest rotation of `object`, or the one that replaces the generation `after`.
    pub fn of_status(object: &ExternalSecret, after: Option<u64>, waits: bool) -> Self {
        let before = Before { versions: object.source_versions.clone(), ..Before::default() };
        Self::new(Request::Status { after }, before, waits)
    }

    /// Follows a request with this `coverage`. `object` and `record` are as they were before it was sent.
    pub fn of_request(
        object: &ExternalSecret,
        record: Option<&Rotation>,
        coverage: &Coverage,
        waits: bool,
    ) -> Self {
        if let Some(number) = coverage.restores {
            return Self::new(Request::Undo(number), Before::default(), waits);
        }
        let sent = SentRotation {
            synced: object.status.synced.clone(),
            forced: object.annotations.get(FORCE_SYNC).cloned(),
            // The operator takes the present values as the first generation.
            replaced: record.and_then(Rotation::current).map_or(1, |it| it.number),
            unrevoked: coverage.request().states,
            unrecorded: if coverage.emergency { coverage.unrecorded.clone() } else { Vec::new() },
        };
        let before = Before {
            data: coverage.values.clone(),
            versions: object.source_versions.clone(),
            ..Before::default()
        };
        Self::new(Request::Rotation(sent), before, waits)
    }

    fn new(request: Request, before: Before, waits: bool) -> Self {
        Self { request, waits, before, receipt: None, is_leaving: false }
    }

    /// The generation that the awaited rotation replaces, if that is known.
    pub fn replaced_generation(&self) -> Option<u64> {
        match &self.request {
            Request::Status { after } => *after,
            Request::Rotation(sent) => Some(sent.replaced),
            Request::Undo(_) => None,
        }
    }

    /// How long a caller that only waits, without a request of its own, lets [`Outcome::Stuck`] last before it gives
    /// up. A person may just have removed the cause, and the operator searches again after a tenth of the rotation's
    /// age.
    pub fn confirmation_time(&self, rotation: &Rotation, now: Timestamp) -> Duration {
        match rotation.current() {
            Some(current) if self.waits && self.is_status() => {
                let age = now.duration_since(current.delivered).unsigned_abs();
                (age / 10).min(MAX_SEARCH_PAUSE) + SEARCH_TIME
            }
            _ => Duration::ZERO,
        }
    }

    /// Whether an emergency waits for revocations, so that the caller has to call [`Self::note_states`].
    pub fn awaits_revocations(&self) -> bool {
        matches!(&self.request, Request::Rotation(sent) if self.receipt.is_some() && !sent.unrevoked.is_empty())
    }

    /// Notes which GeneratorStates still exist, and returns the failures of those that an emergency awaits.
    pub fn note_states(&mut self, states: &[Object]) -> Vec<(String, FailedRevocation)> {
        let Request::Rotation(SentRotation { unrevoked, .. }) = &mut self.request else { return Vec::new() };
        unrevoked.retain(|name| states.iter().any(|it| it.metadata.name.as_ref() == Some(name)));

        let failure = |state: &Object| {
            let name = state.metadata.name.clone().filter(|it| unrevoked.contains(it))?;
            Some((name, FailedRevocation::of(state)?))
        };
        states.iter().filter_map(failure).collect()
    }

    /// The values that the target had before the rotation, as far as they are known.
    pub fn earlier_values(&self) -> &SecretMap {
        &self.before.data
    }

    /// Works out how far the request has come. Read `object` before the `companion`, so that the record is no older
    /// than the status that it has to reflect.
    ///
    /// The request is that of a `coffer rotate` command, and the record is the rotation's progress in the companion.
    pub fn observe(&mut self, object: &ExternalSecret, companion: Option<&Companion>) -> Progress {
        // Work out what the rotation has left unchanged or unrevoked (the remainder). A caller that only asks for the
        // status has not seen the values from before, so they come from the companion.
        if let Some(companion) = companion.filter(|_| self.is_status()) {
            self.before.recall(companion);
        }
        let remainder = companion.and_then(|it| self.remainder(object, it)).unwrap_or_default();

        // After the removal of `coffer.dev/retire`, the record says `leaving`, and later the companion is deleted.
        let has_left = self.is_leaving && companion.is_none();
        let record = companion.map(|it| it.record.clone()).unwrap_or_default();
        self.is_leaving |= record.leaving;

        // The parts of the status that are used here do not depend on the time.
        let status = status::of(object, &record, Timestamp::UNIX_EPOCH);
        let rotation = record.without_digests();

        let has_undo_request = companion.is_some_and(|it| it.has_undo_request);
        // `pending` says why the record does not reflect the request yet. Until it does, it describes an earlier
        // rotation.
        let at_rest = self.at_rest(&rotation, &status).filter(|_| !has_undo_request);
        let pending = self.pending(object, &rotation, has_undo_request).filter(|_| at_rest.is_none());
        let position = match &pending {
            Some(pending) => Position::before_record(pending, object, &rotation),
            None => Position::of(&rotation),
        };

        // Decide whether the request has ended, and how. With `None`, the caller keeps waiting.
        let has_rotation_annotation =
            [ROTATE, RETIRE].iter().any(|name| object.annotations.contains_key(*name));
        let outcome = match &pending {
            _ if self.is_rejected(object) => Some(Outcome::Rejected),
            _ if has_left && !has_rotation_annotation => Some(Outcome::Left),
            _ if self.is_status() && rotation.generations.is_empty() && !has_rotation_annotation => {
                Some(Outcome::Dropped)
            }
            _ if at_rest.is_some() => at_rest,
            Some(_) if position.is_stuck => Some(stuck_or_halted(&rotation)),
            Some(_) => (self.is_status() && !self.waits).then_some(Outcome::Unfinished),
            // The record reflects the request. Its success is doubtful if the Secret may have no new credential.
            None => match self.once_recorded(object, &rotation, &status) {
                Some(
                    Outcome::Finished | Outcome::Delivered | Outcome::Shortfall(Shortfall::Unrevocable(_)),
                ) if remainder.is_doubtful => Some(Outcome::Doubtful),
                outcome => outcome,
            },
        };

        // Report a blocked sync separately, unless `position` already says why the request waits.
        let failure = Pending::of_sync(object).filter(|it| it.is_blocked() && pending.is_none());
        Progress { rotation, position, remainder, outcome, failure: failure.map(|it| it.to_string()) }
    }

    fn is_status(&self) -> bool {
        matches!(self.request, Request::Status { .. })
    }

    /// The outcome for a caller that only wants the present status of a ready Rotation, unless that has simply finished.
    fn at_rest(&self, rotation: &Rotation, status: &Status) -> Option<Outcome> {
        let is_query = matches!(self.request, Request::Status { after: None }) && !self.waits;
        let ready = status.holding("Ready").filter(|_| is_query)?;
        let restored = rotation.current()?.restores;

        let undo =
            restored.map(|it| format!("an undo has restored generation {it}, so do not revoke its value"));
        let rest = (status.is_paused() || rotation.stage != Stage::Finished).then(|| ready.message.clone());
        let notes = Vec::from_iter(undo.into_iter().chain(rest));
        (!notes.is_empty()).then(|| Outcome::AtRest(notes.join("; ")))
    }

    /// Whether the operator has removed the request without changing `force-sync`, and so without a refresh.
    fn is_rejected(&self, object: &ExternalSecret) -> bool {
        let Request::Rotation(sent) = &self.request else { return false };
        let is_taken = !object.annotations.contains_key(ROTATE);
        self.receipt.is_none() && is_taken && object.annotations.get(FORCE_SYNC) == sent.forced.as_ref()
    }

    /// What the current generation has left unchanged or unrevoked. `None` without a generation or a valid spec.
    fn remainder(&self, object: &ExternalSecret, companion: &Companion) -> Option<Remainder> {
        let previous = companion.record.previous();
        let mut credentials = companion.record.current()?.credentials().unwrap_or_default();
        // The restored values can be from before the spec had its generators.
        if matches!(self.request, Request::Undo(_)) {
            let undone = previous.last().and_then(Generation::credentials);
            credentials.entries.extend(undone.unwrap_or_default().entries);
        }

        let remainder = Remainder::new(object, &credentials, &self.before, &companion.values)?;
        Some(Remainder {
            has_foreign_credential: previous.iter().any(Generation::has_foreign_credential),
            ..remainder
        })
    }

    /// Why the record does not reflect the request yet.
    fn pending(
        &self,
        object: &ExternalSecret,
        rotation: &Rotation,
        has_undo_request: bool,
    ) -> Option<Pending> {
        if self.receipt.is_some() {
            return None;
        }
        if has_undo_request {
            return Some(Pending::Undo);
        }

        let unsynced = match &self.request {
            Request::Undo(_) => return None,
            Request::Status { after } => {
                let is_earlier = after.is_some() && rotation.current().map(|it| it.number) <= *after;
                // A refresh that waits for an unfinished rotation must not hide it.
                if !is_earlier && (Stage::Rolling..Stage::Finished).contains(&rotation.stage) {
                    return None;
                }
                Pending::of_sync(object)
            }
            Request::Rotation(_) if object.annotations.contains_key(ROTATE) => Some(Pending::Request),
            Request::Rotation(sent) if sent.synced == object.status.synced => {
                Pending::of_sync(object).or(Some(Pending::Sync))
            }
            Request::Rotation(_) => Pending::of_sync(object),
        };

        unsynced.or_else(|| Pending::of_record(object, rotation))
    }

    /// The operator's note of which generation this request has led to, and how far it has come. If the operator has
    /// stored none, this computes one by the same rule.
    fn receipt(&self, object: &ExternalSecret, rotation: &Rotation, status: &Status) -> Receipt {
        let id =
            self.receipt.as_ref().map_or_else(|| receipt::id(object).unwrap_or_default(), |it| it.id.clone());
        let replaced = match &self.request {
            Request::Rotation(sent) => {
                let is_own = |receipt: &&Receipt| receipt.id == id && receipt.generation.is_some();
                if let Some(recorded) = rotation.request.as_ref().filter(is_own) {
                    return recorded.clone();
                }
                sent.replaced
            }
            // Neither a status nor an undo causes a refresh, so each is about whichever generation it finds.
            Request::Status { .. } | Request::Undo(_) => 0,
        };

        let mut own = self.receipt.clone().unwrap_or_else(|| receipt::open(id, replaced));
        receipt::advance(&mut own, rotation, status);
        own
    }

    /// How the request of `coffer rotate` has ended, once the companion's record reflects it, or `None` if the caller
    /// should wait. The first arm that applies counts.
    ///
    /// A receipt here is the note of which generation the request has led to, and how far it has come.
    fn once_recorded(
        &mut self,
        object: &ExternalSecret,
        rotation: &Rotation,
        status: &Status,
    ) -> Option<Outcome> {
        let current = rotation.current()?;
        let is_first_look = self.receipt.is_none();
        let receipt = self.receipt(object, rotation, status);
        self.receipt = Some(receipt.clone());

        let is_finished = rotation.stage == Stage::Finished;
        let is_unchanged = receipt.outcome == RequestOutcome::Unchanged;
        let awaits_server = current.unaccepted.is_some() && !rotation.stuck && rotation.halt.is_empty();
        let is_in_a_generation =
            |name: &String| rotation.generations.iter().any(|it| it.states.contains(name));

        let outcome = match &self.request {
            // The awaited rotation has not happened: no later generation has come, or an undo was not carried out.
            Request::Status { after } if receipt.generation <= *after => Outcome::Dropped,
            Request::Undo(number) if is_first_look && current.restores != Some(*number) => {
                Outcome::UndoRefused
            }
            // An undo has taken the requested values back.
            _ if receipt.outcome == RequestOutcome::Undone => Outcome::Undone,

            // An emergency rotation fails if the target still has a leaked value, or a leaked lease has got no
            // GeneratorState to revoke it with. Otherwise it waits until the leaked credentials are revoked.
            _ if status.shortfall() == Some(&Shortfall::StillDelivered) => {
                Outcome::Shortfall(Shortfall::StillDelivered)
            }
            Request::Rotation(sent) if is_first_look && !sent.unrecorded.iter().all(is_in_a_generation) => {
                Outcome::LeaseUnrecorded
            }
            Request::Rotation(sent) if !sent.unrevoked.is_empty() => return None,
            // A server that takes its password from the target is about to end the leaked one.
            Request::Rotation(_) if status.shortfall().is_some() && awaits_server => return None,

            // There is no new value to follow: the refresh has changed nothing, or the last change was an undo or the
            // first delivery.
            Request::Rotation(_) if is_unchanged && rotation.stuck => stuck_or_halted(rotation),
            Request::Rotation(_) if is_unchanged => Outcome::Unchanged,
            Request::Status { .. } if is_finished && current.restores.is_some() => Outcome::Undone,
            Request::Status { .. }
                if is_finished && rotation.previous().is_empty() && !status.needs_person() =>
            {
                Outcome::NoEarlierValue
            }

            // The record shows the requested rotation, so the status decides. `Finishes` waits for the rotation's end,
            // `Ready` asks whether all is well now, and `Delivered` waits only for the new value.
            Request::Undo(_) if rotation.stuck => answer(Question::Finishes, rotation, status)?,
            // Where the operator only revokes, the restarts need a person.
            Request::Rotation(_) if rotation.stuck && rotation.leaving => Outcome::Stuck,
            _ if self.waits => answer(Question::Finishes, rotation, status)?,
            Request::Status { .. } => answer(Question::Ready, rotation, status)?,
            Request::Rotation(_) | Request::Undo(_) => answer(Question::Delivered, rotation, status)?,
        };
        Some(outcome)
    }
}

/// Turns the status's answer to `question`, such as whether the rotation has finished, into an outcome that names the
/// cause of a no. `None` if the answer is still open.
fn answer(question: Question, rotation: &Rotation, status: &Status) -> Option<Outcome> {
    Some(match status.answer(question)? {
        true if rotation.stage == Stage::Finished => Outcome::Finished,
        true if question == Question::Ready => Outcome::AtRest(status.holding("Ready")?.message.clone()),
        true => Outcome::Delivered,
        false if rotation.stuck || !rotation.halt.is_empty() => stuck_or_halted(rotation),
        false if !rotation.unconfirmed.is_empty() => Outcome::Unconfirmed,
        false => status.shortfall().cloned().map_or(Outcome::Unfinished, Outcome::Shortfall),
    })
}

fn stuck_or_halted(rotation: &Rotation) -> Outcome {
    if rotation.halt.is_empty() {
        return Outcome::Stuck;
    }
    Outcome::Halted { needs_eviction: rotation.halted_by().is_some_and(|it| it.kind == "StatefulSet") }
}

#[cfg(test)]
mod tests {
    use coffer_model::annotations::rotation::REVOKE;
    use coffer_model::rotation_status::Emergency;
    use serde_json::{Value as Json, json};

    use super::*;

    impl Follower {
        fn outcome(&mut self, object: &ExternalSecret, companion: Option<Companion>) -> Option<Outcome> {
            self.observe(object, companion.as_ref()).outcome
        }
    }

    /// An ExternalSecret whose request the operator has accepted.
    fn object(synced: bool, ready: &str) -> ExternalSecret {
        let status =
            json!({"conditions": [{"type": "Ready", "status": ready}], "syncedResourceVersion": "before"});
        let metadata = json!({"name": "db", "annotations": {FORCE_SYNC: "now"}});
        let mut object =
            ExternalSecret::parse(&json!({"metadata": metadata, "spec": {}, "status": status})).unwrap();
        if synced {
            object.status.synced = object.current();
        }
        object
    }

    fn companion(stage: &str, generations: Json) -> Option<Companion> {
        let record =
            json!({"synced": object(true, "True").status.synced, "stage": stage, "generations": generations});
        Some(Companion { record: serde_json::from_value(record).unwrap(), ..Companion::default() })
    }

    fn rotation(leaked: &[&str], waits: bool) -> Follower {
        let unrevoked = Vec::from_iter(leaked.iter().map(|it| (*it).to_owned()));
        let sent = SentRotation {
            synced: "before".to_owned(),
            forced: None,
            replaced: 1,
            unrecorded: unrevoked.clone(),
            unrevoked,
        };
        Follower::new(Request::Rotation(sent), Before::default(), waits)
    }

    fn status(after: Option<u64>, waits: bool) -> Follower {
        Follower::of_status(&object(true, "True"), after, waits)
    }

    #[test]
    fn only_the_stuck_refresh_of_this_request_ends_the_wait() {
        let failing = object(false, "False");
        for (version, expected) in
            [(failing.synced_version(None), Some(Outcome::Stuck)), ("earlier".to_owned(), None)]
        {
            let mut companion = companion("issuing", json!([{"number": 1}])).unwrap();
            companion.record.stuck = true;
            companion.record.stuck_refresh = version;
            assert_eq!(rotation(&[], true).outcome(&failing, Some(companion)), expected);
        }
    }

    #[test]
    fn an_unfinished_rotation_does_not_hide_a_failure() {
        for (ready, stage, is_added) in
            [("False", "verifying", true), ("True", "verifying", false), ("False", "finished", false)]
        {
            let companion = companion(stage, json!([{"number": 2}]));
            let progress = status(None, false).observe(&object(true, ready), companion.as_ref());
            assert_eq!(progress.failure.is_some(), is_added, "{ready} {stage}");
        }
    }

    #[test]
    fn the_end_of_an_earlier_rotation_does_not_end_the_wait() {
        let mut follower = rotation(&[], true);
        for object in [object(false, "True"), object(true, "False")] {
            let progress = follower.observe(&object, companion("finished", json!([{"number": 1}])).as_ref());
            assert_eq!((progress.position.stage, progress.outcome), (Stage::Issuing, None));
        }
        let synced = object(true, "True");
        assert_eq!(follower.outcome(&synced, None), None);
        assert_eq!(
            follower.outcome(&synced, companion("finished", json!([{"number": 2}]))),
            Some(Outcome::Finished)
        );
    }

    #[test]
    fn neither_an_unchanged_value_nor_an_undo_is_a_finished_rotation() {
        let synced = object(true, "True");
        let unchanged = rotation(&[], true).outcome(&synced, companion("finished", json!([{"number": 1}])));
        assert_eq!(unchanged, Some(Outcome::Unchanged));

        let mut follower = rotation(&[], true);
        assert_eq!(follower.outcome(&synced, companion("rolling", json!([{"number": 2}]))), None);
        let undone = follower.outcome(&synced, companion("finished", json!([{"number": 3, "restores": 1}])));
        assert_eq!(undone, Some(Outcome::Undone));
    }

    #[test]
    fn the_receipt_of_the_operator_counts_only_for_its_own_request() {
        // A scheduled refresh has delivered generation 2 between the command's read and its request.
        for (id, expected) in [("now", Outcome::Unchanged), ("earlier", Outcome::Finished)] {
            let mut companion = companion("finished", json!([{"number": 2}])).unwrap();
            let receipt = json!({"id": id, "replaced": 2, "generation": 2, "outcome": "Unchanged"});
            companion.record.request = serde_json::from_value(receipt).unwrap();
            assert_eq!(rotation(&[], true).outcome(&object(true, "True"), Some(companion)), Some(expected));
        }
    }

    #[test]
    fn an_emergency_lasts_until_the_revocation_even_without_a_wait() {
        let synced = object(true, "True");
        let record =
            |states: Json| companion("rolling", json!([{"number": 1, "states": states}, {"number": 2}]));

        let mut follower = rotation(&["old"], false);
        assert_eq!(follower.outcome(&synced, record(json!(["old"]))), None);
        assert!(follower.awaits_revocations());
        follower.note_states(&[]);
        assert_eq!(follower.outcome(&synced, record(json!(["old"]))), Some(Outcome::Delivered));

        assert_eq!(
            rotation(&["old"], true).outcome(&synced, record(json!([]))),
            Some(Outcome::LeaseUnrecorded)
        );
    }

    #[test]
    fn an_emergency_that_restarts_nothing_needs_a_person_even_without_a_wait() {
        let mut companion = companion("rolling", json!([{"number": 1}, {"number": 2}])).unwrap();
        (companion.record.stuck, companion.record.leaving) = (true, true);
        assert_eq!(
            rotation(&[], false).outcome(&object(true, "True"), Some(companion)),
            Some(Outcome::Stuck)
        );
    }

    #[test]
    fn a_status_knows_after_the_end_that_no_credential_was_replaced() {
        let spec = json!({"secretStoreRef": {"name": "s"}, "dataFrom": [{"extract": {"key": "db"}}]});
        let metadata = json!({"name": "db", "annotations": {FORCE_SYNC: "now"}});
        let mut synced = ExternalSecret::parse(&json!({"metadata": metadata, "spec": spec})).unwrap();
        synced.status = object(true, "True").status;
        synced.status.synced = synced.current();

        for (is_replaced, expected) in [(false, Outcome::Doubtful), (true, Outcome::Finished)] {
            let replaces = json!({"host": true, "password": is_replaced});
            let mut companion =
                companion("finished", json!([{"number": 1}, {"number": 2, "replaces": replaces}])).unwrap();
            companion.values =
                ["host", "password"].map(|key| (key.to_owned(), b"new".to_vec().into())).into();
            assert_eq!(status(None, true).outcome(&synced, Some(companion)), Some(expected));
        }
    }

    #[test]
    fn a_status_does_not_take_an_earlier_rotation_for_the_awaited_one() {
        for (is_synced, after, expected) in
            [(false, 2, None), (true, 2, Some(Outcome::Dropped)), (true, 1, Some(Outcome::Finished))]
        {
            let mut follower = status(Some(after), true);
            let record = companion("finished", json!([{"number": 1}, {"number": 2}]));
            assert_eq!(follower.outcome(&object(is_synced, "True"), record), expected);
            assert_eq!(follower.outcome(&object(is_synced, "True"), None), Some(Outcome::Dropped));
        }
    }

    #[test]
    fn a_status_repeats_what_an_emergency_could_not_revoke() {
        let holders = vec!["Deployment/web".to_owned()];
        for (unrevocable, expected) in [
            (holders.clone(), Outcome::Shortfall(Shortfall::Unrecorded(holders))),
            (Vec::new(), Outcome::Finished),
        ] {
            let mut request = Emergency::default();
            request.states.push("old".to_owned());
            request.unrevocable = unrevocable;

            let mut object = object(false, "True");
            object.annotations.insert(REVOKE.to_owned(), request.to_string());
            object.status.synced = object.current();
            assert_eq!(Emergency::of(&object.annotations), Some(request));

            let mut companion = companion("finished", json!([{"number": 1}, {"number": 2}])).unwrap();
            companion.record.synced = object.current();
            assert_eq!(status(None, true).outcome(&object, Some(companion)), Some(expected));
        }
    }

    #[test]
    fn a_status_is_no_success_after_an_undo_or_without_an_earlier_value() {
        for (generations, expected) in [
            (json!([{"number": 1}, {"number": 2}]), Outcome::Finished),
            (json!([{"number": 2}, {"number": 3, "restores": 1}]), Outcome::Undone),
            (json!([{"number": 1}]), Outcome::NoEarlierValue),
        ] {
            let outcome =
                status(None, true).outcome(&object(true, "True"), companion("finished", generations));
            assert_eq!(outcome, Some(expected));
        }
    }

    #[test]
    fn a_status_without_a_wait_succeeds_whenever_the_rotation_is_ready() {
        let synced = object(true, "True");
        let mut paused = object(true, "True");
        paused.annotations.insert("coffer.dev/paused".to_owned(), "true".to_owned());
        let rotated = json!([{"number": 1}, {"number": 2}]);
        let mut keeping = companion("retiring", rotated.clone());
        keeping.iter_mut().for_each(|it| it.record.kept_until = Some(Timestamp::UNIX_EPOCH));

        for (object, companion, expected) in [
            (&synced, companion("finished", json!([{"number": 2}, {"number": 3, "restores": 1}])), "an undo"),
            (&paused, companion("finished", rotated), "coffer.dev/paused"),
            (&synced, keeping, "until 1970"),
        ] {
            let outcome = status(None, false).observe(object, companion.as_ref()).outcome;
            assert!(matches!(&outcome, Some(Outcome::AtRest(it)) if it.contains(expected)), "{outcome:?}");
            let awaited = status(None, true).outcome(object, companion);
            assert!(matches!(awaited, None | Some(Outcome::Undone)), "{awaited:?}");
        }
    }

    #[test]
    fn only_a_failed_stateful_set_needs_an_eviction() {
        for (workload, halt, needs_eviction) in [
            (Some("StatefulSet/db"), "a pod crashes", true),
            (Some(""), "StatefulSet/db: it was deleted", false),
            // The records of 0.1.1.
            (None, "StatefulSet/db: pod db-0 crashes", true),
            (None, "Deployment/web: it awaits StatefulSet/db", false),
            (None, "no list", false),
        ] {
            let mut companion = companion("rolling", json!([{"number": 1}, {"number": 2}])).unwrap();
            companion.record.halt = halt.to_owned();
            companion.record.failed_workload = workload.map(str::to_owned);
            let outcome = status(None, false).outcome(&object(true, "True"), Some(companion));
            assert_eq!(outcome, Some(Outcome::Halted { needs_eviction }), "{halt}");
        }
    }

    #[test]
    fn an_undo_that_the_operator_drops_is_refused() {
        let mut follower = Follower::new(Request::Undo(1), Before::default(), true);
        let dropped = companion("finished", json!([{"number": 2}]));
        assert_eq!(follower.outcome(&object(true, "True"), dropped), Some(Outcome::UndoRefused));
    }
}
