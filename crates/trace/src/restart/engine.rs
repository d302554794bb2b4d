//! Carries out one round of a rollout: it asks `stage` and `machine`, and does all the writes.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use coffer_runtime::api::{Api, ApiError, ObjectKey};
use coffer_types::time::Clock;
use parking_lot::Mutex;
use serde::de::IgnoredAny;
use serde_json::{Value as Json, json};

use super::admission::Skipped;
use super::lanes::Assessed;
use super::machine::{self, Lane, Order};
use super::member::Member;
use super::onset::Onsets;
use super::progress::Progress;
use super::record::{self, Attempt, Halt, Hold, Method, Pending, Record, Time};
use super::requirements::{self, Startable};
use super::stage::{self, Deferral, Hindrance, Rules, Stage};
use super::{Controller, RESTARTED_AT, exposure, halts, holds, lanes, progress, refusal, unverified};
use crate::cluster::kinds::PODS;
use crate::consumers::pod::Pod;
use crate::{Input, text};

const FIELD_MANAGER: &str = "coffer-restart";
/// How often a removed record is written again. `kubectl replace` removes it once, but an owner would never stop.
const RESTORES: usize = 3;
/// Seconds for which a workload is still examined after its automatic restart has succeeded.
const AFTERMATH: i64 = 300;

/// A workload after a round.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Status {
    Idle,
    /// With whether its pods may need evictions. In a dry run, it would have been started.
    Started(bool, Skipped),
    /// With a description, and whether Coffer has stale pods left to replace, by evictions or another restart.
    Rolling(String, bool),
    /// A request has failed for now, or the result of a write is unknown.
    Retrying(String),
    Deferred(Deferral),
    /// With the workload that goes first.
    Waiting(String),
    Halted(Halt),
    Failed(String),
    Stuck(Hindrance, String),
}

#[derive(Default)]
pub(super) struct Round {
    /// One for each member.
    pub(super) statuses: Vec<Status>,
    /// The final halts of automatic restarts.
    pub(super) halted: BTreeMap<Input, Halt>,
    /// Their provisional ones.
    pub(super) doubted: BTreeMap<Input, Halt>,
    /// That of a command.
    pub(super) stopped: Option<Halt>,
    /// The indexes of the members that were restarted or lost a pod, or may have.
    pub(super) moved: BTreeSet<usize>,
    /// Those of the members that can try a value without downtime, and will do so soon or were reverted.
    pub(super) scouts: BTreeSet<usize>,
    /// Whether a record could not be written.
    pub(super) is_unrecorded: bool,
}

pub(super) struct Engine {
    api: Api,
    clock: Arc<dyn Clock>,
    rules: Rules,
    /// The last record that was written or confirmed, by the workload's UID. An owner can remove the annotation.
    /// It comes with the number of times that it was written again.
    written: Mutex<HashMap<String, (Record, usize)>>,
    /// The halts that a workload's record lacks because a write has failed, by its UID.
    unwritten: Mutex<HashMap<String, BTreeMap<Input, Pending>>>,
    /// By the workload's UID.
    onsets: Mutex<HashMap<String, Onsets>>,
    /// The changes that its restarts have delivered, each with the end of the [`AFTERMATH`], by the workload's UID.
    delivered: Mutex<HashMap<String, BTreeMap<Input, i64>>>,
    /// By the monotonic clock.
    last_start: Mutex<Option<Duration>>,
    /// Of a command.
    last_halt: Mutex<Option<Halt>>,
    /// The [`machine::abandonments`] of a command's last round.
    abandonments: Mutex<Vec<Halt>>,
}

impl Engine {
    pub(super) fn new(api: Api, clock: Arc<dyn Clock>, rules: Rules) -> Self {
        Self {
            api,
            clock,
            rules,
            written: Mutex::default(),
            unwritten: Mutex::default(),
            onsets: Mutex::default(),
            delivered: Mutex::default(),
            last_start: Mutex::default(),
            last_halt: Mutex::default(),
            abandonments: Mutex::default(),
        }
    }

