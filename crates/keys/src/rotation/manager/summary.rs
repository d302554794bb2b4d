//! Describes an observation and its step as a status, log lines and metrics.

use coffer_crypto::check_value::root_check_value;
use coffer_runtime::metrics::{Counted, Registry};

use super::conditions;
use super::observe::Observed;
use crate::pair::Keyring;
use crate::rotation::kinds::Config;
use crate::rotation::layout::{KeyId, distinct, names};
use crate::rotation::machine::{Approval, Cleared, Counts, Event, Guard, Step, Strategy, View, Wait};
use crate::rotation::report::{Key, Phase, Report, unsaved};
use crate::rotation::status::{HistoryEntry, Migration, NodeKey, Status};

/// The most entries that the history keeps, which is enough for about fifteen rotations.
const HISTORY_LENGTH: usize = 100;

/// Builds the EtcdEncryptionConfig's status after a step. This is the only way to store a change of the write key or a
/// removal of keys, and [`Cleared`] proves that all agents have confirmed it.
pub(super) fn status(
    observed: &Observed,
    guard: &Guard,
    cleared: &Cleared,
    migration: Option<Migration>,
) -> Status {
    let machine = guard.machine();
    let step = cleared.step();
    let mut view = observed.view();
    let mut status = observed.config.status.clone();
    status.migration = migration;
    if let Step::Save(state, event) = step {
        view.state = state;
        status.rotation = (**state).clone();
        if let Some(entry) = history_entry(event, &view) {
            record(&mut status, entry);
        }
    }

    // A routine audit is not a change of phase.
    let is_routine_audit = *step == Step::Audit
        && status.phase == Phase::Idle
        && status.observed_generation == observed.config.generation();
    if !is_routine_audit {
        (status.phase, status.message) = phase(&view, step, guard.unanswered(&observed.members));
    }
    if let Some(token) = guard.challenge() {
        token.clone_into(&mut status.challenge);
    }

    status.revision = view.state.revision;
    status.next_revision = machine.next_revision(&view);
    // The counts of the last audit are omitted while objects move to another key.
    let is_rewriting = matches!(status.phase, Phase::Promoting | Phase::Migrating);
    describe_site(observed, &view, machine.counts().filter(|_| !is_rewriting), &mut status);
    status.conditions = conditions::of_local_keys(observed, &view, &status, guard, step);
    status
}

/// Fills in the parts of the status that describe the servers and the keys of their files.
pub(super) fn describe_site(
    observed: &Observed,
    view: &View<'_>,
    counts: Option<&Counts>,
    status: &mut Status,
) {
    if observed.unlisted.is_none() {
        status.unescrowed = unescrowed(observed, view);
    }
    status.keyring = keyring(observed, view);
    status.keys = keys(observed, view, counts);

    let processes = observed.members.reports.iter().filter_map(|(_, report)| report.process());
    status.server_starts = Some(processes.map(|(_, started)| started).collect());
    status.missing_nodes.clone_from(&observed.members.missing);
    status.standby_has_reported = observed.peer.kms.has_reported();
}

/// Appends an entry to the history, and drops the oldest beyond its length.
pub(super) fn record(status: &mut Status, entry: HistoryEntry) {
    status.history.push(entry);
    status.history.drain(..status.history.len().saturating_sub(HISTORY_LENGTH));
}

/// Lists the keys that would be lost with the nodes, because no agent keeps an encrypted copy (an escrow) and they
/// cannot be derived. Each comes with the first node that has it.
fn unescrowed(Observed { members, .. }: &Observed, view: &View<'_>) -> Vec<NodeKey> {
    let is_derived = |key: &KeyId| view.bundles.iter().any(|bundle| bundle.key.as_ref() == Ok(key));
    let mut found: Vec<NodeKey> = Vec::new();
    for (node, report) in &members.reports {
        for key in report.local_keys() {
            if !is_derived(key) && !members.is_escrowed(key) && found.iter().all(|other| other.key != *key) {
                found.push(NodeKey { node: node.clone(), key: key.clone() });
            }
        }
    }
    found
}

