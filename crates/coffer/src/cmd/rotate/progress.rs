//! Matches what the cluster shows with the command's request. The operator's [`Status`] then gives the result. Pure.

use std::time::Duration;

use coffer_model::annotations::rotation::{
    FORCE_SYNC, Generation, KEEP_FOR, RETIRE, ROTATE, Rotation, Stage,
};
use coffer_model::rotation_status::{Question, Shortfall, Status};
use coffer_operator::rotation_status;
use coffer_resolver::spec::ExternalSecret;
use coffer_types::time::Timestamp;
use serde::Serialize;

use super::remainder::{Before, Remainder};
use super::subject::{self, Companion, Pending};

/// The report of `rotate`.
#[derive(Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Progress {
    pub(super) namespace: String,
    pub(super) external_secret: String,
    #[serde(flatten)]
    pub(super) rotation: Rotation,
    #[serde(flatten)]
    pub(super) remainder: Remainder,
    /// Whether its obstacle is one that every request meets.
    #[serde(skip)]
    pub(super) is_routine: bool,
    /// Why the ExternalSecret is not ready, unless the obstacle says so.
    #[serde(skip)]
    pub(super) failure: Option<String>,
}

/// What the command has asked for.
pub(super) enum Request {
    /// Nothing. It has the values that the latest rotation replaces.
    Status(Before),
    /// A refresh.
    Rotation {
        /// The `syncedResourceVersion` before it.
        synced: String,
        /// The result of [`forced`] then.
        forced: Option<String>,
        /// The generation that was current then.
        replaced: u64,
        /// The GeneratorStates of an emergency that still exist.
        revoked: Vec<String>,
        /// Those of an emergency that the operator had to create first.
        unrecorded: Vec<String>,
        before: Before,
    },
    /// The generation of this number.
    Undo(u64),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Ending {
    Finished,
    /// Without a wait, that is enough.
    Delivered,
    Unfinished,
    Stuck,
    /// The refresh has found the values that the target had.
    Unchanged,
    /// The generation that a status awaits will not come.
    Dropped,
    /// The target has changed, but none of its credentials is known to have.
    Doubtful,
    /// An earlier value has returned since the request was carried out.
    Undone,
    Refused,
    /// A credential has ended without the confirmation of its server.
    Unconfirmed,
    /// The operator has seen no earlier value, so it has searched for none.
    Unknown,
    /// The operator has no record of a lease that an emergency names.
    Unrevoked,
    /// An emergency has done what it could.
    Shortfall(Shortfall),
    /// The last credential from before the removal of the annotation has ended, and so has the record.
    Left,
}

/// What the operator changes when it accepts a request.
pub(super) fn forced(object: &ExternalSecret) -> Option<&String> {
    object.annotations.get(FORCE_SYNC)
}

pub(super) struct Watcher {
    request: Request,
    waits: bool,
    /// The generation that the request has led to.
    accepted: Option<u64>,
    /// For a status, the generation that the awaited request replaces.
    after: Option<u64>,
    /// Whether the last record was that of an ExternalSecret whose annotation is gone.
    is_leaving: bool,
}

impl Watcher {
    pub(super) fn new(request: Request, waits: bool) -> Self {
        Self { request, waits, accepted: None, after: None, is_leaving: false }
    }

    pub(super) fn after(self, after: Option<u64>) -> Self {
        Self { after, ..self }
    }

    /// How long a wait that has sent no request doubts a stuck record. A person may just have removed the cause, and
    /// the operator searches again after a tenth of the rotation's age.
    pub(super) fn doubt(&self, rotation: &Rotation, now: Timestamp) -> Duration {
        let applies = self.waits && matches!(self.request, Request::Status(_)) && rotation.halt.is_empty();
        let age =
            rotation.current().filter(|_| applies).map(|it| now.duration_since(it.delivered).unsigned_abs());
        age.map_or(Duration::ZERO, |age| (age / 10).min(Duration::from_secs(300)) + Duration::from_secs(30))
    }

