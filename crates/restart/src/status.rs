//! The changes that are under way. It makes the decisions of a round, and carries none of them out.

use std::collections::BTreeSet;
use std::time::Duration;

use coffer_inventory::cluster::Inventory;
use coffer_inventory::input::{Input, InputKind};
use coffer_inventory::secret::Secret;
use coffer_inventory::{kinds, list, text};
use coffer_runtime::api::{Api, SECRETS};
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

/// A change of a Secret or ConfigMap that has not reached all the workloads that are to be restarted for it.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct Change {
    /// The namespace of the object and the workloads.
    pub namespace: String,
    /// The object.
    pub input: Input,
    /// The time of its last change, in RFC 3339.
    pub since: String,
    /// That of the workload which most needs attention. A failure makes it [`Phase::Halted`].
    pub phase: Phase,
    /// How far it has come, and what that workload does.
    pub message: String,
    /// The command that goes on, or "" if none is needed or would help.
    pub fix: String,
    /// Its workloads, by name.
    pub workloads: Vec<WorkloadStatus>,
}

/// One workload of a [`Change`].
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct WorkloadStatus {
    /// `KIND/NAME`.
    pub name: String,
    /// Where it stands.
    pub phase: Phase,
    /// The details. They can quote text from the cluster.
    pub message: String,
}

/// The changes that are under way in a namespace, or in all for "". It writes nothing.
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
        let (mut engine, mut all) =
            (Engine::new(Api::new(client.clone()), options.clock.clone(), policy), Vec::new());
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
        let snapshots = Vec::from_iter(all.iter().map(select));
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

/// Those with an active record, or with an annotation of somebody who could not write one.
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
        found.extend(
            Record::parse(&secret).map_or(is_own, |it| it.is_active()).then(|| secret.key().namespace),
        );
    };
    list::each(client, &path, &mut visit).await?;
    Ok(found)
}

/// Selects what the last command or controller has.
fn select(observed: &Observation) -> Snapshot<'_> {
    let (mut snapshot, record) = (observed.snapshot(), &observed.record);
    for member in &mut snapshot.members {
        let (name, controller) = (member.name.clone(), member.controller);
        let queued = record.queues.keys().filter(|it| record.phase(it, &name).is_some());
        let annotated =
            Annotation::of(controller).into_inputs().filter(|_| observed.stored.version.is_none());
        queued.cloned().chain(annotated).for_each(|input| member.select(&input, |it| it.may_lack()));
    }
    snapshot
}

fn change(snapshot: &Snapshot<'_>, plan: &Plan, input: &Input, options: &Options) -> Option<Change> {
    let (mut rows, mut has_files) = (Vec::new(), false);
    for (member, decision) in snapshot.members.iter().zip(&plan.decisions) {
        let Some(phase) = plan.record.phase(input, &member.name) else { continue };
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
        has_files |=
            member.lacking().any(|it| (it.input == input || halted.contains(&it.input)) && it.is_updated);
        let needs_eviction = member.controller.obstacle.is_some()
            || matches!(decision.status, Status::Evict { .. } | Status::Stuck(Hindrance::Reverted, _));
        rows.push((
            WorkloadStatus { name: member.name.clone(), phase, message },
            decision,
            needs_eviction,
            is_next,
        ));
    }
    let (worst, decision, needs_eviction, is_next) =
        rows.iter().rev().max_by_key(|(row, it, ..)| (row.phase, it.status.awaited().is_none()))?;
    let culprits = BTreeSet::from_iter(rows.iter().filter_map(|(_, it, ..)| culprit(it)));
    // The value that has failed can be in another object than the one that has changed.
    let mut inputs: BTreeSet<Input> = match culprits.is_empty() {
        true => [input.clone()].into(),
        false => rows.iter().flat_map(|(_, it, ..)| it.status.halted_inputs()).cloned().collect(),
    };
    let mut flags = Vec::from_iter(culprits.into_iter().flat_map(|it| ["--exclude".to_owned(), it]));
    let helps = match worst.phase {
        Phase::Halted | Phase::Failed => !flags.is_empty(),
        Phase::Blocked => *needs_eviction && !matches!(decision.status, Status::Stuck(Hindrance::OnlyPod, _)),
        // A command would pass a window, or the trial in another namespace.
        Phase::Waiting => *is_next || *needs_eviction && decision.status.is_action(),
        Phase::Done | Phase::Restarting => false,
    };
    flags.extend((flags.is_empty() && *needs_eviction).then(|| "--evict".to_owned()));
    let options = Options { files_read_once: has_files, ..options.clone() };
    // The command cannot name a SecretProviderClass.
    inputs.retain(|it| helps && it.kind != InputKind::ProviderClass);
    let done = rows.iter().filter(|(row, ..)| row.phase == Phase::Done).count();
    Some(Change {
        namespace: plan.namespace.clone(),
        input: input.clone(),
        since: plan.record.inputs.get(input).map(|it| text::time(it.last_change())).unwrap_or_default(),
        phase: worst.phase.min(Phase::Halted),
        message: format!(
            "{done} of {} done; {}: {}",
            text::count(rows.len(), "workload"),
            worst.name,
            worst.message
        ),
        fix: if inputs.is_empty() {
            String::new()
        } else {
            advice::command(&options, &plan.namespace, &inputs, &flags)
        },
        workloads: rows.into_iter().map(|(row, ..)| row).collect(),
    })
}

fn culprit(decision: &Decision) -> Option<String> {
    let Status::Halted { by, .. } = &decision.status else { return None };
    Some(decision.name_of(by))
}
