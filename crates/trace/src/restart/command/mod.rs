//! A rollout that somebody asks for. It repeats rounds until nothing is left for it to do.

mod failures;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coffer_lang::label_selector::LabelSelector;
use coffer_model::ObjectRef;
use coffer_runtime::api::{Api, ApiError, ObjectKey};
use coffer_types::time::Timestamp;
use futures::future::BoxFuture;
use kube::{Client, Error};
use serde::Serialize;

use self::failures::Failures;
pub(super) use self::failures::failures;
use super::besides;
use super::engine::{Engine, Status};
use super::layers::{Keys, Layers};
use super::member::{self, Member};
use super::plan::{self, Planner};
use super::record::{Attempt, KeyChange};
use super::reloader::Choice;
use super::stage::{Deferral, Hindrance, Rules};
use super::tried::{self, Comparisons, Tried};
use super::{Action, Report, Step, holds, progress, unverified};
use crate::cluster::object::{Object, filled};
use crate::cluster::{Inventory, kinds, list};
use crate::consumers::Evaluator;
use crate::consumers::pod::Pod;
use crate::consumers::uses::Use;
use crate::gather::Subject;
use crate::target::{self, Target};
use crate::{Input, InputKind, Options, SearchResult, Verdict, text};

/// The rounds for which an object that cannot be read holds all restarts.
const RETRIES: usize = 30;
/// The shortest pause between two rounds.
const PAUSE: Duration = Duration::from_secs(1);
/// The rounds after the end of a rollout that repeat a failed write of a record, or a failed read of a tried value.
const REWRITES: u32 = 3;
/// The time for which requests may fail, or a disruption budget may refuse, before the rollout ends.
const PATIENCE: Duration = Duration::from_secs(300);
/// Seconds for which a wait goes on after the grace period of an old pod has ended.
const TERMINATION: i64 = 60;

/// What [`roll`] restarts, and how.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Request {
    /// The namespace, or "" for all.
    pub namespace: String,
    /// The Secrets and ConfigMaps. With `None`, every Secret that a selected workload uses.
    pub inputs: Option<Vec<Input>>,
    /// The ExternalSecrets that were named for them. Each that is not ready is a problem.
    pub external_secrets: Vec<String>,
    /// Selects workloads by their labels.
    pub selector: Option<LabelSelector>,
    /// The workloads to leave alone. Each has to exist, or to have left a failure on record.
    pub excluded: Vec<Target>,
    /// Whether pods are evicted where their controller does not replace them.
    pub evict: bool,
    /// The workloads that may roll at once, or 0 for all.
    pub max_parallel: usize,
    /// How long the first new pod of each workload has to stay ready.
    pub probation: Duration,
    /// Whether the last restarts are awaited too.
    pub wait: bool,
    /// The limit of the whole rollout. Each workload has its own deadline in any case.
    pub timeout: Option<Duration>,
    /// Whether nothing is written.
    pub dry_run: bool,
    /// With an earlier time, it continues that request, and repeats no restart that was reverted since.
    pub asked_at: Option<Timestamp>,
    /// Whether a workload outside its restart window is left for a later rollout.
    pub keeps_windows: bool,
}

impl Default for Request {
    fn default() -> Self {
        Self {
            namespace: String::new(),
            inputs: Some(Vec::new()),
            external_secrets: Vec::new(),
            selector: None,
            excluded: Vec::new(),
            evict: false,
            max_parallel: 1,
            probation: progress::PROBATION,
            wait: false,
            timeout: None,
            dry_run: false,
            asked_at: None,
            keeps_windows: false,
        }
    }
}

/// The result of [`roll`].
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct Reports {
    /// The worst verdict of `items`.
    pub verdict: Verdict,
    /// One for each namespace, by name. A problem that prevented the rollout has the request's namespace.
    pub items: Vec<Report>,
    /// Whether new pods have failed, or their workload was stopped before they had worked. A refused write is neither.
    #[serde(skip)]
    pub has_failed: bool,
    /// The workloads whose failure has kept others from their restart. In one namespace, they can be excluded.
    #[serde(skip)]
    pub culprits: Vec<Target>,
}

impl Reports {
    fn new(items: Vec<Report>) -> Self {
        let verdict = items.iter().map(|it| it.verdict).max().unwrap_or(Verdict::Current);
        Self { verdict, items, has_failed: false, culprits: Vec::new() }
    }