    /// The GeneratorStates that an emergency waits for. Remove those that have gone.
    pub(super) fn awaited(&mut self) -> Option<&mut Vec<String>> {
        match &mut self.request {
            Request::Rotation { revoked, .. } if self.accepted.is_some() && !revoked.is_empty() => {
                Some(revoked)
            }
            _ => None,
        }
    }

    /// Whether the operator has removed the request without causing a refresh.
    pub(super) fn is_rejected(&self, object: &ExternalSecret) -> bool {
        let Request::Rotation { forced: before, .. } = &self.request else { return false };
        self.accepted.is_none()
            && !object.annotations.contains_key(ROTATE)
            && forced(object) == before.as_ref()
    }

    pub(super) fn look(
        &mut self,
        object: &ExternalSecret,
        companion: Option<Companion>,
    ) -> (Progress, Option<Ending>) {
        let has_request = companion.as_ref().is_some_and(|it| it.has_request);
        if let (Request::Status(before), Some(companion)) = (&mut self.request, &companion) {
            before.recall(companion);
        }
        let remainder = companion.as_ref().and_then(|it| self.remainder(object, it)).unwrap_or_default();
        let has_left = self.is_leaving && companion.is_none();
        let record = companion.map(|it| it.record).unwrap_or_default();
        self.is_leaving |= record.leaving;
        // No answer depends on the time.
        let status = rotation_status::of(object, &record, Timestamp::UNIX_EPOCH);
        let mut rotation = record.without_digests();
        let pending = self.pending(object, &rotation, has_request).filter(|_| self.accepted.is_none());
        let is_requested = [ROTATE, RETIRE].iter().any(|name| object.annotations.contains_key(*name));
        let ending = match &pending {
            _ if has_left && !is_requested => Some(Ending::Left),
            _ if matches!(self.request, Request::Status(_))
                && rotation.generations.is_empty()
                && !is_requested =>
            {
                Some(Ending::Dropped)
            }
            Some(pending) => {
                let is_stuck = pending.is_blocked() && rotation.stuck_refresh == object.synced_version(None);
                (rotation.stage, rotation.obstacle, rotation.stuck) =
                    (pending.stage(), pending.to_string(), is_stuck);
                if let (Pending::EarlierRotation(_), Some(end)) = (pending, rotation.kept_until) {
                    rotation.obstacle = format!(
                        "the refresh waits for a credential that is kept until {end} at the latest; to go on, shorten {KEEP_FOR}"
                    );
                }
                let is_glance = matches!(self.request, Request::Status(_)) && !self.waits;
                is_stuck.then_some(Ending::Stuck).or(is_glance.then_some(Ending::Unfinished))
            }
            None => match self.ending(&rotation, &status) {
                Some(Ending::Finished | Ending::Delivered) if remainder.is_doubtful => Some(Ending::Doubtful),
                ending => ending,
            },
        };
        (
            Progress {
                namespace: object.key.namespace.clone(),
                external_secret: object.key.name.clone(),
                rotation,
                remainder,
                failure: subject::unsynced(object)
                    .filter(|it| it.is_blocked() && pending.is_none())
                    .map(|it| it.to_string()),
                is_routine: pending.is_some_and(|it| it.is_routine()),
            },
            ending,
        )
    }

    fn remainder(&self, object: &ExternalSecret, companion: &Companion) -> Option<Remainder> {
        let mut credentials = companion.record.current()?.credentials().unwrap_or_default();
        // The restored values can be from before the spec had its generators.
        if matches!(self.request, Request::Undo(_)) {
            let undone = companion.record.previous().last().and_then(Generation::credentials);
            credentials.entries.extend(undone.unwrap_or_default().entries);
        }
        let before = match &self.request {
            Request::Rotation { before, .. } | Request::Status(before) => before,
            Request::Undo(_) => &Before::default(),
        };
        let has_foreign_credential =
            companion.record.previous().iter().any(Generation::has_foreign_credential);
        Some(Remainder {
            has_foreign_credential,
            ..Remainder::new(object, &credentials, before, &companion.values)?
        })
    }

