//! Opens, updates and ends attempts (invariants 2 and 6).
//!
//! | What is seen | The attempt |
//! |---|---|
//! | its workload works with a value | loses that value, and ends with the last |
//! | a pod that has its values keeps failing | has failed |
//! | its restart is held up by anything else | is stalled |
//! | its workload is deleted, scaled to zero, reverted or restarted again | has failed if it was in trouble, and is otherwise abandoned |

use std::collections::BTreeSet;

use coffer_inventory::input::{Input, InputKind};
use coffer_inventory::workload::{Method, Obstacle};

use super::Facts;
use crate::annotation::{Annotation, values_at};
use crate::member::Member;
use crate::onset::was_failing;
use crate::progress::{self, Progress};
use crate::reads::Read;
use crate::record::{Attempt, MEMORY, Restart, State, Time, Value, Values, find_same};
use crate::symptoms::{self, GRACE};

/// The seconds that a process has between recording a restart and patching its workload. After that, it is presumed to
/// have been killed, and the attempt is dropped.
const PATCH_TIME: i64 = 15;
/// The most ended attempts that a record keeps once none of their values is present.
const MAX_EXPIRING: usize = 64;

/// Brings the record's attempts up to date with the present workloads and pods, and returns them. An attempt tracks one
/// workload that has been given new values, until it works or fails with them.
pub(super) fn update(facts: &Facts<'_>) -> Vec<Attempt> {
    let members = &facts.snapshot.members;
    // Drop the attempts that were saved for a restart whose patch never reached the workload.
    let mut attempts = facts.record.attempts.clone();
    attempts.retain_mut(|it| it.state != State::Starting || confirm(facts, it));

    // Add the attempts that the record does not have yet: failures in annotations, restarts by others, values that pods
    // got without a restart, and other namespaces' attempts with the same values.
    for member in members {
        import_failures(facts, member, &mut attempts);
    }
    for member in members {
        adopt_restart(facts, member, &mut attempts);
        note_deliveries(facts, member, &mut attempts);
    }
    copy_from_other_namespaces(facts, &mut attempts);

    // Split off what the user has excluded with `--exclude`, so that it no longer holds back other workloads.
    let excluded = Vec::from_iter(attempts.iter_mut().filter_map(|it| exclude(facts, it)));
    attempts.splice(..0, excluded);

    follow_all(facts, &mut attempts);
    expire(facts, &mut attempts);
    attempts
}

/// Updates each attempt that is past its start from its workload's pods, and ends those that cannot continue.
fn follow_all(facts: &Facts<'_>, attempts: &mut [Attempt]) {
    // The newest attempts come first, so that a later restart of a workload ends its earlier attempts.
    let mut restarted = BTreeSet::new();
    for attempt in attempts.iter_mut().rev().filter(|it| it.state != State::Starting) {
        let object = attempt.object(facts.namespace);
        let is_observed =
            attempt.namespace.is_none() && !facts.snapshot.observed.unlisted().any(|it| it == object.kind);
        // Only an attempt whose workload could be listed here is updated. It ends if that is gone or has no replicas.
        if is_observed {
            let member = facts.snapshot.member(&attempt.workload).filter(|it| 0 < it.controller.wanted);
            if member.is_none() || restarted.contains(&attempt.workload) {
                end(attempt);
            }
            if attempt.restart.is_some() {
                restarted.insert(attempt.workload.clone());
            }
            if let Some(member) = member {
                follow(facts, member, attempt);
            }
        }

        // Drop the values that have worked in any workload. Only a restart in this namespace that was not abandoned
        // keeps them, because its failure outweighs another workload's success.
        if attempt.is_unplanned || attempt.namespace.is_some() || attempt.state == State::Abandoned {
            attempt.values.retain(|it| !facts.tried.contains(it));
        }
    }
}

/// If the command excludes the workload of `attempt`, stops the attempt from holding back other workloads.
///
/// An exclusion applies only to the objects that the command names. If the attempt has values of other objects too,
/// it keeps those, and the rest is returned as a separate, ignored attempt.
fn exclude(facts: &Facts<'_>, attempt: &mut Attempt) -> Option<Attempt> {
    let members = &facts.snapshot.members;
    let object = attempt.object(facts.namespace);
    if attempt.is_ignored
        || attempt.state == State::Starting
        || !facts.policy.excluded.iter().any(|it| it.is(&object))
    {
        return None;
    }

    let is_named = |input: &Input| members.iter().any(|it| it.triggers.contains(input));
    let wanted: Values = facts.lacked.iter().filter(|it| is_named(&it.input)).cloned().collect();
    let is_wanted = |value: &Value| find_same(&wanted, value).is_some();
    if !attempt.inputs().any(is_named) && !attempt.values.iter().any(is_wanted) {
        return None;
    }

    // No command can name a SecretProviderClass.
    let is_lifted =
        |it: &Value| is_named(&it.input) || is_wanted(it) || it.input.kind == InputKind::ProviderClass;
    let (values, kept): (Values, Values) = attempt.values.iter().cloned().partition(is_lifted);
    if kept.is_empty() {
        attempt.is_ignored = true;
        return None;
    }
    attempt.values = kept;
    (!values.is_empty()).then(|| Attempt { values, restart: None, is_ignored: true, ..attempt.clone() })
}

