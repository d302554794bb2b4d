//! The times at which the consuming pods started, for timelines.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde::Serialize;

use super::Holder;
use crate::pod::Run;
use crate::pod::uses::UseKind;
use crate::text::time;
use crate::verdict::{State, Verdict};

/// The times of one consuming pod, in RFC 3339.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct PodStart {
    /// The pod's name.
    pub pod: String,
    /// The time of the pod's creation.
    pub created: String,
    /// The earliest start of a container that uses the Secret and runs or has initialized the pod, or "".
    pub started: String,
}

/// The times of each unfinished pod among `holders`, sorted by name.
pub fn of(holders: &[Holder<'_>]) -> Vec<PodStart> {
    let mut pods = BTreeMap::new();
    for Holder { pod, consumer, .. } in holders.iter().filter(|it| !it.pod.finished) {
        let (_, earliest) = pods.entry(&pod.name).or_insert((pod.created, None));
        if let Some(Run::Running(at) | Run::Initialized(at)) = pod.run(&consumer.container) {
            *earliest = Some(at.min(earliest.unwrap_or(at)));
        }
    }

    let starts = pods.into_iter().map(|(pod, (created, started))| PodStart {
        pod: pod.clone(),
        created: time(created),
        started: started.map(time).unwrap_or_default(),
    });
    starts.collect()
}

/// For each use that is not current, the range of Unix times in which its pod has read the Secret. Returns `None`
/// unless all those uses are stale environment variables, because no other read can be dated.
///
/// An earlier run of a container can have passed its value on, so each range begins with the creation of the pod.
pub fn stale_reads(holders: &[Holder<'_>]) -> Option<Vec<RangeInclusive<i64>>> {
    let read = |Holder { pod, kind, consumer, may_be_cached, .. }: &Holder<'_>| {
        let (Run::Running(at) | Run::Initialized(at)) = pod.run(&consumer.container)? else { return None };
        let is_dated = *kind == UseKind::Environment && !may_be_cached && pod.silence.is_none();
        (is_dated && consumer.state == State::Stale).then(|| pod.created..=at.max(pod.created))
    };
    holders.iter().filter(|it| it.consumer.verdict != Verdict::Current).map(read).collect()
}