    fn ending(&mut self, rotation: &Rotation, status: &Status) -> Option<Ending> {
        let current = rotation.current()?;
        let is_first = self.accepted.is_none();
        let accepted = *self.accepted.get_or_insert(current.number);
        let is_recorded = |name: &String| rotation.generations.iter().any(|it| it.states.contains(name));
        let is_finished = rotation.stage == Stage::Finished;
        let shortfall = status.shortfall().cloned().map(Ending::Shortfall);

        // Whether the record shows the rotation that was asked for.
        let question = match &self.request {
            _ if Some(accepted) <= self.after => return Some(Ending::Dropped),
            Request::Undo(number) if is_first && current.restores != Some(*number) => {
                return Some(Ending::Refused);
            }
            _ if current.number < accepted || (accepted < current.number && current.restores.is_some()) => {
                return Some(Ending::Undone);
            }
            _ if status.shortfall() == Some(&Shortfall::StillDelivered) => return shortfall,
            Request::Rotation { unrecorded, .. } if is_first && !unrecorded.iter().all(is_recorded) => {
                return Some(Ending::Unrevoked);
            }
            Request::Rotation { revoked, .. } if !revoked.is_empty() => return None,
            Request::Rotation { replaced, .. } if accepted <= *replaced => {
                return Some(if rotation.stuck { Ending::Stuck } else { Ending::Unchanged });
            }
            Request::Status(_) if is_finished && current.restores.is_some() => return Some(Ending::Undone),
            Request::Status(_) if is_finished && rotation.previous().is_empty() => {
                return Some(Ending::Unknown);
            }
            Request::Undo(_) if rotation.stuck => Question::Finishes,
            _ if self.waits => Question::Finishes,
            Request::Status(_) => Question::Finished,
            _ => Question::Delivered,
        };
        Some(match status.answer(question)? {
            true if is_finished => Ending::Finished,
            true => Ending::Delivered,
            false if rotation.stuck || !rotation.halt.is_empty() => Ending::Stuck,
            false if !rotation.unconfirmed.is_empty() => Ending::Unconfirmed,
            false => shortfall.unwrap_or(Ending::Unfinished),
        })
    }

    /// Why the record does not reflect the request yet.
    fn pending(&self, object: &ExternalSecret, rotation: &Rotation, has_request: bool) -> Option<Pending> {
        let is_earlier = self.after.is_some() && rotation.current().map(|it| it.number) <= self.after;
        let unsynced = match &self.request {
            _ if has_request => return Some(Pending::Undo),
            Request::Undo(_) => return None,
            // A refresh that waits for an unfinished rotation must not hide it.
            Request::Status(_)
                if !is_earlier && (Stage::Rolling..Stage::Finished).contains(&rotation.stage) =>
            {
                return None;
            }
            Request::Rotation { .. } if object.annotations.contains_key(ROTATE) => Some(Pending::Request),
            Request::Rotation { synced, .. } if *synced == object.status.synced => {
                subject::unsynced(object).or(Some(Pending::Sync))
            }
            _ => subject::unsynced(object),
        };
        let is_recorded = rotation.synced == object.status.synced && Stage::Delivering < rotation.stage;
        let unrecorded = match rotation.stage {
            Stage::Delivering => Pending::Delivery(rotation.obstacle.clone()),
            _ => Pending::Record,
        };
        unsynced.or((!is_recorded).then_some(unrecorded))
    }
}

#[cfg(test)]
mod tests {
    use coffer_model::rotation_status::Emergency;
    use serde_json::{Value as Json, json};

    use super::*;

    fn object(synced: bool, ready: &str) -> ExternalSecret {
        let status =
            json!({"conditions": [{"type": "Ready", "status": ready}], "syncedResourceVersion": "before"});
        let mut object =
            ExternalSecret::parse(&json!({"metadata": {"name": "db"}, "spec": {}, "status": status}))
                .unwrap();
        if synced {
            object.status.synced = object.current();
        }
        object
    }