/// Creates the attempt for a restart of the workload `member` that begins now, because `inputs` have changed. If the
/// workload was already failing, the attempt holds back no other, unless the restart `is_repair` of an earlier failure.
pub(super) fn open(
    facts: &Facts<'_>,
    member: &Member<'_>,
    method: Method,
    inputs: &BTreeSet<Input>,
    is_repair: bool,
) -> Attempt {
    let causes = || member.lacking().filter(|it| inputs.contains(it.input));
    let is_known = causes().any(Read::lacks);
    let mut values = &member.lacked() - &facts.tried;
    values.extend(causes().filter(|it| it.lacks() || !is_known).flat_map(Read::lacked));

    let wanted = (method == Method::Eviction).then_some(member.controller.wanted);
    Attempt {
        workload: member.name.clone(),
        started: facts.now,
        state: State::Starting,
        implied: implied(member, &values),
        values,
        restart: Some(Restart { method, resumed: None, wanted, inputs: inputs.clone() }),
        is_ignored: !is_repair
            && (was_broken(member, inputs)
                || inputs.iter().any(|it| facts.record.was_broken(it, &member.name))),
        ..Attempt::default()
    }
}

/// Whether the workload's newest pods were failing before `inputs` changed, so that the next ones will fail too.
fn was_broken(member: &Member<'_>, inputs: &BTreeSet<Input>) -> bool {
    let changed = member.lacking().filter(|it| inputs.contains(it.input)).map(|it| it.present.since).max();
    let newest = member.live().map(|pod| pod.created).max();
    changed.is_some_and(|changed| {
        let mut pods = member.live().filter(|pod| Some(pod.created) == newest);
        pods.all(|pod| symptoms::trouble(pod, member.now).is_some() && was_failing(pod, changed, member.now))
    })
}

/// The Secrets and ConfigMaps of those `values` that the workload is only presumed to receive, because its pod spec
/// does not show that they reach a container.
fn implied(member: &Member<'_>, values: &Values) -> BTreeSet<Input> {
    let is_received = |value: &Value| member.reads.iter().any(|it| it.is_received && it.is_of(value));
    values.iter().filter(|it| !is_received(it)).map(|it| it.input.clone()).collect()
}

/// How far the restart of `attempt` has come, or `None` if it has none. Only the first workload that gets a value
/// has to pass the probation.
pub(super) fn progress<'a>(
    facts: &Facts<'_>,
    member: &Member<'a>,
    attempt: &Attempt,
) -> Option<Progress<'a>> {
    let is_first = attempt.values.is_empty() || !attempt.values.is_subset(&facts.tried);
    let restart = attempt.restart.as_ref()?;
    let probation = (is_first && !facts.is_cut_over(&restart.inputs)).then_some(facts.policy.probation);
    Some(progress::of(member, attempt.started, restart, probation, facts.policy.evict))
}

/// Marks a starting `attempt` as running if its workload shows the patch. Returns false if the attempt should be
/// dropped, because the patch is overdue.
fn confirm(facts: &Facts<'_>, attempt: &mut Attempt) -> bool {
    let controller = facts.snapshot.member(&attempt.workload).map(|it| it.controller);
    let patched =
        controller.and_then(|it| it.restarted_at.max(Annotation::of(it).attempt.map(|it| it.started)));
    if Some(attempt.started) <= patched {
        attempt.state = State::Running;
    }
    attempt.state == State::Running || facts.now < attempt.started + PATCH_TIME
}

fn is_same(one: &Attempt, other: &Attempt) -> bool {
    (&one.namespace, &one.workload, one.started) == (&other.namespace, &other.workload, other.started)
}

/// Adds the failures that an earlier release has stored in the workload's annotation.
fn import_failures(facts: &Facts<'_>, member: &Member<'_>, attempts: &mut Vec<Attempt>) {
    for failure in Annotation::of(member.controller).failures(facts.namespace, facts.record) {
        match attempts.iter_mut().find(|it| is_same(it, &failure) && it.state == failure.state) {
            Some(known) => known.values.extend(failure.values),
            None => attempts.insert(0, failure),
        }
    }
}