    fn refusal(namespace: &str, problem: String) -> Self {
        Self::new(vec![Report::new(namespace, Vec::new(), vec![problem])])
    }
}

/// Restarts the workloads that hold a stale key. While it waits, `progress` receives a line for each step.
///
/// # Errors
/// If the first request for a Secret or ConfigMap fails. Nothing has been restarted then.
pub fn roll<'a>(
    client: &'a Client,
    request: &'a Request,
    options: &'a Options,
    progress: &'a mut (dyn FnMut(&str) + Send),
) -> BoxFuture<'a, Result<Reports, Error>> {
    Box::pin(async move {
        let command = Command { client, request, options };
        match command.scope().await {
            Ok(scope) => command.run(scope, progress).await,
            Err(problem) => Ok(Reports::refusal(&request.namespace, problem)),
        }
    })
}

struct Command<'a> {
    client: &'a Client,
    request: &'a Request,
    options: &'a Options,
}

/// The inputs of each namespace.
type Scope = BTreeMap<String, BTreeSet<Input>>;

/// One namespace in one round.
struct Evidence {
    namespace: String,
    subjects: Vec<(Input, Subject)>,
    /// Describes the named ExternalSecrets that are not ready.
    unsynced: Vec<String>,
    inventory: Inventory,
    /// For [`Member::layers`].
    layers: Arc<Keys>,
}

impl Evidence {
    fn named(&self) -> (&str, &[(Input, Subject)]) {
        (&self.namespace, &self.subjects)
    }
}

/// What is known so far.
#[derive(Default)]
struct Tally {
    /// The last rounds in a row that could not read an object.
    unread: usize,
    /// The steps as they stand if the rollout ends now, by namespace.
    steps: BTreeMap<String, BTreeMap<ObjectRef, Step>>,
    problems: BTreeMap<String, Vec<String>>,
    /// The reason for each restart of this rollout.
    started: BTreeMap<ObjectRef, String>,
    /// Those of the latest round.
    statuses: BTreeMap<ObjectRef, Status>,
    /// As in [`Reports`], for the latest round.
    culprits: BTreeSet<String>,
    /// Whether a workload that was in trouble has been reverted, deleted or scaled down.
    is_stopped: bool,
    compared: Comparisons,
}

