//! The rest of a round: decide, check, save the record, and only then write to the workloads.
//!
//! The engine holds no workload back by itself. A failed check or write is an input of the next call of [`decide`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coffer_inventory::pod::RESTARTED_AT;
use coffer_inventory::text;
use coffer_inventory::workload::{Controller, Method, refusal};
use coffer_resolver::TrustedNamespaces;
use coffer_runtime::api::{Api, ApiError, ObjectKey, PODS};
use coffer_runtime::outage::{Cause, Outages};
use coffer_types::time::Clock;
use serde::de::IgnoredAny;
use serde_json::{Value as Json, json};

use crate::admission::Skipped;
use crate::annotation::{ANNOTATION, Annotation};
use crate::decide::{Context, Plan, Policy, decide};
use crate::decision::{Decision, Hindrance, Status, Wait};
use crate::member::Member;
use crate::observe::Snapshot;
use crate::progress::{self, Progress};
use crate::record::{Attempt, Record, State};
use crate::requirements::{self, Startable};
use crate::store::{FIELD_MANAGER, Store, Stored};
use crate::unverified;

/// The result of one pass over a namespace, which decides on each workload and starts the restarts that are due.
pub(crate) struct Round {
    pub(crate) plan: Plan,
    /// The workloads that were restarted or lost a pod, or would in a dry run, with the checks that could not be run.
    pub(crate) moved: BTreeMap<String, Skipped>,
    /// Whether a write to a workload or to the record has failed, so that another pass is needed.
    pub(crate) is_unfinished: bool,
    /// Whether all workloads restart at once, so that a failure protects no other.
    pub(crate) is_all_at_once: bool,
}

/// Decides on restarts and carries them out, for a command or the controller. It works in *rounds*, each one pass over
/// a namespace, and keeps what one round passes on to the next.
pub(crate) struct Engine {
    api: Api,
    clock: Arc<dyn Clock>,
    pub(crate) policy: Policy,
    pub(crate) store: Store,
    /// The namespaces whose restarts wait for each other if they share a value. Other namespaces are kept apart,
    /// because such a wait would let a tenant confirm a guess of another's value.
    pub(crate) trusted_namespaces: TrustedNamespaces,
    /// The latest decisions and attempts of each namespace, which the decisions in other namespaces take into account.
    pub(crate) plans: BTreeMap<String, Plan>,
    /// The status of each workload whose check or write has just failed, by namespace and `KIND/NAME`.
    refusals: BTreeMap<String, BTreeMap<String, Status>>,
    /// When the last restart began, by the monotonic clock.
    last_start: Option<Duration>,
    /// The workloads whose requests keep failing, by [`subject`]. It is `None` for a command, which prints its
    /// errors.
    pub(crate) outages: Option<Outages>,
}

impl Engine {
    pub(crate) fn new(api: Api, clock: Arc<dyn Clock>, policy: Policy) -> Self {
        let store = Store::new(api.clone());
        Self {
            api,
            clock,
            policy,
            store,
            trusted_namespaces: TrustedNamespaces::default(),
            plans: BTreeMap::new(),
            refusals: BTreeMap::new(),
            last_start: None,
            outages: None,
        }
    }

