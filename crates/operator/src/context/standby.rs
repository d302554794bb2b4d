//! Keeps the controllers idle on the Standby of a disaster-recovery pair.

use std::sync::Arc;

use coffer_runtime::api::Api;
use coffer_runtime::outage::{Cause, Outages};
use coffer_runtime::site::Site;

use super::shared::Shared;

/// Watches the Standby's marker, and pauses every queue while that does not permit writes. Never returns.
pub(crate) async fn follow(shared: Arc<Shared>, api: Api) {
    // Export the idle state as a metric, and add a health check that fails when reads of the marker keep failing.
    let help = "1 while the controllers are idle, because the cluster is or may be a Standby.";
    let gauge = shared.probes.registry.gauge("coffer_operator_idle", help, &["reason"]);
    let outages = Outages::new("standby-check", shared.clock.clone()).exported(&shared.probes.registry);
    let probed_outages = outages.clone();
    shared.probes.health.add("standby-check", move || !probed_outages.lasts(Site::MARKER));

    let mut last_state = None;
    let mut has_warned_of_permission = false;
    // `site` says whether the cluster is a Standby. Each change pauses or resumes the queues, and is logged once.
    let report = |site: &Site| {
        let was_idle = shared.idle.send_replace(!site.permits_writes());
        gauge.set(&["standby"], f64::from(*site == Site::Standby));
        gauge.set(&["unknown"], f64::from(matches!(site, Site::Unknown(_))));
        let previous_state = last_state.replace(std::mem::discriminant(site));
        if let Site::Unknown(error) = site {
            if outages.record_failure(Site::MARKER, Cause::of(error), &error.message) {
                tracing::warn!(%error, "cannot tell whether this cluster is a Standby; idle until kube-public/etcd-sync can be read");
            }
            return;
        }

        // The outage is dropped silently, because the messages below say how it has ended.
        outages.forget(Site::MARKER);
        match site {
            _ if previous_state == last_state => {}
            Site::Standby => {
                tracing::warn!(
                    "this cluster is a Standby; idle until the ConfigMap kube-public/etcd-sync is deleted"
                );
            }
            Site::Forbidden if !std::mem::replace(&mut has_warned_of_permission, true) => tracing::warn!(
                "the operator may not read the ConfigMap kube-public/etcd-sync, so it would keep working on a Standby; \
                 in a disaster-recovery pair, grant it get and watch"
            ),
            _ if was_idle && previous_state.is_some() => tracing::warn!("the controllers resume"),
            _ => {}
        }
    };
    match Site::follow(&api, &*shared.clock, report).await {}
}
