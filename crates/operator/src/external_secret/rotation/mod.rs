//! Retires the earlier credentials of an ExternalSecret once nobody holds them.
//!
//! A step runs inside the ExternalSecret's reconcile, so no refresh or undo comes between its reads and its writes.
//! `companion` keeps the values, `states` the GeneratorStates, `holder_search` gathers the evidence, and `machine`
//! advances the record.

mod companion;
mod forecast;
mod held;
mod history;
mod in_target;
mod machine;
mod request;
mod sessions;
mod states;
mod trail;
mod undo;

use std::collections::{BTreeMap, BTreeSet};

use coffer_model::annotations::credentials::{self, Credentials, Term};
use coffer_model::annotations::key_changes;
use coffer_model::annotations::login::Checked;
use coffer_model::annotations::rotation::{
    self, PAUSED, RETIRE, RETIRE_AFTER, REVOKE, Rotation, UNDO, Undone,
};
use coffer_model::secret::{Secret, SecretMap};
use coffer_resolver::managed::{self, Owned};
use coffer_resolver::spec::{ExternalSecret, Spec};
use coffer_runtime::api::{ApiError, Preconditions, SECRETS};
use coffer_runtime::events::Severity;
use coffer_runtime::queue::Urgency;
use coffer_types::time::{Timestamp, rfc3339};
use serde::de::IgnoredAny;

use self::companion::{Companion, Delivered};
pub(crate) use self::companion::{key as companion_key, request_digest, undo_in_force};
pub(super) use self::held::retire_after;
pub(super) use self::history::trigger;
use self::machine::Facts;
use self::states::{States, terms};
use super::controller::Controller;
use super::copies::Follower;
use super::holder_search::{Report, Visit, Visitor};
use super::machine::{REJECTED, has_reason};
use super::{failing, target};
use crate::api::denial::{is_denial, without_rendered_text};
use crate::context::shared::FIELD_MANAGER;
use crate::generated::provenance::{self, Provenance};
use crate::generator::Reserved;
use crate::holders::{Inquiry, Rotations};

const UNCOVERED: &str = "the operator's --rotation-namespaces does not include this namespace, and no --rotation-namespace-selector matches it";

/// The result of one step.
#[derive(Default)]
pub(super) struct Step {
    /// Those of the target.
    pub(super) credentials: Credentials,
    /// By the name of the GeneratorState.
    pub(super) terms: BTreeMap<String, Term>,
    pub(super) record: Option<Rotation>,
    /// The values that were undone, and that only a request delivers again.
    pub(super) undone: Option<Undone>,
    /// When it becomes urgent or stuck.
    pub(super) deadlines: Vec<Timestamp>,
    /// Why the values must not be replaced now.
    pub(super) hold: Option<String>,
    /// Whether the companion cannot be written. No event tells when it can.
    pub(super) is_blocked: bool,
    /// What pods may hold because a rotation is unfinished, even if the annotation is gone.
    pub(super) reserved: Reserved,
}

impl Controller {
    /// Only reads the terms.
    pub(super) async fn without_rotation(
        &self,
        object: &ExternalSecret,
        target: Option<Secret>,
    ) -> Result<Step, ApiError> {
        self.remember(object, |memory| memory.visit = None);
        let credentials =
            target.and_then(|it| Credentials::of(&it.metadata, &object.key.name)).unwrap_or_default();
        let renewed = credentials.entries.values().filter(|it| it.term.is_some_and(|term| !term.is_final()));
        let mut states = States::new();
        self.add_states(object, renewed.map(|it| it.state.clone()).collect(), &mut states).await?;
        Ok(Step { terms: terms(&states), credentials, ..Step::default() })
    }