    fn companion(stage: &str, generations: Json) -> Option<Companion> {
        let record =
            json!({"synced": object(true, "True").status.synced, "stage": stage, "generations": generations});
        Some(Companion {
            record: serde_json::from_value(record).unwrap(),
            values: coffer_model::secret::SecretMap::new(),
            replaced: coffer_model::secret::SecretMap::new(),
            version: String::new(),
            has_request: false,
        })
    }

    fn rotation(revoked: &[&str]) -> Request {
        let revoked = Vec::from_iter(revoked.iter().map(|it| (*it).to_owned()));
        Request::Rotation {
            synced: "before".to_owned(),
            forced: None,
            replaced: 1,
            unrecorded: revoked.clone(),
            revoked,

            before: Before::default(),
        }
    }

    #[test]
    fn only_the_stuck_refresh_of_this_request_ends_the_wait() {
        let failing = object(false, "False");
        for (version, expected) in
            [(failing.synced_version(None), Some(Ending::Stuck)), ("earlier".to_owned(), None)]
        {
            let mut companion = companion("issuing", json!([{"number": 1}])).unwrap();
            (companion.record.stuck, companion.record.stuck_refresh) = (true, version);
            assert_eq!(Watcher::new(rotation(&[]), true).look(&failing, Some(companion)).1, expected);
        }
    }

    #[test]
    fn an_unfinished_rotation_does_not_hide_a_failure() {
        for (ready, stage, is_added) in
            [("False", "verifying", true), ("True", "verifying", false), ("False", "finished", false)]
        {
            let mut watcher = Watcher::new(Request::Status(Before::default()), false);
            let (progress, _) = watcher.look(&object(true, ready), companion(stage, json!([{"number": 2}])));
            assert_eq!(progress.failure.is_some(), is_added, "{ready} {stage}");
        }
    }

    #[test]
    fn the_end_of_an_earlier_rotation_does_not_end_the_wait() {
        let mut watcher = Watcher::new(rotation(&[]), true);
        for object in [object(false, "True"), object(true, "False")] {
            let (progress, ending) = watcher.look(&object, companion("finished", json!([{"number": 1}])));
            assert_eq!((progress.rotation.stage, ending), (Stage::Issuing, None));
        }
        assert_eq!(watcher.look(&object(true, "True"), None).1, None);
        assert_eq!(
            watcher.look(&object(true, "True"), companion("finished", json!([{"number": 2}]))).1,
            Some(Ending::Finished)
        );
    }

    #[test]
    fn neither_an_unchanged_value_nor_an_undo_is_a_finished_rotation() {
        let synced = object(true, "True");
        let unchanged =
            Watcher::new(rotation(&[]), true).look(&synced, companion("finished", json!([{"number": 1}])));
        assert_eq!(unchanged.1, Some(Ending::Unchanged));
        let mut watcher = Watcher::new(rotation(&[]), true);
        assert_eq!(watcher.look(&synced, companion("rolling", json!([{"number": 2}]))).1, None);
        let undone = watcher.look(&synced, companion("finished", json!([{"number": 3, "restores": 1}])));
        assert_eq!(undone.1, Some(Ending::Undone));
    }

    #[test]
    fn an_emergency_lasts_until_the_revocation_even_without_a_wait() {
        let (mut watcher, synced) = (Watcher::new(rotation(&["old"]), false), object(true, "True"));
        let record =
            |states: Json| companion("rolling", json!([{"number": 1, "states": states}, {"number": 2}]));
        assert_eq!(watcher.look(&synced, record(json!(["old"]))).1, None);
        watcher.awaited().unwrap().clear();
        assert_eq!(watcher.look(&synced, record(json!(["old"]))).1, Some(Ending::Delivered));
        assert_eq!(
            Watcher::new(rotation(&["old"]), true).look(&synced, record(json!([]))).1,
            Some(Ending::Unrevoked)
        );
    }