    /// Makes a preliminary decision for each namespace without restarting anything, so that the first one to act
    /// already knows which values the others have tried or failed with.
    pub(crate) fn introduce(&mut self, snapshots: &[Snapshot<'_>]) {
        for snapshot in snapshots.iter().filter(|_| 1 < snapshots.len()) {
            self.publish(self.decide(&snapshot.observed.record, snapshot, false));
        }
    }

    /// Keeps the parts of `plan` that the decisions in other namespaces need.
    pub(crate) fn publish(&mut self, mut plan: Plan) {
        plan.record.inputs.clear();
        plan.decisions.retain(|it| it.status != Status::Idle);
        plan.decisions.shrink_to_fit();
        self.plans.insert(plan.namespace.clone(), plan);
    }

    pub(crate) fn forget(&mut self, namespace: &str) {
        self.plans.remove(namespace);
        self.refusals.remove(namespace);
        self.store.forget(namespace);
        self.forget_outages(namespace, &BTreeSet::new());
    }

    fn forget_outages(&self, namespace: &str, except: &BTreeSet<String>) {
        if let Some(outages) = &self.outages {
            outages.forget_if(|it| it.split('/').next() == Some(namespace) && !except.contains(it));
        }
    }

    /// Records that a request for the workload `member` has failed, and returns whether its requests have been failing
    /// for a while.
    fn note_failure(&self, member: &Member<'_>, cause: Cause, error: &str) -> bool {
        let Some(outages) = &self.outages else { return false };
        outages.failed_with(&subject(member), cause, error);
        outages.lasts(&subject(member))
    }

    /// The status of a workload after the write for `action` has failed with `error`.
    fn after_failed_write(&self, member: &Member<'_>, action: &Status, error: ApiError) -> Status {
        if error.is_conflict() {
            return Status::Waiting(Wait::Delay(member.now + 1));
        }
        let is_budget = error.code == 429 && matches!(action, Status::Evict { .. });
        let has_lasted = !is_budget && self.note_failure(member, Cause::of(&error), &error.message);
        match is_refusal(&error) || (has_lasted && is_dead_webhook(&error)) {
            true => Status::Stuck(Hindrance::Rejected, error.message),
            false => Status::Waiting(Wait::Retry(error.message)),
        }
    }

    /// Decides on one namespace in the context of the others. Without `may_start`, it opens no attempt, except for
    /// a change whose workloads all restart at once.
    pub(crate) fn decide(&self, record: &Record, snapshot: &Snapshot<'_>, may_start: bool) -> Plan {
        let namespace = &snapshot.observed.namespace;
        let is_rested = |last| self.policy.interval <= self.clock.monotonic().saturating_sub(last);
        let are_trusted = |other: &&Plan| {
            [namespace, &other.namespace].iter().all(|it| self.trusted_namespaces.contains(it))
        };
        let context = Context {
            others: self.plans.values().filter(|it| it.namespace != *namespace).filter(are_trusted).collect(),
            refusals: self.refusals.get(namespace).cloned().unwrap_or_default(),
            has_turn: may_start && self.last_start.is_none_or(is_rested),
        };
        decide(record, snapshot, &context, &self.policy)
    }

    /// Notes that a check or a write for a workload has failed, so that the next decision gives it `status` instead of
    /// restarting it.
    fn refuse(&mut self, member: &Member<'_>, status: Status) {
        self.refusals
            .entry(member.controller.key().namespace)
            .or_default()
            .insert(member.name.clone(), status);
    }

    /// Decides which workloads of one namespace to restart, saves its restart record, and carries the decisions out. An
    /// error means that the record could not be saved, and that nothing was restarted.
    pub(crate) async fn advance(&mut self, snapshot: &Snapshot<'_>) -> Result<Round, ApiError> {
        let mut stored = snapshot.observed.stored.clone();
        // `startable` has the index of each workload that is to be restarted or lose a pod, and has passed the checks.
        // `moved` collects those for which that was done, and `is_unfinished` notes that a write has failed.
        let (mut plan, startable) = self.checked_plan(snapshot).await;
        let mut moved = BTreeMap::new();
        let mut is_unfinished = false;
        let is_all_at_once = self.policy.max_parallel == 0;
        if self.policy.is_dry_run {
            moved.extend(
                startable.into_iter().map(|(index, it)| (snapshot.members[index].name.clone(), it.skipped)),
            );
            return Ok(Round { plan, moved, is_unfinished, is_all_at_once });
        }

        // Save the attempts before any workload is touched, so that a crash loses none. `publish` makes the plan
        // available to the decisions in other namespaces.
        self.save(&mut stored, &plan).await?;
        self.publish(plan.clone());

        for (index, member) in snapshot.members.iter().enumerate() {
            // Work out the workload's annotation. If the record is kept only in memory, which `stored.refusal` says,
            // the controller has to keep the pending changes there. A command has `asked_at`, and does not.
            let mut annotation = Annotation::after(member, &plan.record, stored.refusal.is_none());
            if stored.refusal.is_some() && self.policy.asked_at.is_none() {
                annotation.add_changes(member);
            }

            // A workload that is not to move only gets its annotation updated.
            let Some(checked) = startable.get(&index) else {
                is_unfinished |= !self.annotate(member, &plan.record, &annotation).await;
                continue;
            };

            // Restart the workload or evict a pod. If that fails, the failure becomes its status.
            let decision = &mut plan.decisions[index];
            match self.act(checked, member, decision, &annotation, &mut plan.record.attempts).await {
                Ok(()) => {
                    moved.insert(member.name.clone(), checked.skipped.clone());
                    self.outages.iter().for_each(|it| it.succeeded(&subject(member)));
                }
                Err(error) => {
                    decision.status = self.after_failed_write(member, &decision.status, error);
                    note_obstacle(&mut plan.record, member, decision);
                    self.refuse(member, decision.status.clone());
                    is_unfinished = true;
                }
            }
        }

        // Stop tracking the failed requests that are no longer retried, and save what the writes have changed.
        let members = snapshot.members.iter().zip(&plan.decisions);
        let retried = members.filter(|(member, decision)| is_retried(member, decision, &plan.record));
        self.forget_outages(&plan.namespace, &retried.map(|(member, _)| subject(member)).collect());

        is_unfinished |= self.save(&mut stored, &plan).await.is_err();
        self.publish(plan.clone());
        Ok(Round { plan, moved, is_unfinished, is_all_at_once })
    }

    /// Saves the record of `plan`. A command that has nothing to do creates no record.
    async fn save(&mut self, stored: &mut Stored, plan: &Plan) -> Result<(), ApiError> {
        let is_empty = |it: &Record| {
            !it.is_active() && it.attempts.is_empty() && it.inputs.values().all(|it| it.broken.is_empty())
        };
        if self.policy.asked_at.is_some()
            && stored.version.is_none()
            && is_empty(&stored.record)
            && is_empty(&plan.record)
        {
            return Ok(());
        }
        self.store.save(&plan.namespace, stored, &plan.record).await
    }

    /// Decides on the namespace's restarts, and checks that each is safe. After a failed check it decides again, so
    /// that another workload can go first. Returns the final plan, and the passed checks by the index of their
    /// workload.
    async fn checked_plan<'a>(&mut self, snapshot: &Snapshot<'a>) -> (Plan, BTreeMap<usize, Startable<'a>>) {
        // A workload whose write was rejected must not take every turn, so it is tried again only when nobody else is due.
        let mut rejected = self.refusals.remove(&snapshot.observed.namespace).unwrap_or_default();
        let is_queued = |it: &Decision| {
            matches!(it.status, Status::Waiting(Wait::Turn(_) | Wait::Delay(_) | Wait::RollingFirst(_)))
        };
        let has_queue = self.plans.values().flat_map(|it| &it.decisions).any(is_queued);
        rejected.retain(|_, it| has_queue && matches!(it, Status::Stuck(Hindrance::Rejected, _)));
        if !rejected.is_empty() {
            self.refusals.insert(snapshot.observed.namespace.clone(), rejected);
        }

        let mut proofs = BTreeMap::new();
        loop {
            let plan = self.decide(&snapshot.observed.record, snapshot, true);
            let mut has_passed = true;
            proofs.retain(|index: &usize, _| plan.decisions[*index].status.is_action());
            for (index, member) in snapshot.members.iter().enumerate() {
                let status = &plan.decisions[index].status;
                if !status.is_action() || proofs.contains_key(&index) {
                    continue;
                }
                match self.check(member, status, &plan.record).await {
                    Ok(proof) => drop(proofs.insert(index, proof)),
                    Err(status) => {
                        if let Status::Waiting(Wait::Retry(why)) = &status {
                            self.note_failure(member, Cause::Other, why);
                        }
                        self.refuse(member, status);
                        has_passed = false;
                    }
                }
            }
            if has_passed {
                return (plan, proofs);
            }
        }
    }

