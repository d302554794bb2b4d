//! The times at which the consuming pods started, for timelines.

use std::collections::BTreeMap;

use serde::Serialize;

use super::Holder;
use super::pod::Run;
use crate::text::time;

/// The times of one consuming pod, in RFC 3339.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct PodStart {
    /// The pod's name.
    pub pod: String,
    /// The time of its creation.
    pub created: String,
    /// The earliest start of a container that uses the Secret and runs or has initialized the pod, or "".
    pub started: String,
}

pub(crate) fn of(holders: &[Holder<'_>]) -> Vec<PodStart> {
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
