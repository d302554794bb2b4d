//! The changes that are under way. It makes the decisions of a round, and carries none of them out.

use std::collections::BTreeSet;
use std::time::Duration;

use coffer_inventory::cluster::Inventory;
use coffer_inventory::consumers::settings::FileReads;
use coffer_inventory::input::{Input, InputKind};
use coffer_inventory::secret::Secret;
use coffer_inventory::{kinds, list, text};
use coffer_runtime::api::{Api, SECRETS};
use coffer_types::terminal;
use futures::future::BoxFuture;
use kube::{Client, Error};
use serde::Serialize;

use crate::annotation::Annotation;
use crate::decide::{Plan, Policy};
use crate::decision::{Decision, Hindrance, Status, Wait};
use crate::engine::Engine;
use crate::observe::{Observation, Snapshot};
use crate::options::{Options, PROBATION};
use crate::phase::Phase;
use crate::record::Record;
use crate::store::RECORD;
use crate::{advice, command};

const NEXT: &str = "it is next";
/// The seconds without a write of the record after which a workload that is next is no longer known to get its turn.
const UNATTENDED_AFTER: i64 = 300;

/// A change of a Secret or ConfigMap that has not reached all the workloads that are to be restarted for it.
#[derive(Debug, Clone, Serialize)]
pub struct Change {
    /// The namespace of the object and the workloads.
    pub namespace: String,
    /// The object.
    pub input: Input,
    /// The time of its last change, in RFC 3339.
    pub since: String,
    /// The phase of the workload that most needs attention. A failure makes it [`Phase::Halted`].
    pub phase: Phase,
    /// How far it has come, and what that workload does.
    pub message: String,
    /// Whether a workload is next, and no command or restarter has acted for five minutes.
    pub unattended: bool,
    /// The command that continues the change, or "" if none is needed or would help.
    pub fix: String,
    /// Its workloads, by name.
    pub workloads: Vec<WorkloadStatus>,
}

/// One workload of a [`Change`].
#[derive(Debug, Clone, Serialize)]
pub struct WorkloadStatus {
    /// `KIND/NAME`.
    pub name: String,
    /// Where it stands.
    pub phase: Phase,
    /// The details. They can quote text from the cluster.
    pub message: String,
}

/// The changes of Secrets and ConfigMaps whose restarts are unfinished, in a namespace or in all for "". It writes
/// nothing.
///
/// # Errors
/// If a record is invalid, or the records, pods or workloads cannot be read.
pub fn status<'a>(
    client: &'a Client,
    namespace: &'a str,
    options: &'a Options,
) -> BoxFuture<'a, Result<Vec<Change>, Error>> {
    Box::pin(async move {
        let policy = Policy { max_parallel: 1, probation: PROBATION, evict: true, ..Policy::default() };
        let mut engine = Engine::new(Api::new(client.clone()), options.clock.clone(), policy);

        let mut all = Vec::new();
        for namespace in namespaces(client, namespace, options).await? {
            let mut observed = Observation::new(&namespace, engine.store.load(&namespace).await?);
            if let Some(why) = &observed.stored.refusal {
                return Err(unreadable(why));
            }
            observed.inventory = command::inventory(client, options, &namespace).await;
            command::complete(&observed.inventory).map_err(|why| unreadable(&why))?;
            let queued = observed.record.queues.keys().cloned().collect();
            observed.complete(client, &queued).await?;
            all.push(observed);
        }

        let snapshots = Vec::from_iter(all.iter().map(|it| select(it, options)));
        engine.introduce(&snapshots);
        let changes = snapshots.iter().flat_map(|snapshot| {
            engine.policy.probation =
                snapshot.observed.record.probation.map_or(PROBATION, Duration::from_secs);
            let plan = engine.decide(&snapshot.observed.record, snapshot, false);
            Vec::from_iter(
                plan.record.queues.keys().filter_map(|input| change(snapshot, &plan, input, options)),
            )
        });
        Ok(changes.collect())
    })
}

fn unreadable(why: &str) -> Error {
    Error::Api(kube::core::Status::failure(why, "").with_code(503).boxed())
}

/// The namespaces to report on. For "", they are those with an active or invalid record, or with a workload whose
/// annotation stands in for a record that could not be written.
async fn namespaces(client: &Client, namespace: &str, options: &Options) -> Result<BTreeSet<String>, Error> {
    if !namespace.is_empty() {
        return Ok([namespace.to_owned()].into());
    }
    let inventory = Inventory::read(client, &*options.clock, "", &kinds::CONTROLLERS).await;
    let annotated = inventory.controllers.values().filter(|it| Annotation::of(it).names_inputs());
    let mut found = BTreeSet::from_iter(annotated.map(|it| it.key().namespace));

    let path = format!("{}?{}&fieldSelector=metadata.name%3D{RECORD}", SECRETS.path("", "", ""), list::PAGED);
    let mut visit = |secret: Secret| {
        let is_own = coffer_model::annotations::is_internal(secret.metadata.labels.as_ref());
        if Record::parse(&secret).map_or(is_own, |it| it.is_active()) {
            found.insert(secret.key().namespace);
        }
    };
    list::each(client, &path, &mut visit).await?;
    Ok(found)
}

/// Pairs each workload with its pods, and selects the changes that the last command or controller was restarting it
/// for.
fn select<'a>(observed: &'a Observation, options: &Options) -> Snapshot<'a> {
    let mut snapshot = observed.snapshot(options.kubelet_sync_period);
    let record = &observed.record;
    for member in &mut snapshot.members {
        let name = member.name.clone();
        let controller = member.controller;
        let queued = record.queues.keys().filter(|it| record.phase(it, &name).is_some());
        let annotated =
            Annotation::of(controller).into_inputs().filter(|_| observed.stored.version.is_none());
        queued.cloned().chain(annotated).for_each(|input| member.select(&input, |it| it.may_lack()));
    }
    snapshot
}