    /// Checks that `action` is safe for a workload. The error is the status that it gets instead.
    async fn check<'a>(
        &self,
        member: &Member<'a>,
        action: &Status,
        record: &Record,
    ) -> Result<Startable<'a>, Status> {
        let method = if let Status::Start(method) = action { *method } else { Method::Eviction };
        let mut proof =
            requirements::check(self.api.client(), member, method, record).await.map_err(|it| match it {
                (Hindrance::Unanswered, why) => Status::Waiting(Wait::Retry(why)),
                (hindrance, why) => Status::Stuck(hindrance, why),
            })?;
        // The target of a rotation is never immutable, so no node has frozen a credential that will be revoked.
        proof.skipped.recreated.retain(|_| !self.policy.is_rotation);

        // A workload whose budget refuses the first eviction must not take the turn of others.
        let opened = record.attempts.iter().rfind(|it| it.is_of(&member.name) && it.state == State::Starting);
        if let Some(restart) =
            opened.and_then(|it| it.restart.as_ref()).filter(|it| it.method == Method::Eviction)
            && let Progress::Rolling(_, Some(pod)) = progress::of(member, member.now, restart, None, true)
            && self.evict(&proof, member, &pod.name, true).await.is_err_and(|error| error.code == 429)
        {
            return Err(Status::Waiting(Wait::Budget));
        }
        Ok(proof)
    }

    /// Carries out the `decision` on a workload: starts its restart or evicts a pod, and notes that in its attempt.
    /// `proof` shows that the workload has passed the checks before a restart.
    async fn act(
        &mut self,
        proof: &Startable<'_>,
        member: &Member<'_>,
        decision: &Decision,
        annotation: &Annotation,
        attempts: &mut Vec<Attempt>,
    ) -> Result<(), ApiError> {
        // Find the attempt that was saved for this restart.
        let Some(index) = attempts.iter().rposition(|it| it.is_of(&member.name) && it.restart.is_some())
        else {
            return Ok(());
        };

        let started = attempts[index].started;
        // Evict the pod, or else build the patch that starts the restart. The patch also marks the Secrets and
        // ConfigMaps that were created again, of which a node may give new pods cached, earlier values.
        let mut patch = unverified::patch(member, &proof.skipped.recreated);
        match &decision.status {
            Status::Evict { pod, .. } => {
                self.evict(proof, member, pod, false).await?;
                // The evicted pod's successor gets the whole deadline, counted from now.
                let resumed = (member.now - started).try_into().ok();
                attempts[index].restart.iter_mut().for_each(|it| it.resumed = resumed);
                return Ok(());
            }
            Status::Start(Method::Template) => {
                patch["spec"] =
                    json!({"template": {"metadata": {"annotations": {RESTARTED_AT: text::time(started)}}}});
            }
            Status::Start(Method::RestartAt) => patch["spec"] = json!({"restartAt": text::time(started)}),
            _ => {}
        }

        // Send the patch, together with Coffer's `annotation` on the progress.
        let result = self.patch(proof.controller(), annotation, patch).await;
        match &result {
            Ok(()) => {
                attempts[index].state = State::Running;
                self.last_start = Some(self.clock.monotonic());
            }
            // The patch was certainly not applied, so there is no attempt.
            Err(error) if is_refusal(error) || is_dead_webhook(error) || error.is_conflict() => {
                attempts.remove(index);
            }
            // The patch may have been applied. The next rounds will see.
            Err(_) => {}
        }
        result
    }

    /// Brings the annotations of a workload up to date. Returns false if that should be tried again.
    async fn annotate(&self, member: &Member<'_>, record: &Record, annotation: &Annotation) -> bool {
        let controller = member.controller;
        let is_current =
            *annotation == Annotation::of(controller) && member.unverified == controller.unverified;
        let is_starting =
            record.attempts.iter().any(|it| it.is_of(&member.name) && it.state == State::Starting);
        if is_current || is_starting || (self.policy.asked_at.is_some() && member.triggers.is_empty()) {
            return true;
        }
        let Err(error) =
            self.patch(controller, annotation, unverified::patch(member, &BTreeSet::new())).await
        else {
            return true;
        };
        if !error.is_conflict() {
            tracing::warn!(workload = member.name, %error, "cannot annotate the progress of a restart");
        }
        is_refusal(&error)
    }

    /// Applies `patch` and the restart `annotation` to a workload, unless that has changed since it was read.
    async fn patch(
        &self,
        controller: &Controller,
        annotation: &Annotation,
        mut patch: Json,
    ) -> Result<(), ApiError> {
        let metadata = &mut patch["metadata"];
        metadata["uid"] = json!(controller.uid);
        metadata["resourceVersion"] = json!(controller.version);
        metadata["annotations"][ANNOTATION] = json!(annotation.text());
        let result = self
            .api
            .merge_patch::<IgnoredAny>(&controller.resource, &controller.key(), "", &patch, FIELD_MANAGER)
            .await;
        result.map(drop).map_err(|error| match is_refusal(&error) {
            true => ApiError { message: refusal::without_values(&error.message), ..error },
            false => error,
        })
    }

    /// Evicts the workload's pod `name`. The unused proof ensures that the caller has checked the workload.
    async fn evict(
        &self,
        _: &Startable<'_>,
        member: &Member<'_>,
        name: &str,
        dry_run: bool,
    ) -> Result<(), ApiError> {
        let Some(pod) = member.live().find(|it| it.name == name) else { return Ok(()) };
        let key = ObjectKey::new(&pod.namespace, name);
        let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction",
            "metadata": {"namespace": pod.namespace, "name": name},
            "deleteOptions": {"preconditions": {"uid": pod.uid}, "dryRun": dry_run.then_some(["All"])}});
        let result = self.api.create::<IgnoredAny>(&PODS, &key, "eviction", &eviction, FIELD_MANAGER).await;
        result.map(drop).map_err(|error| ApiError { message: format!("pod {name}: {error}"), ..error })
    }
}