    /// Call this when a workload has been deleted.
    pub(super) fn forget(&self, uid: &str) {
        self.written.lock().remove(uid);
        self.unwritten.lock().remove(uid);
        self.onsets.lock().remove(uid);
        self.delivered.lock().remove(uid);
    }

    /// The changes on which the workload can still fail although its restart has succeeded.
    pub(super) fn aftermath(&self, member: &Member<'_>) -> BTreeSet<Input> {
        let (mut all, uid) = (self.delivered.lock(), &member.controller.uid);
        let mut own = all.remove(uid).unwrap_or_default();
        own.retain(|_, end| member.now < *end);
        let inputs = own.keys().cloned().collect();
        all.extend((!own.is_empty()).then(|| (uid.clone(), own)));
        inputs
    }

    /// All that is known of the workload's part in a rollout.
    pub(super) fn record(&self, controller: &Controller) -> Record {
        let mut record = self.written(controller);
        record.pending.extend(self.unwritten.lock().get(&controller.uid).cloned().unwrap_or_default());
        record
    }

    /// The workload's record, or the one that an owner or `kubectl rollout undo` has removed from it.
    fn written(&self, controller: &Controller) -> Record {
        let started = |record: &Record| record.attempt.as_ref().map(|it| it.started);
        let is_lost =
            |it: &&Record| controller.record.is_empty() || started(&controller.record) < started(it);
        self.written
            .lock()
            .get(&controller.uid)
            .map(|it| &it.0)
            .filter(is_lost)
            .unwrap_or(&controller.record)
            .clone()
    }