impl Command<'_> {
    async fn inventory(&self, namespace: &str) -> Inventory {
        Inventory::with_all_uses()
            .fill(self.client, &*self.options.clock, namespace, kinds::RESTARTABLE)
            .await
    }

    fn selects(&self, inventory: &Inventory, workload: &ObjectRef) -> bool {
        let labels = inventory.controllers.get(workload).map(|it| &it.labels);
        let matches = |it: &LabelSelector| {
            labels.is_some_and(|labels| it.matches_with(|key| labels.get(key).map(String::as_str)))
        };
        self.request.selector.as_ref().is_none_or(matches) && !self.excludes(workload)
    }

    fn excludes(&self, workload: &ObjectRef) -> bool {
        self.request.excluded.iter().any(|it| it.is(workload))
    }

    async fn scope(&self) -> Result<Scope, String> {
        let Request { namespace, inputs, excluded, selector, .. } = self.request;
        let named = inputs.as_ref().filter(|_| !namespace.is_empty());
        let named = named.map(|inputs| Scope::from([(namespace.clone(), inputs.iter().cloned().collect())]));
        if let Some(scope) = named.as_ref().filter(|_| excluded.is_empty() && selector.is_none()) {
            return Ok(scope.clone());
        }
        let inventory = self.inventory(namespace).await;
        complete(&inventory)?;
        let workloads = || inventory.controllers.keys().chain(inventory.pods.iter().map(|pod| &pod.workload));
        let failed = Vec::from_iter(inventory.controllers.values().flat_map(holds::recorded).map(|it| it.2));
        let is_known = |it: &Target| workloads().chain(&failed).any(|workload| it.is(workload));
        if let Some(absent) = excluded.iter().find(|it| !is_known(it)) {
            return Err(format!("the excluded workload {absent} does not exist, so nothing was restarted"));
        }
        if selector.is_some() && !workloads().any(|it| self.selects(&inventory, it)) {
            return Err(
                "the selector matches no workload; it applies to a workload's own labels, not its pods'"
                    .to_owned(),
            );
        }
        let mut scope = Scope::new();
        for pod in
            inventory.pods.iter().filter(|pod| !pod.finished && self.selects(&inventory, &pod.workload))
        {
            let wanted =
                |it: &Input| inputs.as_ref().map_or(it.kind == InputKind::Secret, |all| all.contains(it));
            for input in pod.uses.iter().map(|usage| usage.input()).filter(wanted) {
                scope.entry(pod.namespace.clone()).or_default().insert(input);
            }
        }
        match inputs.iter().flatten().find(|it| !scope.values().any(|used| used.contains(it))) {
            Some(unused) if named.is_none() => Err(format!("no pod uses {unused}, so nothing was restarted")),
            _ => Ok(named.unwrap_or(scope)),
        }
    }

    async fn run(&self, mut scope: Scope, progress: &mut (dyn FnMut(&str) + Send)) -> Result<Reports, Error> {
        let (request, clock) = (self.request, &self.options.clock);
        let (begun, mut evidence) = (clock.monotonic(), self.gather(&scope).await?);
        if let Some((it, problem)) = evidence.iter().find_map(|it| Some((it, complete(&it.inventory).err()?)))
        {
            return Ok(Reports::refusal(&it.namespace, problem));
        }
        let asked_at = evidence.iter().map(|it| it.inventory.now.as_second()).min().or(Some(0));
        let rules = Rules {
            asked_at: request.asked_at.map(Timestamp::as_second).or(asked_at),
            keeps_windows: request.keeps_windows,
            spans_namespaces: request.namespace.is_empty(),
            awaits_all: request.wait && request.inputs.is_some(),
            evict: request.evict,
            max_parallel: request.max_parallel,
            ..Rules::default()
        };
        let engine = Engine::new(Api::new(self.client.clone()), clock.clone(), rules);
        let (mut tally, mut shown, mut unhindered) = (Tally::default(), BTreeMap::new(), begun);
        let (mut error, mut round_began, mut rewrites) = (None, begun, 0);
        let end = loop {
            if error.is_none() {
                let is_settled = self.round(&engine, &evidence, &mut tally).await;
                if request.dry_run || !tally.continues(request.wait) {
                    // The next command depends on the records, and a controller's own update can get in their way.
                    if is_settled || rewrites == REWRITES {
                        break None;
                    }
                    rewrites += 1;
                }
                let open = tally.statuses.iter().filter(|(_, it)| **it != Status::Idle);
                let open: BTreeSet<_> = open.filter_map(|(it, _)| it.namespace.as_ref()).collect();
                scope.retain(|namespace, _| !is_settled || open.contains(namespace));
                self.show(&tally, &mut shown, progress);
            }
            let now = clock.monotonic();
            if error.is_none() && !tally.is_hindered() {
                unhindered = now;
            } else if PATIENCE <= now.saturating_sub(unhindered) {
                break Some(format!(
                    "gave up after {} without progress",
                    text::span(PATIENCE.as_secs().cast_signed())
                ));
            }
            let left = request
                .timeout
                .map_or(Duration::MAX, |limit| limit.saturating_sub(now.saturating_sub(begun)));
            let next = async {
                // A round lists pods, so a slow one is followed by a longer pause.
                clock.sleep(PAUSE.max(now.saturating_sub(round_began))).await;
                round_began = clock.monotonic();
                let evidence = self.gather(&scope).await.map_err(|error| ApiError::from(error).message)?;
                evidence.iter().try_for_each(|it| complete(&it.inventory)).map(|()| evidence)
            };
            let result: Result<_, String> = tokio::select! {
                result = next => result,
                () = clock.sleep(left), if request.timeout.is_some() => break Some("the time ran out".to_owned()),
            };
            let previous = std::mem::replace(&mut error, result.map(|new| evidence = new).err());
            error
                .iter()
                .filter(|it| previous.as_ref() != Some(it))
                .for_each(|it| progress(&format!("retrying: {it}")));
        };
        if !shown.is_empty() {
            self.show(&tally, &mut shown, progress);
        }
        if let (Some(why), Some(namespace)) = (end, scope.into_keys().next()) {
            tally.cut_short();
            let cause = error.map(|error| format!(": {error}")).unwrap_or_default();
            tally
                .problems
                .entry(namespace)
                .or_default()
                .push(format!("the rollout is unfinished, because {why}{cause}"));
        }
        let has_failed =
            tally.is_stopped || tally.statuses.values().any(|it| matches!(it, Status::Failed(_)));
        let report = |(namespace, steps): (String, BTreeMap<_, Step>)| {
            Report::new(
                &namespace,
                steps.into_values().collect(),
                tally.problems.remove(&namespace).unwrap_or_default(),
            )
        };
        let culprits = tally.culprits.into_iter().flat_map(|it| target::parse(&[it])).flatten().collect();
        Ok(Reports { has_failed, culprits, ..Reports::new(tally.steps.into_iter().map(report).collect()) })
    }

    /// The inputs are read first, so that the inventory's time is later than their changes.
    async fn gather(&self, scope: &Scope) -> Result<Vec<Evidence>, Error> {
        let mut all = Vec::new();
        for (namespace, inputs) in scope {
            let (unsynced, mut subjects) = (self.unsynced(namespace).await?, Vec::new());
            for input in inputs {
                let key = ObjectKey::new(namespace, &input.name);
                subjects.push((input.clone(), Subject::read_as(self.client, input.kind, key, None).await?));
            }
            let inventory = self.inventory(namespace).await;
            let layers = layers(&inventory, inputs).read(self.client, namespace).await?;
            all.push(Evidence { namespace: namespace.clone(), subjects, unsynced, inventory, layers });
        }
        Ok(all)
    }

    async fn unsynced(&self, namespace: &str) -> Result<Vec<String>, Error> {
        let mut problems = Vec::new();
        for name in &self.request.external_secrets {
            let path = kinds::EXTERNAL_SECRETS.path(namespace, name, "");
            let why = match list::get::<Object>(self.client, &path).await {
                Ok(object) if object.condition("Ready")["status"] == "True" => continue,
                Ok(object) => {
                    let ready = object.condition("Ready");
                    filled(&ready["message"])
                        .or(filled(&ready["reason"]))
                        .unwrap_or("never synced")
                        .to_owned()
                }
                Err(Error::Api(status)) if status.code == 404 => "it was deleted".to_owned(),
                Err(error) => return Err(error),
            };
            problems
                .push(format!("ExternalSecret/{name} is not ready, so its Secret may be outdated: {why}"));
        }
        Ok(problems)
    }

    /// Returns whether every workload has its record, and no transient error has left a value in doubt.
    async fn round(&self, engine: &Engine, evidence: &[Evidence], tally: &mut Tally) -> bool {
        if self.request.dry_run {
            tally.started.clear();
        }
        let (mut members, failures) = (Vec::new(), self.failures(evidence, &mut tally.compared).await);
        for evidence in evidence {
            members.extend(self.survey(evidence, &failures, tally).await);
        }
        let is_unread = besides::fill(self.client, &mut members).await.is_err();
        tally.unread = if is_unread { tally.unread + 1 } else { 0 };
        // After that, the check before a restart reports the error.
        if (1..=RETRIES).contains(&tally.unread) {
            members.iter_mut().for_each(|member| member.is_early = true);
        }
        let mut round = if self.request.dry_run {
            engine.preview(&members).await
        } else {
            engine.advance(&members).await
        };
        tally.statuses.clear();
        tally.culprits.clear();
        for (member, status) in members.iter().zip(&mut round.statuses) {
            // Somebody has rolled it back because of the value, so evictions are no remedy.
            if let (Status::Stuck(Hindrance::Reverted, _), Some(halt)) = (&status, &round.stopped)
                && halt.by == member.controller.name(self.request.namespace.is_empty())
            {
                *status = Status::Failed(format!("it was rolled back before it had worked: {}", halt.reason));
            }
        }
        if let Some(halt) =
            round.stopped.filter(|_| !round.statuses.iter().any(|it| matches!(it, Status::Failed(_))))
        {
            let problem = format!("the restart of {} ended before it had worked: {}", halt.by, halt.reason);
            tally.problems.values_mut().take(1).for_each(|problems| problems.push(problem.clone()));
            tally.is_stopped = true;
        }
        let futile = plan::futile(&members, &round.statuses, tally.is_stopped);
        for (index, (member, status)) in members.iter().zip(round.statuses).enumerate() {
            let object = &member.controller.object;
            let status = match (status, member.leaving) {
                (Status::Idle, Some(pod)) if self.request.wait => leaving(pod, member.now),
                (status, _) => status,
            };
            let has_moved = round.moved.contains(&index) && !tally.started.contains_key(object);
            if has_moved || matches!(status, Status::Started(..)) {
                let reason = if member.stale.is_empty() {
                    "its last restart has not succeeded"
                } else {
                    &member.reason
                };
                let reason = match &status {
                    Status::Started(_, skipped) => format!("{reason}{skipped}"),
                    _ => reason.to_owned(),
                };
                tally.started.insert(object.clone(), reason);
            }
            if let Some(step) = self.step(member, &status, tally) {
                tally
                    .steps
                    .entry(member.controller.key().namespace)
                    .or_default()
                    .insert(object.clone(), step);
            }
            tally.culprits.extend(matches!(status, Status::Failed(_)).then(|| object.to_string()));
            tally
                .culprits
                .extend(member.suspect.iter().filter(|_| !member.stale.is_empty()).map(|(_, by)| by.clone()));
            tally.statuses.insert(object.clone(), status);
        }
        let steps = tally.steps.values_mut().flatten();
        steps.filter(|(object, _)| futile.contains(object)).for_each(|(_, step)| step.fix.clear());
        !(tally.compared.end_round() || round.is_unrecorded)
    }

    /// Returns the selected workloads that can be rolled, and notes the advice of a trace for all that are selected.
    async fn survey<'e>(
        &self,
        evidence: &'e Evidence,
        failures: &Failures,
        tally: &mut Tally,
    ) -> Vec<Member<'e>> {
        let Evidence { namespace, subjects, unsynced, inventory, .. } = evidence;
        let mut members = self.members(evidence);
        let foreign = |test| self.foreign(evidence, &members, test);
        let suspects = foreign(|member, attempt| progress::doubt(member, attempt).is_some());
        let mut untried = BTreeSet::from_iter(foreign(progress::is_untried).into_keys());
        let mut doubted = self.doubted(evidence, &members, (&mut tally.compared, &mut untried)).await;
        members.retain(|workload, _| self.selects(inventory, workload));
        for (workload, member) in &mut members {
            let found = suspects.get(workload).cloned().or_else(|| doubted.remove(workload));
            member.is_early = untried.contains(workload);
            let found = found.map(|(input, by)| (input, by.to_string()));
            let block = failures.blocked.get(*workload).and_then(|it| it.last());
            member.suspect = found.or_else(|| block.cloned());
            member.holds.retain(|input, hold| {
                let place = ((*workload).clone(), input.clone());
                hold.twins.retain(|key, _| failures.released.get(&place).is_none_or(|it| !it.contains(key)));
                !failures.void.contains(&place)
            });
        }
        let (mut holders, mut problems, mut concerned) = (Vec::new(), unsynced.clone(), BTreeSet::new());
        for (input, subject @ Subject { key, secret, timeline, unreadable, .. }) in subjects {
            let mut evaluator = Evaluator::of(input.kind, inventory, self.options, key, timeline.as_ref());
            evaluator.unreadable = *unreadable;
            let referrers = inventory.references_to(input.kind, key, None);
            if secret.is_none() && !evaluator.is_dispensable(&referrers) {
                let why = if *unreadable { "cannot be read" } else { "does not exist" };
                problems.push(format!("{} {key} {why}", input.kind.lowercase()));
            }
            evaluator.uses.retain(|(pod, _)| self.selects(inventory, &pod.workload));
            holders.extend(evaluator.all(self.client, secret.as_ref()).await);
            let written = tried::last_changes(subject);
            for (workload, member) in &mut members {
                // Its retry would cost a pod that serves, so only a value that is known to differ is a newer one.
                let lost = member.controller.record.attempt.as_ref();
                let lost =
                    lost.filter(|it| it.inputs.contains(input) && progress::has_lost_successor(member, it));
                let mut compared = None;
                if let Some(it) = lost {
                    let tried = Tried { started: it.started, version: it.versions.get(input).cloned() };
                    compared = tally.compared.times(self.client, evidence.named(), input, Some(tried)).await;
                }
                let times = compared.as_ref().map_or(&written, |it| &it.presumed);
                let named = member.named.contains(input).then(|| Use::implicit(input, ""));
                let uses = member.uses().filter(|usage| usage.is_of(input.kind, &input.name));
                let uses = Vec::from_iter(uses.chain(&named));
                concerned.extend((!uses.is_empty()).then_some(*workload));
                let all =
                    Vec::from_iter(uses.into_iter().flat_map(|usage| member::key_changes(usage, times)));
                if let Some(last) = KeyChange::latest(all.iter().cloned()) {
                    let lacked = all.iter().filter(|it| member.live().any(|pod| pod.created < it.changed));
                    let mut change = last.with_earlier(lacked.flat_map(KeyChange::all_keys));
                    // A write that only removes a key has no time, but it may be the cure.
                    let is_outdated = |it: &&Attempt| {
                        let versions = it.versions.get(input).zip(secret.as_ref());
                        versions.is_some_and(|(old, now)| old != now.version())
                            && progress::doubt(member, it).is_some()
                    };
                    let earlier = member.controller.record.attempt.as_ref();
                    let outdated =
                        earlier.filter(|_| !tally.started.contains_key(*workload)).filter(is_outdated);
                    change.changed = outdated.map_or(change.changed, |it| it.started.max(change.changed));
                    member.changes.insert(input.clone(), change);
                    member.last_write = member.last_write.max(times.values().copied().max());
                }
            }
        }
        for holder in &holders {
            members.entry(&holder.pod.workload).and_modify(|member| member.add(holder));
        }
        for (input, Subject { timeline, .. }) in subjects {
            let stale = members.values().filter(|it| it.stale.contains(input));
            let spared = stale.flat_map(|it| it.stale_pods.values()).map(|pod| pod.created).min();
            for (workload, member) in &mut members {
                let has_failed =
                    |(timeline, spared)| holds::fails_on_earlier_value(member, input, timeline, spared);
                if failures.blamed.contains(&((*workload).clone(), input.clone()))
                    || timeline.as_ref().zip(spared).is_some_and(has_failed)
                {
                    member.blame(input);
                }
            }
        }
        for (workload, member) in &mut members {
            let is_dormant = |input: &Input| failures.dormant.contains(&((*workload).clone(), input.clone()));
            member.holds.retain(|input, _| member.stale.contains(input) || !is_dormant(input));
            member.undone = inventory.revisions.reverted(member);
            member.unverified = unverified::remaining(member, &holders);
        }
        let decisions = Planner { inventory, options: self.options, referrers: &[] }.decide(&holders);
        tally.steps.insert(
            namespace.clone(),
            decisions.into_iter().map(|it| (it.workload.clone(), it.into())).collect(),
        );
        tally.problems.insert(namespace.clone(), problems);
        members
            .into_iter()
            .filter(|(workload, _)| concerned.contains(workload))
            .map(|(_, member)| member)
            .collect()
    }

    /// A workload that has failed on or is trying an input which only its annotations name counts as using that.
    fn members<'e>(&self, evidence: &'e Evidence) -> BTreeMap<&'e ObjectRef, Member<'e>> {
        let Evidence { inventory, layers, subjects, .. } = evidence;
        let mut members = Member::all(inventory, self.request.probation);
        members.values_mut().for_each(|member| (member.layers, member.subjects) = (layers.clone(), subjects));
        let failed =
            inventory.controllers.values().flat_map(holds::recorded).map(|(input, _, by)| (input, by));
        let trying = inventory.controllers.values().flat_map(|it| {
            it.record
                .attempt
                .iter()
                .flat_map(|attempt| &attempt.inputs)
                .map(|input| (input, it.object.clone()))
        });
        for (input, cause) in failed.chain(trying) {
            let member = members.get_mut(&cause);
            if let Some(it) = member.filter(|it| it.controller.policy.choice(input, None) == Choice::Named) {
                it.named.insert(input.clone());
            }
        }
        members
    }

    /// Whether this rollout answers for `input` in that workload.
    fn repairs(&self, evidence: &Evidence, member: &Member<'_>, input: &Input) -> bool {
        self.selects(&evidence.inventory, &member.controller.object)
            && evidence.subjects.iter().any(|(own, _)| own == input)
    }

    /// `None` leaves the advice of a trace.
    fn step(&self, member: &Member<'_>, status: &Status, tally: &Tally) -> Option<Step> {
        let object = &member.controller.object;
        let (is_done, added) = match status {
            Status::Started(false, skipped) => {
                (!(self.request.wait || self.request.dry_run), skipped.recreated.first())
            }
            Status::Rolling(_, false) => (!self.request.wait, None),
            _ => (*status == Status::Idle && member.live().next().is_some(), None),
        };
        let doubted = added.or(member.unverified.iter().find(|it| member.changes.contains_key(it)));
        if let Some(input) = doubted.filter(|_| is_done) {
            let message = unverified::describe(input);
            return Some(Step {
                name: object.to_string(),
                action: Action::Unknown,
                message,
                fix: String::new(),
            });
        }
        let (action, message) = match (status, tally.started.get(object)) {
            // It was failing before the change or is not awaited, so nothing shows whether it works with the value.
            (Status::Idle, None) if self.request.wait => {
                let named = member.changes.keys().filter(|_| self.request.inputs.is_some());
                let crash = plan::crash(named.flat_map(|input| member.takers(input)), member.now);
                (Action::Unknown, crash.or_else(|| member.outage())?)
            }
            (Status::Idle, None) => return None,
            (Status::Idle, Some(_)) if tally.is_stopped && member.controller.wanted == 0 => {
                (Action::Failed, "it was scaled to zero during its restart".to_owned())
            }
            (Status::Started(..), Some(reason)) if self.request.dry_run => {
                let downtime =
                    if member.controller.has_downtime { "; it stops all its pods first" } else { "" };
                (Action::WouldRestart, format!("{reason}{downtime}"))
            }
            (Status::Started(true, _) | Status::Rolling(_, true), _) => {
                (Action::InProgress, describe(status))
            }
            (Status::Started(..) | Status::Rolling(..), _) if self.request.wait => {
                (Action::InProgress, describe(status))
            }
            (Status::Idle | Status::Started(..) | Status::Rolling(..), Some(reason)) => {
                (Action::Restarted, reason.clone())
            }
            (Status::Started(..) | Status::Rolling(..), None) => (Action::InProgress, describe(status)),
            (Status::Deferred(_) | Status::Waiting(_) | Status::Halted(_), _) => {
                let outage = member.outage().map(|it| format!("; {it}")).unwrap_or_default();
                (Action::Blocked, describe(status) + &outage)
            }
            (Status::Retrying(_), _) => (Action::Failed, describe(status)),
            (Status::Failed(why), _) => (Action::Failed, format!("{why}{}", plan::hazard(member))),
            (Status::Stuck(hindrance, why), _) => match hindrance {
                Hindrance::NeedsEviction | Hindrance::Reverted | Hindrance::OnlyPod => {
                    (Action::Manual, why.clone())
                }
                Hindrance::Blocked => (Action::Blocked, why.clone()),
                Hindrance::Unknown | Hindrance::Unanswered => (Action::Unknown, why.clone()),
                Hindrance::Rejected => (Action::Failed, why.clone()),
            },
        };
        let has_fix = matches!(action, Action::Manual | Action::WouldRestart | Action::Restarted)
            && !matches!(status, Status::Stuck(Hindrance::OnlyPod, _));
        // It repeats the whole request, because a part would lack its order and its halt.
        let fix = (has_fix && !member.stale.is_empty()).then(|| {
            let mut flags = Vec::from_iter(
                (action == Action::Manual || self.request.evict).then(|| "--evict".to_owned()),
            );
            flags.extend(self.request.selector.iter().map(|it| format!("--selector={it}")));
            flags.extend(self.request.excluded.iter().map(|it| format!("--exclude={it}")));
            let inputs = self.request.inputs.iter().flatten().cloned().collect();
            plan::command(self.options, &self.request.namespace, &inputs, &flags)
        });
        Some(Step {
            name: member.controller.object.to_string(),
            action,
            message,
            fix: fix.unwrap_or_default(),
        })
    }

    /// Reports the workloads that have moved since the last call.
    fn show(&self, tally: &Tally, shown: &mut BTreeMap<ObjectRef, String>, progress: &mut dyn FnMut(&str)) {
        for (object, status) in &tally.statuses {
            let is_quiet = matches!(status, Status::Idle | Status::Waiting(_) | Status::Deferred(_));
            if is_quiet && !(*status == Status::Idle && shown.contains_key(object)) {
                continue;
            }
            let line = describe(status);
            if shown.get(object) != Some(&line) {
                let namespace = object.namespace.as_ref().filter(|_| self.request.namespace.is_empty());
                progress(&format!(
                    "{}{object}: {line}",
                    namespace.map(|it| format!("{it}:")).unwrap_or_default()
                ));
                shown.insert(object.clone(), line);
            }
        }
    }
}

