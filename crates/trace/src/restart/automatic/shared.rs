//! Keeps a restart from delivering a value that another restart is trying or has failed with, although that object
//! causes no restarts, as a ConfigMap does by default. Such a value has no lane.

use std::collections::{BTreeMap, BTreeSet};

use coffer_runtime::api::{ApiError, ObjectKey};
use kube::Client;

use crate::restart::member::Member;
use crate::restart::progress::{self, Progress};
use crate::restart::record::{Attempt, Record};
use crate::restart::suspects::{self, Witness};
use crate::restart::tried::Times;
use crate::restart::{Revisions, plan, requirements};
use crate::secret::{self, Secret};
use crate::{Input, InputKind};

/// Holds back the members that would get an unproven key. `records` has one for each member.
///
/// After an error, no member may be restarted: its own read of that input can succeed.
pub(super) async fn hold(
    client: &Client,
    namespace: &str,
    members: &mut [Member<'_>],
    records: &[Record],
) -> Result<(), ApiError> {
    let due = Vec::from_iter((0..members.len()).filter(|it| is_due(&members[*it], &records[*it])));
    for (input, triers) in delivered(members, records) {
        let users = Vec::from_iter(due.iter().copied().filter(|it| members[*it].has_use_of(&input)));
        if users.is_empty() {
            continue;
        }
        let object = match Secret::get(client, input.kind, &ObjectKey::new(namespace, &input.name)).await {
            Ok(Some(object)) => object,
            Ok(None) => continue,
            // That lasts until somebody repairs it, and must not stop the other changes of the namespace.
            Err(error) if secret::is_unreadable(&error) => {
                users.iter().for_each(|it| members[*it].is_early = true);
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        for (index, attempt) in triers {
            let trier = &members[index];
            let unproven = unproven(members, trier, attempt, (&input, &object));
            let (is_trying, name) = (progress::is_untried(trier, attempt), trier.controller.name(false));
            for user in users.iter().filter(|it| **it != index) {
                let member = &mut members[*user];
                if suspects::would_get(member, &input, &unproven) {
                    member.is_early |= is_trying;
                    member.suspect =
                        member.suspect.take().or((!is_trying).then(|| (input.clone(), name.clone())));
                }
            }
        }
    }
    Ok(())
}

/// Holds back the members that would get a key of [`Member::besides`] which has reached another without a restart.
pub(super) fn hold_for_witnesses(members: &mut [Member<'_>], records: &[Record]) {
    let (revisions, mut found) = (Revisions::default(), Vec::new());
    for (index, member) in members.iter().enumerate() {
        for (input, keys) in member.besides.iter().filter(|it| member.change(it.0).is_none()) {
            let times =
                Times { last: keys.clone(), presumed: keys.clone(), present: keys.keys().cloned().collect() };
            let [doubted, trying] = Witness::new(member, &revisions).doubted(input, &times);
            let crashing = member.takers(input).filter(|pod| {
                pod.health.has_images() && plan::crash([*pod].into_iter(), member.now).is_some()
            });
            found.push((index, input.clone(), doubted, trying, crashing.map(|pod| pod.created).max()));
        }
    }
    for (witness, input, doubted, trying, crashing) in found {
        let name = members[witness].controller.name(false);
        for (index, (member, record)) in members.iter_mut().zip(records).enumerate() {
            if index != witness && is_due(member, record) && member.besides.contains_key(&input) {
                member.is_early |= suspects::would_get(member, &input, &trying);
                // A later write moves the times of all keys, so a pod that is older than that may have failed on one too.
                let is_at_risk = progress::risks_downtime(member)
                    && member.live().any(|pod| Some(member.last_read(pod, &input)) < crashing);
                if member.suspect.is_none() && (is_at_risk || suspects::would_get(member, &input, &doubted)) {
                    member.suspect = Some((input.clone(), name.clone()));
                }
            }
        }
    }
}

/// A complete restart is still on record in the round that starts the next one.
fn is_due(member: &Member<'_>, record: &Record) -> bool {
    let is_complete = |it: &Attempt| matches!(progress::of(member, it, false), Progress::Complete);
    !member.stale.is_empty() && record.attempt.as_ref().is_none_or(is_complete)
}

/// The inputs that restarts deliver without being for them, each with those restarts and the indexes of their members.
fn delivered<'r>(
    members: &[Member<'_>],
    records: &'r [Record],
) -> BTreeMap<Input, Vec<(usize, &'r Attempt)>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for (index, record) in records.iter().enumerate() {
        let Some(attempt) = &record.attempt else { continue };
        for input in BTreeSet::from_iter(members[index].uses().map(|it| it.input())) {
            if InputKind::ALL.contains(&input.kind) && !attempt.inputs.contains(&input) {
                all.entry(input).or_default().push((index, attempt));
            }
        }
    }
    all
}

/// The keys that `attempt` has delivered to `trier`, and with which no pod works, each with its last possible change.
///
/// A write of any key moves the times of all, so one that no pod of `trier` has followed counts with the time in the
/// record. Somebody else's restart has none there, and may have delivered a value from just before its start.
/// Another workload's pod from between the start and that write proves nothing, because a bad value can have returned.
fn unproven(
    members: &[Member<'_>],
    trier: &Member<'_>,
    attempt: &Attempt,
    (input, object): (&Input, &Secret),
) -> BTreeMap<String, i64> {
    let recorded = attempt.carried.get(input).map_or(attempt.started - 1, |it| it.0);
    let mut keys = requirements::taken(trier, input, object);
    keys.retain(|key, last| {
        let is_followed = trier.live().any(|pod| *last <= pod.created);
        let tried = if is_followed { *last } else { recorded.min(*last) };
        !members.iter().any(|it| {
            let is_trier = it.controller.object == trier.controller.object && it.asks_for(input, key);
            let mut takers = it.live().filter(|pod| is_trier || it.has_received(pod, input, key));
            takers.any(|pod| {
                let is_between = !is_trier && attempt.started < pod.created && pod.created <= *last;
                // A pod can be older than an object that it has waited for, such as a new namespace's `kube-root-ca.crt`.
                let has_waited = *last <= object.created() && Some(*last) <= pod.first_started;
                (has_waited || (tried < pod.created && !is_between)) && it.reservation(pod).is_none()
            })
        })
    });
    keys
}