/// The phase and the message for a step. `unanswered` are the nodes whose agents have yet to check their servers again.
fn phase(view: &View<'_>, step: &Step, unanswered: Vec<&str>) -> (Phase, String) {
    let state = view.state;
    let phase = match step {
        Step::Wait(Wait::Idle) => Phase::Idle,
        Step::Wait(Wait::Paused) => Phase::Paused,
        Step::Wait(Wait::Blocked(problem)) => return (Phase::Blocked, problem.message.clone()),
        Step::Wait(Wait::Approval) => return (Phase::AwaitingApproval, approval_message(view).to_owned()),
        _ if state.target.as_ref().is_some_and(|target| target.prepared && target.approved) => {
            Phase::Promoting
        }
        _ if state.target.is_some() => Phase::Preparing,
        _ if state.plan.generation == 0 => Phase::Adopting,
        _ if state.unmigrated && view.converged() => Phase::Migrating,
        _ if state.unmigrated => Phase::Promoting,
        _ if !state.withdrawn.is_empty() || !state.plan.remove.is_empty() => Phase::Pruning,
        _ if view.converged() => Phase::Auditing,
        _ => Phase::Preparing,
    };

    let behind = view.nodes.iter().filter(|node| node.loaded != Some(state.plan.generation));
    let behind: Vec<&str> = behind.map(|node| node.name.as_str()).collect();
    let message = match step {
        _ if view.nodes.is_empty() => {
            "no agent has reported; run coffer keys agent next to each API server".to_owned()
        }
        _ if !behind.is_empty() => format!("waiting for {}", behind.join(", ")),
        Step::Wait(Wait::Nodes) if !unanswered.is_empty() => {
            format!("waiting for {} to confirm", unanswered.join(", "))
        }
        Step::Wait(Wait::PruneDelay) => {
            format!("waiting for spec.pruneDelay before removing {}", names(&state.withdrawn))
        }
        _ => String::new(),
    };
    (phase, message)
}