impl Tally {
    /// The command has waited in vain for the restarts that are under way, so they do not count as done.
    fn cut_short(&mut self) {
        for (object, step) in self.steps.values_mut().flatten().filter(|it| it.1.action == Action::Restarted)
        {
            if let Some(status @ (Status::Started(..) | Status::Rolling(..))) = self.statuses.get(object) {
                (step.action, step.message, step.fix) = (Action::InProgress, describe(status), String::new());
            }
        }
    }

    fn is_hindered(&self) -> bool {
        let any = |test: fn(&Status) -> bool| self.statuses.values().any(test);
        let is_moving = any(|it| matches!(it, Status::Started(..) | Status::Rolling(..)));
        !is_moving && any(|it| matches!(it, Status::Retrying(_) | Status::Deferred(Deferral::Budget)))
    }

    /// Whether another round can move anything. A failure ends the rollout at once.
    fn continues(&self, wait: bool) -> bool {
        let any = |test: fn(&Status) -> bool| self.statuses.values().any(test);
        let is_rolling = any(|it| matches!(it, Status::Started(..) | Status::Rolling(..)));
        let has_work = any(|it| {
            matches!(
                it,
                Status::Started(true, _)
                    | Status::Rolling(_, true)
                    | Status::Retrying(_)
                    | Status::Deferred(_)
            ) && !matches!(it, Status::Deferred(Deferral::Window(_)))
        });
        !self.is_stopped
            && !any(|it| matches!(it, Status::Failed(_)))
            && (has_work || (is_rolling && (wait || any(|it| matches!(it, Status::Waiting(_))))))
    }
}