/// One workload of a change, with the facts that the suggested command depends on.
struct Row<'a> {
    status: WorkloadStatus,
    decision: &'a Decision,
    needs_eviction: bool,
    /// Whether the workload would be restarted now if a command or the controller were running.
    is_next: bool,
    /// Whether a pod lacks the change in a mounted file.
    has_stale_files: bool,
}

/// Describes the change of `input`. Returns `None` if no workload is part of it.
fn change(snapshot: &Snapshot<'_>, plan: &Plan, input: &Input, options: &Options) -> Option<Change> {
    let rows = rows(snapshot, plan, input);
    let worst =
        rows.iter().rev().max_by_key(|it| (it.status.phase, it.decision.status.awaited().is_none()))?;
    let done = rows.iter().filter(|it| it.status.phase == Phase::Done).count();

    Some(Change {
        namespace: plan.namespace.clone(),
        input: input.clone(),
        since: plan.record.inputs.get(input).map(|it| text::time(it.last_change())).unwrap_or_default(),
        phase: worst.status.phase.min(Phase::Halted),
        message: format!(
            "{done} of {} done; {}: {}",
            terminal::count(rows.len(), "workload"),
            worst.status.name,
            worst.status.message
        ),
        unattended: worst.is_next
            && snapshot.observed.stored.written.is_some_and(|it| it + UNATTENDED_AFTER < snapshot.now),
        fix: fix(&rows, worst, &plan.namespace, input, options).unwrap_or_default(),
        workloads: rows.into_iter().map(|it| it.status).collect(),
    })
}

/// One row for each workload that is queued for the change of `input`.
fn rows<'a>(snapshot: &Snapshot<'_>, plan: &'a Plan, input: &Input) -> Vec<Row<'a>> {
    let mut rows = Vec::new();
    for (member, decision) in snapshot.members.iter().zip(&plan.decisions) {
        let Some(phase) = plan.record.phase(input, &member.name) else { continue };

        // The record has the obstacles that only the last round could see, such as a failed check.
        let recorded = snapshot.observed.record.queues.get(input).and_then(|it| it.get(&member.name));
        let obstacle = recorded.and_then(|it| Some((it.phase, it.obstacle.clone()?)));
        let is_next = obstacle.is_none()
            && matches!(decision.status, Status::Waiting(Wait::Delay(_)) | Status::Start(_));
        let (phase, message) = match (&decision.status, obstacle) {
            _ if phase == Phase::Done => (phase, "it has the change".to_owned()),
            (Status::Waiting(_) | Status::Start(_) | Status::Evict { .. }, Some(obstacle)) => obstacle,
            _ if is_next => (Phase::Waiting, NEXT.to_owned()),
            (Status::Evict { progress, .. }, None) => (phase, progress.clone()),
            _ => (phase, decision.describe()),
        };

        let halted = decision.status.halted_inputs();
        let has_stale_files =
            member.lacking().any(|it| (it.input == input || halted.contains(&it.input)) && it.is_updated);
        let needs_eviction = member.controller.obstacle.is_some()
            || matches!(decision.status, Status::Evict { .. } | Status::Stuck(Hindrance::Reverted, _));
        let status = WorkloadStatus { name: member.name.clone(), phase, message };
        rows.push(Row { status, decision, needs_eviction, is_next, has_stale_files });
    }
    rows
}

/// The command that continues the change of `input`, if one would help its `worst` workload.
fn fix(
    rows: &[Row<'_>],
    worst: &Row<'_>,
    namespace: &str,
    input: &Input,
    options: &Options,
) -> Option<String> {
    let culprits = BTreeSet::from_iter(rows.iter().filter_map(|it| culprit(it.decision)));
    let status = &worst.decision.status;
    let helps = match worst.status.phase {
        Phase::Halted | Phase::Failed => !culprits.is_empty(),
        Phase::Blocked => worst.needs_eviction && !matches!(status, Status::Stuck(Hindrance::OnlyPod, _)),
        // A command would pass a window, or the trial in another namespace.
        Phase::Waiting => worst.is_next || worst.needs_eviction && status.is_action(),
        Phase::Done | Phase::Restarting => false,
    };

    // The value that has failed can be in another object than the one that has changed.
    let mut inputs: BTreeSet<Input> = match culprits.is_empty() {
        true => [input.clone()].into(),
        false => rows.iter().flat_map(|it| it.decision.status.halted_inputs()).cloned().collect(),
    };
    // The command cannot name a SecretProviderClass.
    inputs.retain(|it| it.kind != InputKind::ProviderClass);
    if !helps || inputs.is_empty() {
        return None;
    }

    let mut flags = Vec::from_iter(culprits.into_iter().flat_map(|it| ["--exclude".to_owned(), it]));
    if flags.is_empty() && worst.needs_eviction {
        flags.push("--evict".to_owned());
    }
    // Whoever has queued a workload for its files has not let an annotation spare it.
    let has_files = rows.iter().any(|it| it.has_stale_files);
    let file_reads = if has_files { FileReads::OnceDespiteAnnotations } else { FileReads::Once };
    let options = Options { file_reads, ..options.clone() };
    Some(advice::command(&options, namespace, &inputs, &flags))
}

/// The name of the workload that halts the one of `decision`, if any does.
fn culprit(decision: &Decision) -> Option<String> {
    let Status::Halted { by, .. } = &decision.status else { return None };
    Some(decision.name_of(by))
}