    /// What [`Self::advance`] would do if every restart succeeded.
    pub(super) async fn preview(&self, members: &[Member<'_>]) -> Round {
        let assessed = self.assess(members);
        let seats = lanes::seats(&self.rules, members, &assessed, None);
        let mut statuses = Vec::new();
        for ((member, seat), order) in members.iter().zip(&seats).zip(machine::decide(&seats, 0).orders) {
            statuses.push(match seat.stage {
                Stage::Due { method, .. } if !matches!(order, Order::Halt(_)) => {
                    let checked = requirements::check(self.api.client(), member, method).await;
                    checked.map_or_else(
                        |(hindrance, why)| Status::Stuck(hindrance, why),
                        |proof| Status::Started(false, proof.skipped),
                    )
                }
                _ => status(member, &seat.stage, order, None),
            });
        }
        Round { statuses, ..Round::default() }
    }

    pub(super) async fn advance(&self, members: &[Member<'_>]) -> Round {
        let assessed = self.assess(members);
        let is_gone = |halt: &Halt| {
            let mut running = members.iter().map(|it| it.controller).filter(|it| 0 < it.wanted);
            running.all(|it| it.name(self.rules.spans_namespaces) != halt.by)
        };
        let last_halt = self.last_halt.lock().clone().or(self.abandonments.lock().drain(..).find(is_gone));
        let mut seats = lanes::seats(&self.rules, members, &assessed, last_halt.as_ref());
        let (mut acted, mut unanswered, mut carried) = (BTreeMap::new(), BTreeMap::new(), Vec::new());
        // A workload that turns out to be stuck gives its place to the next.
        let plan = loop {
            let plan = machine::decide(&seats, self.rules.max_parallel);
            let Some(index) = plan.orders.iter().position(|it| matches!(it, Order::Start | Order::Evict))
            else {
                break plan;
            };
            let (member, seat) = (&members[index], &mut seats[index]);
            match self.act(member, &seat.stage, assessed[index].attempt.as_ref(), &mut carried).await {
                Ok(status) => {
                    if matches!(status, Status::Started(..)) {
                        (seat.restarted, seat.doubt) = (Some(member.now), None);
                    }
                    seat.stage = Stage::Rolling(String::new(), None);
                    acted.insert(index, status);
                }
                Err(Stage::Stuck(Hindrance::Unanswered, why)) => {
                    seat.stage.postpone();
                    unanswered.insert(index, Status::Retrying(why));
                }
                Err(stage) => seat.stage = stage,
            }
        };
        let (mut statuses, mut witnesses, mut spared) = (Vec::new(), BTreeMap::new(), BTreeMap::new());
        // A command keeps the namespaces that the holds of such a workload name.
        let mut is_unrecorded =
            self.rules.asked_at.is_some() && acted.values().any(|it| matches!(it, Status::Retrying(_)));
        let (moved, mut held) = (acted.keys().copied().collect(), 0);
        let cause = plan
            .halts
            .get(&Lane::Command)
            .and_then(|halt| Some((&members[seats.iter().position(|it| it.name == halt.by)?], halt)));
        let asked = members.iter().zip(&seats).filter(|_| self.rules.asked_at.is_some());
        let trials = Vec::from_iter(asked.filter_map(|(member, seat)| Some((member, seat.abandonment()?))));
        for (index, (member, order)) in members.iter().zip(plan.orders).enumerate() {
            let attempt = assessed[index].attempt.as_ref();
            if !acted.contains_key(&index) {
                let halts = halts::share(&plan.halts, &seats[index], &member.stale, &mut witnesses);
                let waits = matches!(seats[index].stage, Stage::Due { .. } | Stage::Stuck(..));
                let cause = cause.filter(|(_, it)| waits && (!it.provisional || held < halts::WITNESSES));
                let mut holds = cause.map(|(by, halt)| holds::of(member, by, halt)).unwrap_or_default();
                held += usize::from(!holds.is_empty());
                let trials = trials.iter().filter(|_| seats[index].is_exposed());
                for (input, hold) in trials.flat_map(|(by, halt)| holds::provisional(member, by, halt)) {
                    let keys = Vec::from_iter(hold.keys.iter().chain(hold.twins.keys()).cloned());
                    let count = spared.entry((input.clone(), keys)).or_insert(0);
                    if *count < halts::WITNESSES && !holds.contains_key(&input) {
                        *count += 1;
                        holds.insert(input, hold);
                    }
                }
                is_unrecorded |= !self.keep_record(member, &assessed[index], &halts, holds).await;
            }
            let known = acted.remove(&index).or(unanswered.remove(&index));
            statuses.push(known.unwrap_or_else(|| status(member, &seats[index].stage, order, attempt)));
        }
        let mut round = Round { statuses, moved, scouts: plan.scouts, is_unrecorded, ..Round::default() };
        *self.last_halt.lock() = plan.halts.get(&Lane::Command).cloned();
        *self.abandonments.lock() =
            self.rules.asked_at.map(|_| machine::abandonments(&seats)).unwrap_or_default();
        for (lane, halt) in plan.halts {
            match lane {
                Lane::Input(input) if halt.provisional => drop(round.doubted.insert(input.clone(), halt)),
                Lane::Input(input) => drop(round.halted.insert(input.clone(), halt)),
                Lane::Command => round.stopped = Some(halt).filter(|it| !it.provisional),
                Lane::Value(_) => {}
            }
        }
        round
    }

    fn assess<'a, 'm>(&self, members: &'m [Member<'a>]) -> Vec<Assessed<'a>> {
        let stale =
            |it: &'m Member<'a>| it.stale.iter().map(|input| (&it.controller.object.namespace, input));
        let lacked = BTreeSet::from_iter(members.iter().flat_map(stale));
        let values = |it: &'m Member<'a>| it.values.iter().filter(|(key, _)| it.stale.contains(&key.0));
        let lacked_values = BTreeSet::from_iter(members.iter().flat_map(values).map(|it| &it.1));
        let assess = |member: &Member<'a>| {
            let controller = member.controller;
            let matter = |it: &Input| {
                self.rules.awaits_all
                    || lacked.contains(&(&controller.object.namespace, it))
                    || member.values.iter().any(|(key, hash)| key.0 == *it && lacked_values.contains(hash))
            };
            let Record { attempt: last, pending, .. } = self.record(controller);
            let (stage, attempt) =
                stage::of(member, last.iter().chain(&member.undone).max_by_key(|it| it.started), &self.rules);
            // Nobody may be left to wait for it, but a late failure is still news, and lasts as long as its record.
            let mut watched = BTreeSet::new();
            if self.rules.asked_at.is_none() && matches!(stage, Stage::Idle) {
                for input in last.into_iter().flat_map(|it| it.inputs) {
                    let mut all = self.delivered.lock();
                    all.entry(controller.uid.clone()).or_default().insert(input, member.now + AFTERMATH);
                }
                watched = self.aftermath(member);
                watched.extend(pending.iter().filter(|it| it.1.delivered).map(|it| it.0.clone()));
            }
            let recorded = pending.into_iter().filter_map(|(input, it)| Some((input, it.halt?)));
            let halts = recorded.chain(member.inherited.clone()).collect();
            let mut onsets = self.onsets.lock().remove(&controller.uid).unwrap_or_default();
            // The old pods of a restart that is stuck stay, and can still get its values.
            let is_open = |input: &Input| {
                attempt
                    .as_ref()
                    .is_none_or(|it| matches!(stage, Stage::Stuck(..)) && it.inputs.contains(input))
            };
            let (exposed, exposure) =
                exposure::of(member, |it| is_open(it) && (matter(it) || watched.contains(it)), &mut onsets)
                    .unzip();
            self.onsets.lock().extend(onsets.into_next().map(|it| (controller.uid.clone(), it)));
            let is_mixed = exposure
                .as_ref()
                .is_some_and(|it| it.is_behind || it.attempt.inputs.iter().any(|it| member.is_mixed(it)));
            let stage = match (stage, exposed.filter(|_| attempt.is_none())) {
                // It has the value already, and only a restart shows whether that is the cause.
                (Stage::Due { method, deferral, .. }, Some(_)) if is_mixed => {
                    Stage::Due { method, is_repair: true, deferral }
                }
                (stage, exposed) => exposed.unwrap_or(stage),
            };
            Assessed { stage, attempt, exposure, halts }
        };
        members.iter().map(assess).collect()
    }

    /// Starts a restart or evicts a pod. An error is the stage of a workload that was not touched.
    ///
    /// `carried` has what the automatic restarts of this round deliver without being for it. No lane orders that, and
    /// only the next round sees those restarts, so a workload that may lack it waits until then.
    async fn act<'a>(
        &self,
        member: &Member<'_>,
        stage: &Stage<'a>,
        attempt: Option<&Attempt>,
        carried: &mut Vec<(Input, Time)>,
    ) -> Result<Status, Stage<'a>> {
        let check = async |method| {
            let checked = requirements::check(self.api.client(), member, method).await;
            checked.map_err(|(hindrance, why)| Stage::Stuck(hindrance, why))
        };
        let result = match *stage {
            Stage::Due { method, is_repair, .. } => {
                let later = || Stage::Due { method, is_repair, deferral: Some(Deferral::Moment) };
                let may_lack = |(input, Time(changed)): &(Input, Time)| {
                    member.has_use_of(input) && member.live().any(|pod| pod.created < *changed)
                };
                if !self.has_turn(false) || (!is_repair && carried.iter().any(may_lack)) {
                    return Err(later());
                }
                let proof = check(method).await?;
                let earlier = attempt.iter().flat_map(|it| &it.inputs);
                let inputs = member.lacked().chain(earlier).cloned().collect();
                let attempt = Attempt {
                    wanted: (method == Method::Eviction).then_some(member.controller.wanted),
                    versions: proof.versions(&inputs),
                    carried: proof.carried(&inputs),
                    ..Attempt::new(member.now, method, inputs)
                };
                if self.is_refused(&proof, member, &attempt).await {
                    return Err(Stage::Due { method, is_repair, deferral: Some(Deferral::Budget) });
                }
                if !self.has_turn(true) {
                    return Err(later());
                }
                let started = self
                    .start(&proof, member, lanes::record(&self.rules, member, Some(&attempt), None, None))
                    .await;
                // A workload that is refused in every round would otherwise take every turn.
                if started.as_ref().is_err_and(is_refusal) {
                    *self.last_start.lock() = None;
                } else if self.rules.asked_at.is_none() {
                    carried.extend(attempt.carried);
                }
                let has_work = method == Method::Eviction || progress::is_obstructed(member, member.now);
                started.map(|()| Status::Started(has_work, proof.skipped))
            }
            Stage::Rolling(ref state, Some(pod)) => {
                let proof = check(Method::Eviction).await?;
                let evicted = self.replace(&proof, member, attempt, pod).await;
                evicted.map(|()| Status::Rolling(format!("{state}; pod {} was evicted", pod.name), true))
            }
            _ => return Err(stage.clone()),
        };
        match result {
            Ok(status) => Ok(status),
            Err(error) if is_refusal(&error) => Err(Stage::Stuck(Hindrance::Rejected, error.message)),
            // The write may have happened, or somebody else's, so the workload keeps its place.
            Err(error) => Ok(Status::Retrying(error.message)),
        }
    }

    /// Whether a disruption budget would refuse the first eviction. Such a workload must not take the place of others.
    async fn is_refused(&self, proof: &Startable<'_>, member: &Member<'_>, attempt: &Attempt) -> bool {
        match progress::of(member, attempt, true) {
            Progress::Rolling(_, Some(pod)) if attempt.method == Method::Eviction => {
                self.evict(proof, pod, true).await.is_err_and(|error| error.code == 429)
            }
            _ => false,
        }
    }

    fn has_turn(&self, take: bool) -> bool {
        let (mut last, now) = (self.last_start.lock(), self.clock.monotonic());
        let is_free = last.is_none_or(|last| self.rules.interval <= now.saturating_sub(last));
        if is_free && take {
            *last = Some(now);
        }
        is_free
    }

    /// Returns whether it has succeeded. Until it does, the halts are kept in memory.
    async fn keep_record(
        &self,
        member: &Member<'_>,
        Assessed { attempt, exposure, .. }: &Assessed<'_>,
        halts: &BTreeMap<Lane<'_>, Halt>,
        holds: BTreeMap<Input, Hold>,
    ) -> bool {
        let controller = member.controller;
        let mut record = lanes::record(&self.rules, member, attempt.as_ref(), exposure.as_ref(), Some(halts));
        record.holds.extend(holds);
        let is_removed = controller.record.is_empty() && record == self.written(controller);
        let restores = self.written.lock().get(&controller.uid).map_or(0, |it| it.1);
        if member.unverified == controller.unverified
            && (record == controller.record || (is_removed && RESTORES <= restores))
        {
            self.remember(controller, record);
            return true;
        }
        let mut halted = record.pending.clone();
        let Err(error) = self.write(controller, record, unverified::patch(member, &BTreeSet::new())).await
        else {
            self.written
                .lock()
                .entry(controller.uid.clone())
                .and_modify(|it| it.1 += usize::from(is_removed));
            return true;
        };
        if !error.is_conflict() {
            tracing::warn!(workload = %controller.object, %error, "cannot record the progress of a restart");
        }
        halted.retain(|_, it| it.halt.is_some());
        self.unwritten.lock().insert(controller.uid.clone(), halted);
        false
    }

    /// An eviction that comes so late that its successor would miss the deadline is recorded first.
    async fn replace(
        &self,
        proof: &Startable<'_>,
        member: &Member<'_>,
        attempt: Option<&Attempt>,
        pod: &Pod,
    ) -> Result<(), ApiError> {
        let controller = member.controller;
        if let Some(attempt) = attempt.filter(|it| controller.deadline / 4 < progress::idle_time(member, it))
        {
            self.evict(proof, pod, true).await?;
            let attempt =
                Attempt { resumed: (member.now - attempt.started).try_into().ok(), ..attempt.clone() };
            self.write(controller, lanes::record(&self.rules, member, Some(&attempt), None, None), json!({}))
                .await?;
        }
        self.evict(proof, pod, false).await
    }

    /// The restart and its record are one write.
    async fn start(
        &self,
        proof: &Startable<'_>,
        member: &Member<'_>,
        record: Record,
    ) -> Result<(), ApiError> {
        let mut patch = unverified::patch(member, &proof.skipped.recreated);
        match record.attempt.as_ref().map(|it| (it.method, text::time(it.started))) {
            Some((Method::Template, time)) => {
                patch["spec"] = json!({"template": {"metadata": {"annotations": {RESTARTED_AT: time}}}});
            }
            Some((Method::RestartAt, time)) => patch["spec"] = json!({"restartAt": time}),
            Some((Method::Eviction, _)) | None => {}
        }
        self.write(proof.controller(), record, patch).await
    }

    async fn write(&self, controller: &Controller, record: Record, mut patch: Json) -> Result<(), ApiError> {
        let metadata = &mut patch["metadata"];
        metadata["uid"] = json!(controller.uid);
        metadata["resourceVersion"] = json!(controller.version);
        metadata["annotations"][record::ANNOTATION] = json!(record.text());
        self.api
            .merge_patch::<IgnoredAny>(&controller.resource, &controller.key(), "", &patch, FIELD_MANAGER)
            .await
            .map_err(|error| match is_refusal(&error) {
                true => ApiError { message: refusal::without_values(&error.message), ..error },
                false => error,
            })?;
        self.remember(controller, record);
        Ok(())
    }

    fn remember(&self, controller: &Controller, record: Record) {
        self.unwritten.lock().remove(&controller.uid);
        let mut written = self.written.lock();
        if record.is_empty() {
            written.remove(&controller.uid);
        } else if written.get(&controller.uid).is_none_or(|it| it.0 != record) {
            written.insert(controller.uid.clone(), (record, 0));
        }
    }

    async fn evict(&self, _: &Startable<'_>, pod: &Pod, dry_run: bool) -> Result<(), ApiError> {
        let key = ObjectKey::new(&pod.namespace, &pod.name);
        let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction",
            "metadata": {"namespace": pod.namespace, "name": pod.name},
            "deleteOptions": {"preconditions": {"uid": pod.uid}, "dryRun": dry_run.then_some(["All"])}});
        let result = self.api.create::<IgnoredAny>(&PODS, &key, "eviction", &eviction, FIELD_MANAGER).await;
        result.map(drop).map_err(|error| ApiError { message: format!("pod {}: {error}", pod.name), ..error })
    }
}