/// The status of a workload whose last stale pod is terminating. It delays no other workload.
fn leaving(pod: &Pod, now: i64) -> Status {
    match pod.deadline.is_some_and(|deadline| now < deadline + TERMINATION) {
        true => Status::Rolling(format!("the old pod {} is still terminating", pod.name), false),
        false => Status::Stuck(
            Hindrance::Unknown,
            format!("the old pod {} has outlasted its grace period, and may still run", pod.name),
        ),
    }
}

fn describe(status: &Status) -> String {
    match status {
        Status::Idle => "done".to_owned(),
        Status::Started(_, skipped) => format!("restarting{skipped}"),
        Status::Rolling(text, _) | Status::Retrying(text) | Status::Failed(text) | Status::Stuck(_, text) => {
            text.clone()
        }
        Status::Deferred(deferral) => deferral.to_string(),
        Status::Waiting(first) => format!("it waits for {first}"),
        Status::Halted(halt) => format!("it was left alone, because {} failed", halt.by),
    }
}

/// Those over the `named` inputs, and over the ones with a recorded failure.
fn layers<'a>(inventory: &'a Inventory, named: &BTreeSet<Input>) -> Layers<'a> {
    let failed = inventory.controllers.values().flat_map(holds::recorded).map(|it| it.0);
    let inputs = BTreeSet::from_iter(failed.chain(named));
    let members = Member::all(inventory, Duration::ZERO);
    Layers::over(members.values(), |it| inputs.contains(it))
}

/// A workload whose kind may not be listed is reported as such. Any other gap could hide a restart under way.
fn complete(inventory: &Inventory) -> Result<(), String> {
    let failed =
        inventory.searched.iter().find(|it| it.result == SearchResult::Failed).map(|it| it.message.as_str());
    inventory.failure(&kinds::PODS).or(failed).map_or(Ok(()), |why| Err(why.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_that_outlasts_the_command_is_in_progress() {
        let mut tally = Tally::default();
        for (name, status) in [("a", Status::Idle), ("b", Status::Rolling("0 of 2".to_owned(), false))] {
            let object = ObjectRef::new("StatefulSet", "n", name);
            let (name, message) = (object.to_string(), "stale".to_owned());
            let step = Step { name, action: Action::Restarted, message, fix: String::new() };
            tally.steps.entry("n".to_owned()).or_default().insert(object.clone(), step);
            tally.statuses.insert(object, status);
        }
        tally.cut_short();
        let steps = Vec::from_iter(tally.steps["n"].values().map(|it| (it.action, &*it.message)));
        assert_eq!(steps, [(Action::Restarted, "stale"), (Action::InProgress, "0 of 2")]);
    }
}