/// Adds an attempt for a restart of the workload `member` that the record lacks, so that other workloads wait for its
/// result too. Such a restart is in the workload's annotation, or comes from `kubectl rollout restart`.
fn adopt_restart(facts: &Facts<'_>, member: &Member<'_>, attempts: &mut Vec<Attempt>) {
    // Find both kinds of restart, each with its start time.
    let controller = member.controller;
    let last_attempt = attempts.iter().rfind(|it| it.is_of(&member.name) && it.restart.is_some());
    let annotated = Annotation::of(controller).attempt.map(|it| (it.started, it.restart));

    let by_hand = restart_by_hand(member, last_attempt);

    // Take the later of the two, if it is newer than every restart on record.
    let last_recorded = facts.record.attempts.iter().filter(|it| it.is_of(&member.name) && !it.is_unplanned);
    let last_recorded = last_recorded.map(|it| it.started).max();
    let found =
        by_hand.into_iter().chain(annotated).filter(|it| last_recorded < Some(it.0) && it.0 <= facts.now);
    let Some((started, restart)) = found.max_by_key(|it| it.0) else { return };

    // The attempt has the values from the time of the restart, except those that the workload's pods do not use, and
    // those that have worked somewhere and that no pod lacks.
    let mut values: Values =
        restart.inputs.iter().flat_map(|it| values_at(facts.record, it, started)).collect();
    values.retain(|value| {
        (member.reads.is_empty() || member.reads.iter().any(|it| it.is_of(value)))
            && (facts.lacked.contains(value) || !facts.tried.contains(value))
    });

    let workload = member.name.clone();
    let implied = implied(member, &values);
    attempts.push(Attempt {
        workload,
        started,
        values,
        implied,
        restart: Some(restart),
        ..Attempt::default()
    });
}

/// The time of the workload's last restart, as by `kubectl rollout restart`, and a description of that restart.
///
/// It counts for the earlier changes that the pods lack, and for those of `last_attempt`. Returns `None` if there are
/// no such changes, or if the workload's controller would not replace its pods, as when it is paused.
fn restart_by_hand(member: &Member<'_>, last_attempt: Option<&Attempt>) -> Option<(i64, Restart)> {
    let controller = member.controller;
    let is_effective = controller.obstacle.is_none_or(|it| it == Obstacle::Degraded);
    controller.restarted_at.filter(|_| is_effective).and_then(|started| {
        let causes =
            member.lacking().filter(|it| member.stale.contains(it.input) && it.present.since < started);
        let inputs = causes.map(|it| it.input).chain(last_attempt.into_iter().flat_map(Attempt::inputs));
        let restart = Restart {
            method: controller.method,
            resumed: None,
            wanted: None,
            inputs: inputs.cloned().collect(),
        };
        (!restart.inputs.is_empty()).then_some((started, restart))
    })
}

/// Opens an attempt for new values that have reached the pods of `member` without a restart by Coffer, as after a drain
/// or a release. Other workloads then wait to see whether those values work.
fn note_deliveries(facts: &Facts<'_>, member: &Member<'_>, attempts: &mut Vec<Attempt>) {
    let own_attempts = || attempts.iter().filter(|it| it.is_of(&member.name) && it.state != State::Abandoned);
    // The workload's attempts whose pods are failing now.
    let troubled =
        Vec::from_iter(own_attempts().filter(|it| it.trouble.is_some() && member.trouble(it).is_some()));

    let mut values = Values::new();
    let mut started = facts.now;
    // Collect the values of the pods that have not yet stayed ready for the probation. A `read` is one container's use
    // of one key.
    for read in member.reads.iter().filter(|it| it.is_received) {
        if symptoms::unproven(read.pod, facts.policy.probation, facts.now).is_none() {
            continue;
        }
        if was_failing_before(facts, member, read, &troubled) {
            continue;
        }

        // A value matters if it has worked nowhere yet, and another pod lacks it or the command waits for it.
        let is_awaited = facts.policy.awaits_all && member.triggers.contains(read.input);
        for value in read.present_values().filter(|it| read.may_have(it) && !facts.tried.contains(it)) {
            let matters = is_awaited || find_same(&facts.lacked, &value).is_some();
            if matters && own_attempts().all(|it| !it.values.contains(&value)) {
                // The attempt begins when the first container can have got one of its values.
                started = started.min(read.at.max(read.present.since + 1));
                values.insert(value);
            }
        }
    }

    if !values.is_empty() {
        attempts.push(Attempt {
            workload: member.name.clone(),
            started,
            values,
            is_unplanned: true,
            ..Attempt::default()
        });
    }
}