    /// Without `is_traced`, it only keeps the record true until the last traced credential has ended.
    pub(super) async fn rotate(
        &self,
        object: &ExternalSecret,
        spec: &Spec,
        target: Option<Secret>,
        is_traced: bool,
    ) -> Result<Step, ApiError> {
        let key = companion_key(object);
        let existing = self.shared.api.get::<Secret>(&SECRETS, &key).await?;
        let has_record = target.as_ref().is_some_and(|it| Provenance::of(it, object).is_some());
        let case = Case { controller: self, object, spec, existing: existing.as_ref(), is_traced };
        let result = match existing.as_ref().map(Companion::read).transpose() {
            Ok(None) if !is_traced || !(object.is_bound() || has_record) => {
                if is_traced {
                    case.confirm(None, false, &mut States::new()).await?;
                }
                return self.without_rotation(object, target).await;
            }
            Ok(companion) => case.step(companion.unwrap_or_default(), target.clone()).await,
            Err(why) => Err(Failure::Lasting(why.to_owned())),
        };
        match result {
            Ok(step) => Ok(step),
            Err(Failure::Passing(error)) => Err(error),
            Err(Failure::Lasting(why)) => {
                let hold = format!("the present values cannot be kept in Secret {}: {why}", key.name);
                self.event(object, Severity::Warning, "RotationBlocked", &hold);
                let stored = existing.as_ref().and_then(|it| Companion::read(it).ok());
                // An undo outlasts the annotation, also if its record cannot be read or is not written yet.
                let is_undoing = existing.as_ref().is_some_and(|it| it.annotation(UNDO).is_some());
                let is_blocked = is_traced || is_undoing || stored.is_none();
                Ok(Step {
                    undone: stored.zip(target.as_ref()).and_then(|(it, target)| it.undone(target).cloned()),
                    hold: is_blocked.then_some(hold),
                    is_blocked,
                    reserved: Reserved::All,
                    ..self.without_rotation(object, target).await?
                })
            }
        }
    }
}

enum Failure {
    /// The next attempt may succeed.
    Passing(ApiError),
    Lasting(String),
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        if is_denial(&error) {
            Self::Lasting(without_rendered_text(&error.message))
        } else {
            Self::Passing(error)
        }
    }
}

struct Case<'a> {
    controller: &'a Controller,
    object: &'a ExternalSecret,
    spec: &'a Spec,
    /// The companion.
    existing: Option<&'a Secret>,
    is_traced: bool,
}