/// Whether the API server has rejected a request, so that nothing was written and a repetition would fail too.
fn is_refusal(error: &ApiError) -> bool {
    matches!(error.code, 400 | 401 | 403 | 405 | 422)
}

/// Whether a write has failed because an admission webhook could not be called. Admission precedes the write, so
/// unlike after other server errors, nothing was changed.
fn is_dead_webhook(error: &ApiError) -> bool {
    error.code == 500 && error.message.contains("failed calling webhook")
}

/// `NAMESPACE/KIND/NAME`, under which a workload's failing requests are tracked.
fn subject(member: &Member<'_>) -> String {
    format!("{}/{}", member.controller.key().namespace, member.name)
}

/// Whether a failed request for the workload `member` will be repeated, so that its failures are still tracked.
fn is_retried(member: &Member<'_>, decision: &Decision, record: &Record) -> bool {
    match decision.status {
        Status::Waiting(Wait::Retry(_) | Wait::Delay(_) | Wait::Turn(_))
        | Status::Stuck(Hindrance::Rejected, _) => true,
        _ => record.attempts.iter().any(|it| it.is_of(&member.name) && it.state == State::Starting),
    }
}

/// Stores in `record` why the write for a workload's restart has failed, so that `coffer restart --status` can show it.
fn note_obstacle(record: &mut Record, member: &Member<'_>, decision: &Decision) {
    for input in &decision.inputs {
        if let Some(queued) = record.queues.get_mut(input).and_then(|it| it.get_mut(&member.name)) {
            queued.phase = decision.phase();
            queued.obstacle = Some(decision.describe());
        }
    }
}
