//! A change that has reached a workload without a restart, as after a drain or a release. Pure.
//!
//! Until one of the new pods works, it counts as a restart that is under way, and it can fail as one does.

use std::collections::BTreeSet;

use super::member::Member;
use super::progress::GRACE;
use super::record::Attempt;
use super::stage::Stage;
use crate::{Input, Verdict, wait};

pub(super) struct Exposure {
    /// What the new pods amount to. It is not recorded.
    pub(super) attempt: Attempt,
    /// Describes one that crashes. A slow one is no doubt, because drains and autoscalers often remove those.
    pub(super) doubt: Option<String>,
}

/// Only the inputs that `matter` are considered.
pub(super) fn of<'a>(member: &Member<'a>, matter: impl Fn(&Input) -> bool) -> Option<(Stage<'a>, Exposure)> {
    let (mut inputs, mut troubled) = (BTreeSet::new(), Vec::new());
    for (input, change) in member.changes.iter().chain(&member.incidental) {
        if !matter(input) || Some(change.changed) < member.proven(input) {
            continue;
        }
        for pod in member.takers(input).filter(|pod| change.changed <= pod.created && pod.health.has_images())
        {
            if let Some((verdict, symptom)) = member.reservation(pod) {
                inputs.insert(input.clone());
                troubled.push((pod, verdict, symptom));
            }
        }
    }
    let started = troubled.iter().map(|(pod, ..)| pod.created).min()?;
    let (pod, verdict, symptom) =
        troubled.into_iter().max_by_key(|(pod, verdict, _)| (*verdict, -pod.created))?;
    let limit = if verdict == Verdict::Stale { GRACE } else { member.controller.deadline };
    let state = format!("pod {}, which has the change: {symptom}", pod.name);
    let doubt = (verdict == Verdict::Stale).then(|| state.clone());
    // A pod that has worked for long gets the same time for a passing fault.
    let since = pod.readiness_changed.map_or(pod.created, |it| it.max(pod.created));
    let has_failed = since + limit <= member.now && pod.health.trouble(member.now, wait::PROBATION).is_some();
    let stage = if has_failed { Stage::Failed(state) } else { Stage::Rolling(state, None) };
    Some((stage, Exposure { attempt: Attempt::new(started, member.controller.method, inputs), doubt }))
}
