//! The conditions of the EtcdEncryptionConfig.

use coffer_crypto::derive::Algorithm;
use coffer_types::time::Timestamp;

use super::observe::Observed;
use crate::rotation::kms::{Action, Follower, IF_GONE, Probe, Standby};
use crate::rotation::layout::{KeyId, manages, names};
use crate::rotation::machine::{
    Approval, Concern, Guard, Members, Problem, RESTORED, Step, Strategy, View, Wait,
};
use crate::rotation::report::Phase;
use crate::rotation::role::Role;
use crate::rotation::spec::format_millis;
use crate::rotation::status::{Condition, KMS_HEALTHY, NodeStatus, STALE_AFTER, Status, is_recent};
use crate::{kms_health, pair};

/// The content of a condition, without its type and time. A check that finds nothing wrong returns none.
struct Finding {
    status: &'static str,
    reason: String,
    message: String,
}

fn failed(reason: &str, message: impl Into<String>) -> Finding {
    Finding { status: "False", reason: reason.to_owned(), message: message.into() }
}

fn unknown(reason: &str, message: impl Into<String>) -> Finding {
    Finding { status: "Unknown", reason: reason.to_owned(), message: message.into() }
}

impl From<Problem> for Finding {
    fn from(problem: Problem) -> Self {
        failed(problem.reason, problem.message)
    }
}

impl From<Concern> for Finding {
    fn from(concern: Concern) -> Self {
        match concern {
            Concern::Failed(problem) => problem.into(),
            Concern::Unknown(problem) => unknown(problem.reason, problem.message),
        }
    }
}

/// Computes the status conditions after `step`, for a site whose keys are in its encryption files and not in a KMS.
pub(super) fn of_local_keys(
    observed: &Observed,
    view: &View<'_>,
    status: &Status,
    guard: &Guard,
    step: &Step,
) -> Vec<Condition> {
    let blocked = match step {
        Step::Wait(Wait::Blocked(problem)) => Some(problem.clone().into()),
        _ => status.migration_failure().map(|failure| failed(&failure.reason, &failure.message)),
    };
    let mut findings = vec![
        ("Reconciled", blocked),
        ("Deployed", guard.servers(view, &observed.members).map(Finding::from)),
        ("Audited", audited(observed, view, status, guard)),
        (
            "KeysIntact",
            keys_intact(observed, view).or_else(|| write_key_restored(observed, view, status, guard)),
        ),
    ];

    findings.extend(kms_healthy(&observed.members));

    if observed.derivation.root.is_some() {
        let newest = || observed.derivation.bundles.last()?.key.as_ref().err().cloned();
        let problem = root_problem(observed).or_else(newest).or_else(|| target_problem(view));
        findings.push(("Derived", problem.map(Finding::from)));
        findings.push(("ApprovalDelaySufficient", approval_delay_sufficient(observed, view)));
    }

    let paired = paired(observed, view, status);
    if paired.is_some() || view.peer.is_some() {
        findings.push(("Paired", paired));
    }

    findings.into_iter().map(|(kind, finding)| condition(kind, finding, status, view.now)).collect()
}

/// The conditions of a site that follows a KMS.
pub(super) fn of_kms(
    observed: &Observed,
    status: &Status,
    action: &Action,
    follower: &Follower,
    can_audit: bool,
) -> Vec<Condition> {
    let blocked = match action {
        Action::Blocked(problem) => Some(problem.clone().into()),
        // An audit or a probe resolves no earlier problem, except the failure of such a step.
        Action::Audit | Action::Probe => status.conditions.iter().find_map(|old| {
            let remains = old.kind == "Reconciled" && old.status == "False" && old.reason != "StepFailed";
            remains.then(|| failed(&old.reason, &old.message))
        }),
        _ => None,
    };
    let retried = || status.migration_failure().map(|failure| failed(&failure.reason, &failure.message));
    let audited = if !can_audit {
        Some(unknown(
            "NoStore",
            "without --etcd-servers, the manager verifies no migration and calls no key ID unneeded",
        ))
    } else if follower.census().is_none() && status.phase != Phase::Migrating {
        Some(unknown("AuditPending", "the stored values have not been counted yet"))
    } else {
        None
    };

    let mut findings = vec![
        ("Reconciled", blocked.or_else(retried)),
        ("Deployed", observed.members.concern(observed.now).map(Finding::from)),
        ("Audited", audited),
    ];
    findings.extend(kms_healthy(&observed.members));
    if observed.role == Role::Standby || observed.peer.kms != Standby::Absent {
        findings.push(("Paired", paired_through_kms(observed, follower)));
    }
    findings.into_iter().map(|(kind, finding)| condition(kind, finding, status, observed.now)).collect()
}