fn is_refusal(error: &ApiError) -> bool {
    matches!(error.code, 400 | 401 | 403 | 405 | 422)
}

fn status(member: &Member<'_>, stage: &Stage<'_>, order: Order, attempt: Option<&Attempt>) -> Status {
    match (stage, order) {
        (_, Order::Halt(halt)) => Status::Halted(halt),
        (_, Order::Wait(first)) => Status::Waiting(first),
        (_, Order::Spare(first)) => Status::Stuck(
            Hindrance::Blocked,
            format!(
                "a restart would stop all its pods for a value that has not worked yet, because the restart of \
                 {first} was reverted; replace a pod of {first}, or run coffer restart with --exclude {first}"
            ),
        ),
        (Stage::Idle, _) => Status::Idle,
        (Stage::Due { deferral, .. }, _) => Status::Deferred(deferral.unwrap_or(Deferral::Moment)),
        (Stage::Rolling(state, _), _) => {
            // Without a restart, nothing replaces the stale pods beside one that has got the change.
            let has_work = attempt.map_or(!member.stale.is_empty(), |attempt| {
                let is_newer =
                    |it: &Input| member.changes.get(it).is_some_and(|it| attempt.started <= it.changed);
                member.stale.iter().any(|it| attempt.method == Method::Eviction || is_newer(it))
                    || progress::is_obstructed(member, attempt.started)
            });
            Status::Rolling(state.clone(), has_work)
        }
        (Stage::Failed(why), _) => Status::Failed(why.clone()),
        (Stage::Stuck(hindrance, why), _) => Status::Stuck(*hindrance, why.clone()),
    }
}