/// Whether the pod of `read` was failing before it got the key's present value, so that it says nothing about that
/// value. `troubled` has the workload's attempts whose pods are failing. A change of one of their objects may be the
/// correction, so it still has to be tried.
fn was_failing_before(
    facts: &Facts<'_>,
    member: &Member<'_>,
    read: &Read<'_>,
    troubled: &[&Attempt],
) -> bool {
    if facts.record.was_broken(read.input, &member.name) {
        true
    } else if troubled.is_empty() {
        read.pod.created < read.present.since
            && read.pod.health.has_images()
            && was_failing(read.pod, read.present.since, facts.now)
    } else {
        troubled.iter().all(|it| it.is_ignored || !it.concerns(read.input))
    }
}

/// Copies the attempts of other namespaces that concern values which a pod here lacks.
///
/// Each record has its own key for fingerprints, so a copy lists this namespace's own form of the shared values.
fn copy_from_other_namespaces(facts: &Facts<'_>, attempts: &mut Vec<Attempt>) {
    for other in &facts.context.others {
        attempts.retain(|it| it.is_ignored || it.namespace.as_ref() != Some(&other.namespace));
        for original in other.record.attempts.iter().filter(|it| it.namespace.is_none() && !it.is_ignored) {
            let is_shared = |value: &&Value| {
                let theirs = facts.digests.get(value).map(|it| other.record.key.fingerprint(it));
                original.values.iter().any(|it| Some(it.fingerprint) == theirs)
            };
            let mut copy = Attempt {
                workload: original.workload.clone(),
                namespace: Some(other.namespace.clone()),
                started: original.started,
                state: original.state,
                values: facts.lacked.difference(&facts.tried).filter(is_shared).cloned().collect(),
                trouble: original.trouble.as_ref().map(|_| "its pods did not work".to_owned()),
                ..Attempt::default()
            };

            // An exclusion of an earlier copy stays in effect for its values.
            for lifted in attempts.iter().filter(|it| it.is_ignored) {
                if is_same(lifted, &copy) {
                    copy.values.retain(|it| find_same(&lifted.values, it).is_none());
                }
            }
            if !copy.values.is_empty() {
                attempts.push(copy);
            }
        }
    }
}

/// Ends an attempt whose values nothing delivers any more. One that was in trouble has failed, because whoever
/// ended it may have seen it fail. Any other is abandoned.
fn end(attempt: &mut Attempt) {
    let is_inconsequential =
        attempt.is_unplanned && attempt.state == State::Running || attempt.state == State::Stalled;
    if attempt.trouble.is_none() && is_inconsequential {
        attempt.values.clear();
    }
    attempt.restart = None;
    attempt.state = if attempt.trouble.is_some() { State::Failed } else { State::Abandoned };
}

/// The values of `attempt` that the workload's containers have, according to their `reads`.
fn received<'r>(attempt: &Attempt, reads: impl Iterator<Item = &'r Read<'r>>) -> Values {
    let reads = reads.filter(|it| it.is_received || attempt.implied.contains(it.input));
    reads.flat_map(|read| attempt.values.iter().filter(|it| read.may_have(it))).cloned().collect()
}