/// The condition `KMSHealthy`, if some node's file has a KMS plugin.
fn kms_healthy(members: &Members) -> Option<(&'static str, Option<Finding>)> {
    let nodes_with = |result: Option<bool>| {
        let works = |report: &NodeStatus| report.evidence.as_ref().and_then(|evidence| evidence.kms_works);
        members.named(|report| report.has_kms() && works(report) == result).join(", ")
    };
    let [working, failing, unchecked] = [Some(true), Some(false), None].map(nodes_with);

    let finding = if !failing.is_empty() {
        Some(failed("KMSUnavailable", format!("the KMS does not work on {failing}; {}", kms_health::REMEDY)))
    } else if !unchecked.is_empty() {
        let message =
            format!("the KMS was not checked on {unchecked}; upgrade the agent, or see the server's /readyz");
        Some(unknown("KMSUnchecked", message))
    } else if working.is_empty() {
        return None;
    } else {
        None
    };
    Some((KMS_HEALTHY, finding))
}

/// The reason for which the Standby may be unable to read what the Active writes through its KMS.
fn paired_through_kms(observed: &Observed, follower: &Follower) -> Option<Finding> {
    if let Some(problem) = &observed.peer.problem {
        return Some(failed(&format!("{:?}", problem.reason), &problem.message));
    }

    if observed.role == Role::Standby {
        return replicator_missing(observed);
    }
    if observed.peer.is_silent {
        let message = format!("no Standby has reported in the last 5 minutes; {IF_GONE}");
        return Some(unknown("StandbyNotReady", &message));
    }
    if observed.peer.kms == Standby::Unreported {
        let message = format!(
            "the other site of the pair has not reported since the failover or pairing, and may need any key ID; \
             run coffer sync pair, or, {IF_GONE}"
        );
        return Some(unknown("StandbyNotReady", &message));
    }

    match observed.peer.kms.probe_under(follower.target()?) {
        Some(Probe { failure: Some(failure), .. }) => Some(failed("StandbyNotReady", failure)),
        Some(Probe { write_hashes: None, .. }) => Some(unknown(
            "StandbyNotReady",
            "the key ID with which the Standby writes is unknown, so none is called unneeded; run coffer keys \
             status there",
        )),
        Some(_) => None,
        None => {
            Some(unknown("StandbyNotReady", "the Standby has not read a value under the current key ID yet"))
        }
    }
}

pub(super) fn invalid_spec(before: &Status, message: &str, now: Timestamp) -> Vec<Condition> {
    vec![condition("Reconciled", Some(failed("SpecInvalid", message)), before, now)]
}

/// The earlier conditions, with `problem` as the reason for which the manager cannot work.
pub(super) fn blocked_by(problem: Problem, before: &Status, now: Timestamp) -> Vec<Condition> {
    let reconciled = condition("Reconciled", Some(problem.into()), before, now);
    let others = before.conditions.iter().filter(|other| other.kind != "Reconciled").cloned();
    [reconciled].into_iter().chain(others).collect()
}

/// Builds a condition, which is `True` without a finding. It keeps its transition time while its status stays.
fn condition(kind: &str, finding: Option<Finding>, before: &Status, now: Timestamp) -> Condition {
    let Finding { status, reason, message } = finding.unwrap_or_else(|| Finding {
        status: "True",
        reason: "AsExpected".into(),
        message: String::new(),
    });
    let unchanged = before.conditions.iter().find(|old| old.kind == kind && old.status == status);
    let last_transition_time = unchanged.map_or(now, |old| old.last_transition_time);
    Condition { kind: kind.to_owned(), status: status.to_owned(), reason, message, last_transition_time }
}