impl Case<'_> {
    async fn step(&self, mut companion: Companion, mut target: Option<Secret>) -> Result<Step, Failure> {
        let Self { controller, object, spec, .. } = *self;
        let before = companion.record.clone();
        self.count_restarts(&mut companion.record);
        let own = controller.remember(object, |memory| memory.own.clone());
        let is_delivered = object.is_bound()
            && target.as_ref().is_some_and(|it| {
                // No refresh renews the hash while an undo is in force.
                target::is_intact(object, spec, it, own.as_ref()) || companion.undone(it).is_some()
            });
        let mut request = self.existing.and_then(|it| it.annotation(UNDO));
        // The values of a predecessor or from a backup are about to be replaced, and pods may have them.
        let is_generated =
            |secret: &Secret| Provenance::of(secret, object).is_some_and(|it| it.is_in(secret));
        let is_followed = target.as_ref().is_some_and(|it| is_delivered || is_generated(it));
        if let Some(target) = target.as_mut().filter(|_| is_followed) {
            self.follow(&mut companion, target).await?;
            // The values that an undo replaces have to be stored first.
            let is_stored =
                companion.record.current().map(|it| it.number) == before.current().map(|it| it.number);
            if let Some(request) = request.take_if(|_| is_stored && is_delivered)
                && let Some(restored) = controller.undo(object, spec, (&companion, request), target).await?
            {
                *target = restored;
                self.follow(&mut companion, target).await?;
            }
        }
        if let Some(request) = self.existing.and_then(|it| it.annotation(UNDO)) {
            companion.note_undo(object, request);
        }
        let undone = target.as_ref().and_then(|it| companion.undone(it)).cloned();
        let credentials = target.as_ref().and_then(|it| Credentials::of(&it.metadata, &object.key.name));
        let mut states = self.states(&companion.record, credentials.as_ref()).await?;
        self.confirm(credentials.as_ref(), is_followed, &mut states).await.map_err(Failure::Passing)?;
        // A mistyped value is no request to forget the earlier values.
        let is_wanted = object.annotations.contains_key(RETIRE);
        if let Some(number) = companion.record.current().filter(|_| is_wanted).map(|it| it.number) {
            companion.record.begun = number;
        }
        let is_needed = states.values().any(|state| state.needs_values || state.term.is_some())
            || machine::is_unfinished(&companion.record)
            || undone.is_some();
        if !is_wanted && !is_needed {
            return self.end(credentials.unwrap_or_default()).await;
        }
        let issued = self.unlisted_values(&companion.record, &mut states).await.map_err(Failure::Passing)?;
        let mut report = self.report(&companion.record, &issued);
        if let Ok(report) = &mut report {
            Box::pin(self.await_sessions(&mut companion, report)).await.map_err(Failure::Passing)?;
        }
        let found_by_value =
            self.found_by_value(target.as_ref(), &companion, &states).await.map_err(Failure::Passing)?;
        let record = &mut companion.record;
        machine::retarget(record, object.target().name);
        record.synced.clone_from(&object.status.synced);
        record.isolated = controller.shared.is_isolated(&object.key.namespace);
        let waiting = controller.remember(object, |memory| memory.undelivered.as_ref().map(|it| it.states()));
        let waiting = waiting.unwrap_or_default();
        let in_use = credentials
            .as_ref()
            .map(|it| it.states().chain(waiting.iter().chain(&found_by_value).map(String::as_str)).collect());
        let named = self.emergency();
        let awaits_successor =
            credentials.iter().flat_map(Credentials::states).any(|name| named.contains(name));
        let is_running = report.is_ok() && !self.is_paused(record);
        let facts = Facts {
            states: &states,
            is_delivered,
            is_rejected: has_reason(&object.status, REJECTED),
            in_use,
            emergency: if awaits_successor { BTreeSet::new() } else { named },
            report: report.as_ref().map_err(String::as_str),
            retire_after: retire_after(&object.annotations).unwrap_or_default().filter(|_| is_running),
            now: controller.shared.clock.now(),
        };
        let orders = machine::advance(record, &facts);
        // Nothing is retired before a delivery, so a refresh that waited for that would wait for ever.
        let may_wait = self.is_traced && is_delivered && !awaits_successor;
        let hold = (may_wait && machine::is_full(record))
            .then(|| format!("{} credentials are valid already, and {}", machine::MAX_LIVE, record.obstacle));
        let refresh = (controller.remember(object, |memory| memory.failing.clone()), hold.is_some());
        let stuck_from = failing::note(object, (&before, record), refresh, controller.shared.clock.now());
        self.update_history(&before, record);
        record.next = forecast::next_issue(
            (object, spec),
            &credentials.clone().unwrap_or_default(),
            &terms(&states),
            controller.last_refresh(object),
        );
        self.store(&mut companion, request).await?;
        self.announce(&before, &companion.record);
        for (number, time) in orders.deadlines.warnings {
            let text = format!(
                "{RETIRE_AFTER} revokes generation {number} at {}, whoever holds it: {}",
                rfc3339(time),
                companion.record.obstacle
            );
            controller.event(object, Severity::Warning, "RevocationScheduled", text);
        }
        for (name, proof) in orders.retire {
            self.retire(&name, proof).await.map_err(Failure::Passing)?;
        }
        self.visit(Some(&companion.record).filter(|_| orders.search && is_running), &issued);
        Ok(Step {
            credentials: credentials.unwrap_or_default(),
            terms: terms(&states),
            deadlines: machine::urgency(&companion.record)
                .into_iter()
                .chain(stuck_from)
                .chain(orders.deadlines.next)
                .collect(),
            reserved: Reserved::States(machine::unsettled(&companion.record)),
            record: Some(companion.record),
            undone,
            hold,
            is_blocked: false,
        })
    }

    /// An emergency goes on until nobody has a value that it has revoked.
    fn is_paused(&self, record: &Rotation) -> bool {
        let mut open =
            record.previous().iter().filter(|it| record.verified <= it.number).flat_map(|it| &it.states);
        rotation::is_paused(&self.object.annotations)
            && !open.any(|it| self.emergency().contains(it.as_str()))
    }

    fn emergency(&self) -> BTreeSet<&str> {
        let names = self.object.annotations.get(REVOKE).filter(|_| self.is_traced);
        names.into_iter().flat_map(|names| names.split(',')).map(str::trim).collect()
    }

    /// Records the values of `target` in `companion`, and makes the target name its credentials and its companion.
    async fn follow(&self, companion: &mut Companion, target: &mut Secret) -> Result<(), Failure> {
        let (shared, name) = (&self.controller.shared, &self.object.key.name);
        let provenance = Provenance::of(target, self.object).filter(|it| it.is_in(target));
        let keys = provenance.map(|it| it.keys().iter().cloned().collect());
        let keys = keys.unwrap_or_else(|| self.written_keys(companion, target));
        let values = target.data.iter().filter(|(key, _)| keys.contains(*key));
        let values: SecretMap = values.map(|(key, value)| (key.clone(), value.clone())).collect();
        let current = companion.record.current().filter(|it| companion.values(it) == Some(&values));
        let remembered = current.and_then(rotation::Generation::credentials);
        let found = Credentials::of(&target.metadata, name);
        let mut states = Vec::new();
        if let Some(mut record) = found.clone().or(remembered) {
            record.companion = companion_key(self.object).name;
            if found.as_ref() != Some(&record) {
                let mut wanted = target.clone();
                record.write(&mut wanted.metadata, name);
                if shared.settings.record_key_changes {
                    key_changes::record(target, &mut wanted, shared.clock.now());
                }
                let manager = managed::field_manager(self.object, Some(target));
                *target = shared.api.update(&SECRETS, &self.object.target(), &wanted, &manager).await?;
            }
            for (key, credential) in record.entries.iter().filter(|(_, it)| !it.state.is_empty()) {
                let is_known =
                    companion.record.generations.iter().any(|it| it.states.contains(&credential.state));
                if is_known || self.is_recorded(key, credential).await? {
                    states.push(credential.state.clone());
                }
            }
        }
        let carried =
            self.carried_over(&companion.record, &values, &states).await.map_err(Failure::Passing)?;
        states.extend(carried);
        let names = [provenance::annotation(self.object), credentials::annotation(name)];
        let annotations =
            names.into_iter().filter_map(|name| Some((target.annotation(&name)?.to_owned(), name)));
        let annotations = annotations.map(|(text, name)| (name, text)).collect();
        let checked = Checked::of(&target.metadata);
        companion.follow(Delivered { values, states, annotations, checked }, shared.clock.now());
        Ok(())
    }

    /// The keys of a target without a provenance. One that a person has added is no new value.
    fn written_keys(&self, companion: &Companion, target: &Secret) -> BTreeSet<String> {
        let mut keys = managed::own_keys(self.object, self.spec, target);
        let written = Owned::of(self.object, target).data;
        if let Some(known) = companion.current_values().filter(|_| !written.is_empty()) {
            keys.retain(|key| written.contains(key) || known.contains_key(key));
        }
        keys
    }

    fn rotations(&self) -> Result<&Rotations, String> {
        match self.controller.shared.rotations_in(&self.object.key.namespace) {
            _ if !self.is_traced => Err(format!("the annotation {RETIRE} was removed or is invalid")),
            Some(rotations) => Ok(rotations),
            None => Err(UNCOVERED.to_owned()),
        }
    }

    fn subject(&self, record: &Rotation, issued: &[SecretMap]) -> Option<(u64, Inquiry)> {
        let (current, emergency) = (record.current()?, self.emergency());
        let now = self.controller.shared.clock.now();
        let inquiry = Inquiry {
            secret: self.object.target(),
            since: current.delivered,
            known: Vec::new(),
            issued: issued.to_vec(),
            is_deleted: false,
            is_cut_over: current.cut_over,
            rereads_files: rotation::rereads_files(&self.object.annotations),
            is_urgent: machine::urgency(record).is_some_and(|time| time <= now)
                || record
                    .previous()
                    .iter()
                    .flat_map(|it| &it.states)
                    .any(|it| emergency.contains(it.as_str())),
        };
        Some((current.number, inquiry))
    }

    /// The findings about the current generation. A task for another one is ended.
    fn report(&self, record: &Rotation, issued: &[SecretMap]) -> Result<Report, String> {
        self.rotations()?;
        if self.is_paused(record) {
            return Ok(Report {
                obstacle: format!("the annotation {PAUSED} pauses it"),
                ..Report::default()
            });
        }
        let subject = self.subject(record, issued);
        let now = self.controller.shared.clock.monotonic();
        Ok(self.controller.remember(self.object, |memory| {
            let visit = memory.visit.as_ref().filter(|it| Some(&it.subject) == subject.as_ref());
            visit.and_then(|visit| visit.report(now)).unwrap_or_else(|| {
                memory.visit = None;
                Report::waiting()
            })
        }))
    }

    /// Keeps a task running for `record`, or for nothing.
    fn visit(&self, record: Option<&Rotation>, issued: &[SecretMap]) {
        let Self { controller, object, .. } = *self;
        let (Some((record, subject)), Ok(rotations)) =
            (record.and_then(|it| Some((it, self.subject(it, issued)?))), self.rotations())
        else {
            return controller.remember(object, |memory| memory.visit = None);
        };
        if controller.remember(object, |memory| memory.visit.is_some()) {
            return;
        }
        let replaces_values = !record.previous().is_empty() || !issued.is_empty();
        let visitor = Visitor {
            follower: replaces_values.then(|| Follower::new(controller.shared.clone())),
            inspection: rotations
                .holders
                .inspect(Inquiry { known: record.holders.clone(), ..subject.1.clone() }),
            clock: controller.shared.clock.clone(),
            settling_time: rotations.settling_time,
            halt: Some(record.halt.clone()).filter(|halt| !halt.is_empty() && !subject.1.is_urgent),
        };
        let (queue, key, lane) = (controller.queue.clone(), object.key.clone(), object.lane());
        let (mut idle, stop) = (controller.shared.idle.subscribe(), controller.watches.stop.clone());
        let interruption = async move { drop(stop.run_until_cancelled(idle.wait_for(|idle| *idle)).await) };
        let visit = Visit::start(
            subject,
            visitor,
            controller.shared.recorder.clone(),
            move || queue.add(key.clone(), lane, Urgency::Fresh),
            interruption,
        );
        controller.remember(object, |memory| memory.visit = Some(Box::new(visit)));
    }

    /// Writes the companion if it differs. `request` is an undo that still waits.
    async fn store(&self, companion: &mut Companion, request: Option<&str>) -> Result<(), Failure> {
        let mut wanted =
            companion.write(self.object, self.existing).map_err(|why| Failure::Lasting(why.to_owned()))?;
        crate::internal::label(&mut wanted, &self.controller.shared.own_labels_for(self.object));
        if request.is_none() {
            wanted.metadata.annotations.get_or_insert_default().remove(UNDO);
        }
        let (api, key) = (&self.controller.shared.api, companion_key(self.object));
        let _: IgnoredAny = match self.existing {
            Some(existing) if *existing == wanted => return Ok(()),
            Some(_) => api.update(&SECRETS, &key, &wanted, FIELD_MANAGER).await?,
            None => api.create(&SECRETS, &key, "", &wanted, FIELD_MANAGER).await?,
        };
        Ok(())
    }

    /// Deletes the companion of an ExternalSecret that has no use for one any more.
    async fn end(&self, credentials: Credentials) -> Result<Step, Failure> {
        self.visit(None, &[]);
        let resource_version = self.existing.map(Secret::resource_version).unwrap_or_default();
        let (api, key) = (&self.controller.shared.api, companion_key(self.object));
        api.delete(&SECRETS, &key, Preconditions { uid: "", resource_version }).await?;
        Ok(Step { credentials, ..Step::default() })
    }
}