/// Updates the state of `attempt` from the pods of its workload `member`, and removes the values that have worked.
fn follow(facts: &Facts<'_>, member: &Member<'_>, attempt: &mut Attempt) {
    // A pod whose crash or slow start the attempt's values can have caused, with a description.
    let trouble = member.trouble(attempt);
    let started = attempt.started;
    let now = facts.now;

    // End a trouble-free attempt that is over a day old and has no older pod left. Coffer has missed its end, and a
    // crash so much later says nothing about its values.
    if attempt.trouble.is_none() && started + MEMORY < now && member.live().all(|pod| started <= pod.created)
    {
        attempt.values.clear();
        return end(attempt);
    }

    // A value is proven once a pod that has it has stayed ready for the probation, while no pod fails with it.
    let is_proof = |read: &&Read<'_>| trouble.is_none() && (attempt.is_unplanned || started <= read.at);
    let proven = received(attempt, member.working(facts.policy.probation).filter(is_proof));
    // There is no progress if the pods got the values without a restart, or if the restart has ended.

    // Update the state. `progress` is `None` if the pods got the values without a restart, or if that has ended.
    match (progress(facts, member, attempt), trouble) {
        (Some(progress), trouble) => {
            // Once all values are proven, an earlier failure no longer counts.
            if !proven.is_empty() && proven == attempt.values {
                (attempt.state, attempt.trouble) = (State::Running, None);
            }
            follow_restart(facts, member, attempt, progress, trouble.map(|it| it.1));
        }
        (None, Some((pod, symptom))) if attempt.state == State::Running => {
            // The attempt fails if the pod is down after a short grace period for a crash, or else after the workload's
            // deadline. Until then a slow pod is not noted, because drains and autoscalers often remove one.
            let crashes = pod.health.has_failed(now);
            let limit = if crashes { GRACE } else { member.controller.deadline };
            if pod.health.is_down() && started + limit <= now {
                attempt.state = State::Failed;
            }
            if crashes || attempt.state == State::Failed {
                attempt.trouble.get_or_insert(symptom);
            }
        }
        // No pod has the values any more.
        (None, _) if member.trying(attempt).is_empty() => end(attempt),
        (None, _) => {}
    }

    // Remove the proven values. A running restart keeps them, because its later pods can still fail on them.
    if attempt.restart.is_none() || attempt.state != State::Running {
        attempt.values.retain(|it| !proven.contains(it));
    }
}

/// Sets the state of an `attempt` of the workload `member` from the `progress` of its restart. `trouble` describes a
/// pod's symptom that the attempt's values can have caused. An attempt fails only with such trouble, and is stalled if
/// anything else holds it up.
fn follow_restart(
    facts: &Facts<'_>,
    member: &Member<'_>,
    attempt: &mut Attempt,
    progress: Progress<'_>,
    mut trouble: Option<String>,
) {
    let started = attempt.started;
    let is_stalled = progress::is_stalled(member, attempt, facts.policy.probation);
    let Some(restart) = &mut attempt.restart else { return };

    // While evictions meet trouble, remember the highest number of replicas, so that a scale-down cannot hide a
    // failure. Forget it once a new pod has worked.
    if restart.method == Method::Eviction && trouble.is_some() {
        restart.wanted = restart.wanted.max(Some(member.controller.wanted));
    } else if member.working(facts.policy.probation).any(|it| started <= it.pod.created) {
        restart.wanted = None;
    }
    // A scale-down that removed the first new pod counts as trouble, because that pod may have been failing.
    if let Progress::Failed(why) = &progress
        && progress::has_lost_successor(member, started, restart)
    {
        trouble = Some(why.clone());
    }

    // The attempt keeps its first trouble.
    let is_troubled = trouble.is_some();
    attempt.trouble = attempt.trouble.take().or(trouble);

    attempt.state = match progress {
        Progress::Complete => {
            // Remove the values that the pods now have. If a pod is still stale without a newer change, the restart had
            // no effect. It then stays on record as stalled, so that it is not repeated for ever.
            attempt.values = &attempt.values - &received(attempt, member.reads.iter());
            let has_newer = member.reads.iter().any(|it| started <= it.present.since);
            if member.stale.is_empty() || has_newer {
                return end(attempt);
            }
            State::Stalled
        }
        Progress::Reverted if attempt.trouble.is_some() => State::Failed,
        Progress::Reverted => State::Abandoned,
        _ if attempt.state == State::Failed => State::Failed,
        Progress::Failed(_) if is_troubled => State::Failed,
        Progress::Rolling(..) if is_troubled || !is_stalled => State::Running,
        Progress::Rolling(..) | Progress::Failed(_) => State::Stalled,
    };
}

/// Drops the attempts that have neither a restart nor unproven values. One that has ended is kept for [`MEMORY`] after
/// its last value has disappeared, in case that returns.
fn expire(facts: &Facts<'_>, attempts: &mut Vec<Attempt>) {
    attempts.retain(|it| it.restart.is_some() || !it.values.is_empty());

    let versions = facts.record.inputs.values().flat_map(|it| it.keys.values()).filter_map(|it| it.last());
    let present = BTreeSet::from_iter(versions.flat_map(|it| &it.fingerprints));
    let mut expiring = 0;
    for attempt in attempts.iter_mut().rev() {
        let is_over =
            attempt.restart.is_none() && attempt.values.iter().all(|it| !present.contains(&it.fingerprint));
        expiring += usize::from(is_over);
        let end = if MAX_EXPIRING < expiring {
            Time(facts.now)
        } else {
            attempt.expires.unwrap_or(Time(facts.now + MEMORY))
        };
        attempt.expires = is_over.then_some(end);
    }

    attempts.retain(|it| it.expires.is_none_or(|end| facts.now < end.0));
}