/// Returns why no new key may be derived: the root secret is missing, invalid or replaced, or the algorithm is unknown.
pub(super) fn root_problem(observed: &Observed) -> Option<Problem> {
    if let Err(problem) = observed.derivation.root.as_ref()? {
        return Some(problem.clone());
    }
    if let Err(error) = observed.config.spec.deterministic.derivation_algorithm.parse::<Algorithm>() {
        return Some(Problem::new("AlgorithmUnsupported", format!("spec.deterministic: {error}")));
    }

    let Problem { reason, message } = observed.derivation.bundles.last()?.key.as_ref().err()?;
    let advice = match observed.role {
        Role::Active => "put that root back, or keep this one with: coffer keys init --dimension NEW",
        Role::Standby => {
            "delete this site's root Secret, and run coffer keys root create with the Active's file"
        }
    };
    (*reason == "KeyCheckMismatch").then(|| Problem::new(reason, format!("{message}; {advice}")))
}

/// Returns why the seed bundle for which the current rotation waits yields no key. A newer bundle may be valid.
fn target_problem(view: &View<'_>) -> Option<Problem> {
    let target = view.state.target.as_ref().filter(|target| target.key.is_none())?;
    view.bundles.iter().find(|bundle| bundle.revision == target.revision)?.key.clone().err()
}

/// Reports agents whose reports are too old for a rotation to start.
/// After a restore of etcd, such a report lacks the later revisions, and one of them would be used again.
pub(super) fn outdated_reports(observed: &Observed) -> Option<Problem> {
    let silent = observed.members.silent(observed.now).join(", ");
    let message = format!("a rotation is due, but no agent has reported for {silent} in the last 5 minutes");
    (!silent.is_empty()).then(|| Problem::new("AgentMissing", message))
}

fn audited(observed: &Observed, view: &View<'_>, status: &Status, guard: &Guard) -> Option<Finding> {
    if let Some(concern) = guard.values(view, &observed.members) {
        return Some(concern.into());
    }
    let counts = guard.machine().counts()?;
    let mut kept = view.expired();
    kept.retain(|key| counts.contains_key(&key.prefix) && key.revision().is_some());

    let is_blocked = status.phase == Phase::Blocked || status.migration_failure().is_some();
    (is_blocked && !kept.is_empty()).then(|| {
        failed("RetentionExceeded", format!("kept because stored values use them: {}", names(&kept)))
    })
}

/// Reports that etcd was restored, until a rotation has replaced the write key.
/// The restored write key may be one that an emergency rotation had replaced.
fn write_key_restored(
    observed: &Observed,
    view: &View<'_>,
    status: &Status,
    guard: &Guard,
) -> Option<Finding> {
    let started = status.history.iter().rfind(|entry| entry.event == "Started");
    let is_replacing = view.state.target.is_some() && started.is_some_and(|entry| entry.detail == RESTORED);
    let message =
        "etcd was restored to a time before the nodes' newest key; a rotation replaces the write key";
    (is_replacing || guard.is_restored(view, &observed.members)).then(|| failed("WriteKeyRestored", message))
}

/// Reports a key of the plan that has lost its Secret, or that shares its name with another key.
fn keys_intact(observed: &Observed, view: &View<'_>) -> Option<Finding> {
    if let Some(problem) = &observed.unlisted {
        return Some(unknown(problem.reason, &problem.message));
    }

    let keys = &view.state.plan.keys;
    if let Some(key) = keys.iter().find(|key| key.revision().is_some() && observed.key(key).is_none()) {
        return Some(failed(
            "KeyMissing",
            format!(
                "the Secret of {key} is missing; only the nodes' files have the key; replace it with: coffer keys rotate"
            ),
        ));
    }

    // Two keys of one name stop being a problem once a later key writes.
    let is_current = |key: &&KeyId| Some(view.state.revision) <= key.revision();
    let shares_name = |key: &&KeyId| keys.iter().any(|other| other.prefix == key.prefix && other != *key);
    let key = keys.iter().filter(is_current).find(shares_name)?;
    let message = format!("two keys are named {key}, and both are kept for reading; rotate on the Active");
    Some(failed("SeedBundleConflict", message))
}

/// Reports a timed approval whose delay is shorter than the Standby took to load the last key.
fn approval_delay_sufficient(observed: &Observed, view: &View<'_>) -> Option<Finding> {
    let (Role::Active, Strategy::Deterministic(Approval::Timed(delay))) = (view.role, view.policy.strategy)
    else {
        return None;
    };
    let measured = view.state.preparation_millis.filter(|millis| delay.as_millis() < u128::from(*millis))?;
    let message = format!(
        "approvalDelay is {}, but the Standby took {} to load the last key; raise it, or use ready-approval",
        observed.config.spec.deterministic.approval_delay,
        format_millis(measured)
    );
    Some(failed("ApprovalDelayTooShort", message))
}