fn approval_message(view: &View<'_>) -> &'static str {
    match view.policy.strategy {
        Strategy::Deterministic(Approval::Timed(_)) => {
            "waiting for approvalDelay, or for: coffer keys approve"
        }
        Strategy::Deterministic(Approval::Ready) => {
            "waiting for the Standby to load the key, or for: coffer keys approve"
        }
        _ => "waiting for: coffer keys approve",
    }
}

fn history_entry(event: &Event, view: &View<'_>) -> Option<HistoryEntry> {
    let (event, keys, detail) = match event {
        Event::Observed => return None,
        Event::RoleChanged(role) => ("RoleChanged", String::new(), format!("{role:?}")),
        Event::Started(0, cause) => ("Started", KeyId::default().to_string(), (*cause).to_owned()),
        Event::Started(revision, cause) => ("Started", format!("key_{revision}"), (*cause).to_owned()),
        Event::Added(keys) => ("Added", names(keys), String::new()),
        Event::Prepared(key) => ("Prepared", key.to_string(), String::new()),
        Event::Approved(key, how) => ("Approved", key.to_string(), (*how).to_owned()),
        Event::Promoted(key) => ("Promoted", key.to_string(), String::new()),
        Event::Migrated => ("Migrated", names(view.state.plan.write.as_slice()), String::new()),
        Event::Pruned(keys) => ("Pruned", names(keys), String::new()),
    };
    Some(HistoryEntry { time: view.now, event: event.to_owned(), keys, detail })
}

/// Describes this site's keys for the replicator and the other site.
fn keyring(observed: &Observed, view: &View<'_>) -> Keyring {
    let state = view.state;
    let settings = observed.config.spec.derivation();
    let group = settings.map(|settings| settings.group.clone()).unwrap_or_default();
    let root = observed.derivation.root.as_ref().and_then(|root| root.as_ref().ok());
    let loaded = view.nodes.iter().filter(|node| node.loaded == Some(state.plan.generation));
    Keyring {
        root_check_value: root.and_then(|root| root_check_value(root.expose(), &group)).unwrap_or_default(),
        group,
        dimension: settings.map(|settings| settings.dimension.clone()).unwrap_or_default(),
        resources: state.loaded_resources.clone(),
        keys: state.published_keys(view.nodes),
        write_prefix: state.published_writer(view.nodes),
        nodes_loaded: loaded.count().try_into().unwrap_or(u32::MAX),
        nodes_total: view.nodes.len().try_into().unwrap_or(u32::MAX),
    }
}

/// Describes each key of the files and of the plan for `status.keys`.
fn keys(observed: &Observed, view: &View<'_>, counts: Option<&Counts>) -> Vec<Key> {
    let plan = &view.state.plan;
    // While resources are being added, the counts are omitted, because the last audit did not cover those.
    let counts = counts.filter(|_| plan.write.is_some() || view.state.target.is_none());
    let describe = |id: &KeyId| Key {
        name: id.to_string(),
        revision: id.revision(),
        key_check_value: match observed.key(id) {
            Some(key) => key.key_check_value.clone(),
            // A derived key's check value is computed from the key itself, and another kind of check value
            // would look like a mismatch between the sites.
            None if id.revision().is_some() && observed.config.spec.derivation().is_some() => String::new(),
            None => id.check_value.clone(),
        },
        writes: view.managed_rules().any(|rule| rule.keys.first() == Some(id)),
        loaded: view.state.loaded.contains(id)
            || view.converged()
            || !(plan.keys.contains(id) || plan.remove.contains(id)),
        objects: counts.map(|counts| counts.get(&id.prefix).copied().unwrap_or(0)),
    };
    distinct(view.held().iter().chain(&plan.keys)).iter().map(describe).collect()
}

/// Logs the newest entry of the history if it is new, and each failed condition that has changed.
pub(super) fn log_changes(before: &Status, after: &Status) {
    if let Some(entry) = after.history.last().filter(|entry| before.history.last() != Some(entry)) {
        tracing::info!(keys = entry.keys, detail = entry.detail, "key rotation: {}", entry.event);
    }
    for condition in
        after.conditions.iter().filter(|new| new.status == "False" && !before.conditions.contains(new))
    {
        tracing::warn!(reason = condition.reason, "key rotation: {}", condition.message);
    }
}

/// Publishes the key manager's status as Prometheus gauges. A replica that does not lead passes `None`, which removes
/// all series.
pub(super) fn export(registry: &Registry, status: Option<(&Config, &Status)>) {
    // Each of these collects the series of one gauge. `number` adds a series with its label values.
    let mut revision = Counted::default();
    let mut phase = Counted::default();
    let mut verdict = Counted::default();
    let mut healthy = Counted::default();
    let mut objects = Counted::default();
    let mut rotated = Counted::default();
    let mut preparation = Counted::default();
    let mut at_risk = Counted::default();
    let mut due = Counted::default();
    let mut heartbeat = Counted::default();

    if let Some((config, status)) = status {
        let schedule = config.spec.policy(false).ok().filter(|_| !config.spec.follows_kms());
        if let Some(time) = schedule.and_then(|policy| status.rotation.due_at(&policy)) {
            due.number(&[], time.as_second() as f64);
        }
        if let Some(time) = status.observed_at {
            heartbeat.number(&[], time.as_second() as f64);
            verdict.number(&[&format!("{:?}", Report::of(config, status).verdict(time).health)], 1.0);
        }
        // These are the keys that would be lost with the nodes.
        at_risk.number(&[], unsaved(config, status).len() as f64);
        revision.number(&[], status.revision as f64);
        phase.number(&[&format!("{:?}", status.phase)], 1.0);
        for condition in &status.conditions {
            healthy.number(
                &[&condition.kind, &condition.reason],
                f64::from(u8::from(condition.status == "True")),
            );
        }
        for (key, count) in status.keys.iter().filter_map(|key| Some((key, key.objects?))) {
            objects.number(&[&key.name, &key.key_check_value], count as f64);
        }
        if let Some(time) = status.rotation.rotated_at {
            rotated.number(&[], time.as_second() as f64);
        }
        if let Some(millis) = status.rotation.preparation_millis {
            preparation.number(&[], millis as f64 / 1000.0);
        }
    }

    // Replace all series of each gauge, so that those which no longer apply disappear.
    let gauge = |name, help, labels: &'static [&'static str], series| {
        registry.gauge(name, help, labels).replace(series)
    };
    gauge("coffer_keys_revision", "Revision of the write key.", &[], revision);
    gauge("coffer_keys_unsaved", "Keys that are not escrowed, exported or derived.", &[], at_risk);
    gauge("coffer_keys_phase", "1 for the current phase of key rotation.", &["phase"], phase);
    gauge("coffer_keys_health", "1 for the verdict of coffer keys status.", &["health"], verdict);
    gauge("coffer_keys_condition", "1 if the condition is healthy.", &["type", "reason"], healthy);
    gauge(
        "coffer_keys_objects",
        "Stored objects per key at the last audit.",
        &["key", "check_value"],
        objects,
    );
    gauge("coffer_keys_last_rotation_timestamp_seconds", "End of the last rotation.", &[], rotated);
    gauge(
        "coffer_keys_rotation_due_timestamp_seconds",
        "Time by which the schedule replaces the write key.",
        &[],
        due,
    );
    gauge(
        "coffer_keys_status_timestamp_seconds",
        "Time at which the manager last wrote its status.",
        &[],
        heartbeat,
    );
    gauge(
        "coffer_keys_standby_preparation_seconds",
        "Time that the Standby took to load the last key.",
        &[],
        preparation,
    );
}