    #[test]
    fn a_status_knows_after_the_end_that_no_credential_was_replaced() {
        let spec = json!({"secretStoreRef": {"name": "s"}, "dataFrom": [{"extract": {"key": "db"}}]});
        let mut synced = ExternalSecret::parse(&json!({"metadata": {"name": "db"}, "spec": spec})).unwrap();
        synced.status = object(true, "True").status;
        synced.status.synced = synced.current();
        for (is_replaced, expected) in [(false, Ending::Doubtful), (true, Ending::Finished)] {
            let replaces = json!({"host": true, "password": is_replaced});
            let mut companion =
                companion("finished", json!([{"number": 1}, {"number": 2, "replaces": replaces}])).unwrap();
            companion.values =
                ["host", "password"].map(|key| (key.to_owned(), b"new".to_vec().into())).into();
            let seen = Watcher::new(Request::Status(Before::default()), true).look(&synced, Some(companion));
            assert_eq!(seen.1, Some(expected));
        }
    }

    #[test]
    fn a_status_does_not_take_an_earlier_rotation_for_the_awaited_one() {
        for (is_synced, after, expected) in
            [(false, 2, None), (true, 2, Some(Ending::Dropped)), (true, 1, Some(Ending::Finished))]
        {
            let mut watcher = Watcher::new(Request::Status(Before::default()), true).after(Some(after));
            let record = companion("finished", json!([{"number": 1}, {"number": 2}]));
            assert_eq!(watcher.look(&object(is_synced, "True"), record).1, expected);
            assert_eq!(watcher.look(&object(is_synced, "True"), None).1, Some(Ending::Dropped));
        }
    }

    #[test]
    fn a_status_repeats_what_an_emergency_could_not_revoke() {
        let holders = vec!["Deployment/web".to_owned()];
        for (unrevocable, expected) in [
            (holders.clone(), Ending::Shortfall(Shortfall::Unrecorded(holders))),
            (Vec::new(), Ending::Finished),
        ] {
            let mut object = object(false, "True");
            let mut asked = Emergency::default();
            asked.states.push("old".to_owned());
            asked.unrevocable = unrevocable;
            object
                .annotations
                .insert(coffer_model::annotations::rotation::REVOKE.to_owned(), asked.to_string());
            object.status.synced = object.current();
            assert_eq!(Emergency::of(&object.annotations), Some(asked));
            let mut companion = companion("finished", json!([{"number": 1}, {"number": 2}]));
            companion.iter_mut().for_each(|it| it.record.synced = object.current());
            let seen = Watcher::new(Request::Status(Before::default()), true).look(&object, companion);
            assert_eq!(seen.1, Some(expected));
        }
    }

    #[test]
    fn a_status_is_no_success_after_an_undo_or_without_an_earlier_value() {
        for (generations, expected) in [
            (json!([{"number": 1}, {"number": 2}]), Ending::Finished),
            (json!([{"number": 2}, {"number": 3, "restores": 1}]), Ending::Undone),
            (json!([{"number": 1}]), Ending::Unknown),
        ] {
            let seen = Watcher::new(Request::Status(Before::default()), true)
                .look(&object(true, "True"), companion("finished", generations));
            assert_eq!(seen.1, Some(expected));
        }
    }

    #[test]
    fn the_report_advises_no_revocation_of_a_restored_lease() {
        let credentials = json!({"entries": {"0": {"since": "2026-01-01T00:00:00Z", "state": "restored"}}});
        let annotations =
            json!({coffer_model::annotations::credentials::annotation("db"): credentials.to_string()});
        for fate in ["unused", "revoked"] {
            let generations = json!([{"number": 1, "fate": "unused", "annotations": annotations},
                {"number": 2, "fate": fate}, {"number": 3}]);
            let (progress, _) = Watcher::new(rotation(&[]), true)
                .look(&object(true, "True"), companion("finished", generations));
            let now = coffer_types::time::Timestamp::UNIX_EPOCH;
            let text = crate::print::rotate::report(&progress.rotation, Some(&progress.remainder), now);
            assert!(text.contains("from a backup or a clone") && !text.contains("you can revoke"), "{text}");
        }
    }

    #[test]
    fn an_undo_that_the_operator_drops_is_refused() {
        let dropped = companion("finished", json!([{"number": 2}]));
        assert_eq!(
            Watcher::new(Request::Undo(1), true).look(&object(true, "True"), dropped).1,
            Some(Ending::Refused)
        );
    }
}