/// Computes the condition `Paired`: returns why the Standby may be unable to read what the Active writes with local
/// keys.
///
/// Local keys are those in the encryption file, as opposed to a KMS. `None` means that nothing is wrong.
fn paired(observed: &Observed, view: &View<'_>, status: &Status) -> Option<Finding> {
    // `view.peer` has the keys that the other site publishes. First come the problems that either site can see.
    let mismatch = view.peer.and_then(|peer| match view.role {
        Role::Active => pair::mismatch(&status.keyring, peer),
        Role::Standby => pair::mismatch(peer, &status.keyring),
    });

    // Add the problem that the replicator has reported. `KeyNotLoaded` is ignored, because every rotation has a period
    // in which the Standby is still loading.
    let reported =
        observed.peer.problem.clone().filter(|problem| problem.reason != pair::Reason::KeyNotLoaded);
    if let Some(problem) = mismatch.or(reported) {
        return Some(failed(&format!("{:?}", problem.reason), problem.message));
    }

    // In a pair, the file must not encrypt a resource with keys that rotation does not manage.
    if let Some(name) = view.peer.and_then(|_| unmanaged_resource(view)) {
        let message =
            format!("the file encrypts {name}; add it to spec.resources so that it can be replicated");
        return Some(failed("ResourceUnmanaged", message));
    }

    if view.role == Role::Standby {
        return standby_receives_keys(observed);
    }

    // On the Active, a missing report matters only if a Standby has reported before, or must approve new keys.
    let Some(standby) = view.peer else {
        let expects_standby =
            observed.peer.is_silent || view.policy.strategy == Strategy::Deterministic(Approval::Ready);
        return expects_standby
            .then(|| unknown("StandbyNotReady", "no Standby has reported in the last 5 minutes"));
    };

    // The Standby must have the key with which the Active writes now.
    let is_missing = |key: &&KeyId| !standby.holds(&key.prefix, &key.check_value);
    if let Some(write) = view.state.plan.write.as_ref().filter(is_missing) {
        return Some(failed("StandbyNotReady", format!("the Standby has not loaded the write key {write}")));
    }

    // The next write key (`target`) counts once this site's servers have loaded it (`prepared`). It is a problem only
    // if the Standby has had five minutes to load it.
    let target = view.state.target.as_ref().filter(|target| target.prepared)?;
    let key = target.key.as_ref().filter(is_missing)?;
    (!is_recent(target.added_at, view.now, STALE_AFTER)).then(|| {
        let message =
            format!("the Standby has not loaded {key} within 5 minutes; run coffer keys status there");
        failed("StandbyNotReady", message)
    })
}

/// The reason for which a Standby does not receive the Active's keys.
fn standby_receives_keys(observed: &Observed) -> Option<Finding> {
    let Some(settings) = observed.config.spec.derivation() else {
        return Some(failed("StrategyMismatch", "a Standby needs spec.keyStrategy: deterministic"));
    };
    if let Some(foreign) = observed.derivation.newest.as_ref().filter(|seed| !seed.belongs_to(settings)) {
        let message =
            format!("the newest seed bundle, of group {:?}, has another group or dimension", foreign.group);
        return Some(failed("GroupMismatch", message));
    }
    let is_keyring_unknown = observed.peer.keyring.is_none();
    replicator_missing(observed).or_else(|| {
        is_keyring_unknown.then(|| unknown("KeyUnknown", "the Active has not published its keys"))
    })
}

fn replicator_missing(observed: &Observed) -> Option<Finding> {
    let message = "no replicator holds its Lease; start one with: coffer sync run";
    (!observed.peer.replicating).then(|| unknown("ReplicatorMissing", message))
}

/// A resource that the first node's file encrypts in a rule that rotation does not manage.
fn unmanaged_resource<'a>(view: &View<'a>) -> Option<&'a String> {
    let rules = &view.nodes.first()?.rules;
    let encrypting = rules.iter().filter(|rule| !rule.keys.iter().all(KeyId::is_identity));
    encrypting.flat_map(|rule| &rule.resources).find(|name| !manages(rules, view.scope(), name))
}
