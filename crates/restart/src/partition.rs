//! Whether an evicted pod of a partitioned StatefulSet would return in its own revision.
//!
//! A pod below the partition is created from the StatefulSet's current revision, even if a lower partition had
//! updated it before.

use coffer_inventory::object::Object;
use coffer_runtime::api::Api;

use crate::claims;
use crate::decision::Hindrance;
use crate::member::Member;

/// Fails if a pod that may be evicted would return in another revision than its own, or if that is unknown.
pub(crate) async fn check(api: &Api, member: &Member<'_>) -> Result<(), (Hindrance, String)> {
    let Some(partition) = &member.controller.partition else { return Ok(()) };
    let pods = claims::live_pods(api, member).await;
    let pods = pods.map_err(|error| (Hindrance::after(&error), format!("cannot read its pods: {error}")))?;

    let is_due = |pod: &&Object| {
        member.stale_pods.contains(&*pod.metadata.name)
            || member.live().any(|it| it.name == pod.metadata.name && it.health.is_down())
    };
    match pods.iter().filter(is_due).find(|pod| partition.would_revert(pod)) {
        None => Ok(()),
        Some(pod) if partition.revision.is_none() => Err((
            Hindrance::Unknown,
            format!("its status does not show the revision in which pod {} would return", pod.metadata.name),
        )),
        Some(pod) => Err((
            Hindrance::Blocked,
            format!(
                "pod {} would return in an earlier revision, because the partition was raised after its update; \
                 lower the partition to that pod",
                pod.metadata.name
            ),
        )),
    }
}
