//! The gauges of expiry and of rotations.

use std::sync::Arc;

use coffer_model::annotations::credentials::Leftover;
use coffer_model::annotations::rotation::{Fate, Rotation, Stage};
use coffer_model::rotation_status::Status;
use coffer_runtime::api::ObjectKey;
use coffer_runtime::metrics::{Family, Registry};
use coffer_types::time::Timestamp;

/// The labels that identify an object.
const OBJECT: &[&str] = &["name", "namespace"];

pub(crate) struct Gauges {
    expiry: Arc<Family>,
    stage: Arc<Family>,
    started: Arc<Family>,
    stuck: Arc<Family>,
    deadline: Arc<Family>,
    last_change: Arc<Family>,
    next: Arc<Family>,
    last_check: Arc<Family>,
    leftovers: Arc<Family>,
    held: Arc<Family>,
    abandoned: Arc<Family>,
}

impl Gauges {
    pub(crate) fn new(registry: &Registry) -> Self {
        let gauge = |name, help| registry.gauge(name, help, OBJECT);
        Self {
            expiry: gauge(
                "coffer_credential_expiry_timestamp_seconds",
                "When the first credential in the target of an ExternalSecret expires, unless it is renewed.",
            ),
            stage: registry.gauge(
                "coffer_rotation_stage",
                "1 for the first stage of an ExternalSecret's rotation that has not ended.",
                &["name", "namespace", "stage"],
            ),
            started: gauge("coffer_rotation_start_timestamp_seconds", "When an unfinished rotation began."),
            stuck: gauge("coffer_rotation_stuck", "1 while a rotation cannot end until a person acts."),
            deadline: gauge(
                "coffer_rotation_deadline_timestamp_seconds",
                "When a replaced credential that somebody may still hold reaches its maximum lifetime, or expires if its renewals fail.",
            ),
            last_change: gauge(
                "coffer_rotation_last_change_timestamp_seconds",
                "When the current credential of a rotating ExternalSecret was issued or replaced another.",
            ),
            next: gauge("coffer_rotation_next_timestamp_seconds", "When the next rotation is due."),
            last_check: gauge(
                "coffer_credential_last_check_timestamp_seconds",
                "When a periodic check of this process last logged in with the credentials in a target.",
            ),
            leftovers: registry.gauge(
                "coffer_credential_leftovers",
                "The logins on the server of a GeneratorState that are enabled for its namespace and have no record there.",
                &["name", "namespace", "overdue"],
            ),
            held: gauge(
                "coffer_credential_held",
                "1 while the replaced credential of a GeneratorState stays valid only because a running process or a copy may hold it.",
            ),
            abandoned: registry.gauge(
                "coffer_credential_abandoned_timestamp_seconds",
                "When the operator last gave up the record of a credential that may still be valid.",
                &[],
            ),
        }
    }

    pub(crate) fn set_leftovers(&self, state: &ObjectKey, leftovers: &[Leftover]) {
        for (label, is_overdue) in [("false", false), ("true", true)] {
            let count = leftovers.iter().filter(|it| it.overdue == is_overdue).count();
            self.leftovers.set(&[&state.name, &state.namespace, label], count as f64);
        }
    }

    pub(crate) fn forget_leftovers(&self, state: &ObjectKey) {
        self.leftovers.remove_starting_with(&[&state.name, &state.namespace]);
    }

    /// Sets whether only processes keep the credential of a GeneratorState valid. If not, it has no series.
    pub(crate) fn set_held(&self, state: &ObjectKey, is_held: bool) {
        let labels = [state.name.as_str(), &state.namespace];
        if is_held { self.held.set(&labels, 1.0) } else { self.held.remove_starting_with(&labels) }
    }

    pub(crate) fn abandoned(&self, now: Timestamp) {
        self.abandoned.set(&[], now.as_duration().as_secs_f64());
    }

    /// Sets the time of the last periodic login check of an ExternalSecret. `None` removes the series.
    pub(crate) fn set_last_check(&self, key: &ObjectKey, time: Option<Timestamp>) {
        let labels = [key.name.as_str(), &key.namespace];
        match time {
            Some(time) => self.last_check.set(&labels, time.as_duration().as_secs_f64()),
            None => self.last_check.remove_starting_with(&labels),
        }
    }

    /// Sets whether the rotation of an ExternalSecret needs a person. `None` removes the series.
    pub(crate) fn set_status(&self, key: &ObjectKey, status: Option<&Status>) {
        let labels = [key.name.as_str(), &key.namespace];
        match status {
            Some(status) => self.stuck.set(&labels, f64::from(status.needs_person())),
            None => self.stuck.remove_starting_with(&labels),
        }
    }

    /// Sets the gauges of an ExternalSecret's expiry, stage and rotation times. A series without a value is removed.
    pub(crate) fn set(&self, key: &ObjectKey, expires: Option<Timestamp>, record: Option<&Rotation>) {
        let labels = [key.name.as_str(), &key.namespace];
        let open = record.filter(|it| !matches!(it.stage, Stage::Issuing | Stage::Finished));
        // The wait of `coffer.dev/keep-for`, and the search after it, do not make a rotation slow.
        let working = open.filter(|it| it.stuck || !it.is_verified());
        let held = open.filter(|it| !it.is_verified() && !it.clear).into_iter().flat_map(Rotation::previous);
        let deadline = held
            .filter(|it| it.fate == Fate::Kept)
            .filter_map(|it| it.limit.filter(|_| it.lapsing.is_none()).or(it.expires))
            .min();

        let seconds = |time: Timestamp| time.as_duration().as_secs_f64();
        for (family, value) in [
            (&self.expiry, expires.map(seconds)),
            (&self.started, working.and_then(Rotation::started).map(seconds)),
            (&self.deadline, deadline.map(seconds)),
            (&self.last_change, record.and_then(|it| it.current()?.created()).map(seconds)),
            (&self.next, record.and_then(|it| it.next).map(seconds)),
        ] {
            match value {
                Some(value) => family.set(&labels, value),
                None => family.remove_starting_with(&labels),
            }
        }

        let Some(record) = record else { return self.stage.remove_starting_with(&labels) };
        for stage in Stage::ALL {
            self.stage.set(&[labels[0], labels[1], stage.name()], f64::from(stage == record.stage));
        }
    }
}
