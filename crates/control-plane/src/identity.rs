//! Announces an API server to the key manager.

use std::sync::Arc;
use std::time::Duration;

use coffer_auth::ports::{Change, GroupResource, Interest, Objects, UserInfo};
use coffer_keys::rotation::Identity;
use coffer_keys::rotation::agent::Metrics;
use coffer_runtime::api::Api;
use coffer_runtime::metrics::Registry;
use coffer_types::time::Clock;
use futures::StreamExt as _;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::ControlPlane;

/// How long the shutdown waits for the release of the server's identity Lease. If the store does not respond, the Lease
/// expires by itself.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// A background task that keeps a Lease for this server, from which the rotation of encryption keys learns that the
/// server exists.
pub struct Announcement {
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl Announcement {
    /// Starts keeping the Lease under the name `holder`, as soon as the CRD for the rotation of encryption keys is
    /// installed.
    ///
    /// It does not wait for readiness, because a server that lacks a key takes requests too.
    pub fn start(control_plane: &ControlPlane, holder: String) -> Self {
        let metrics = control_plane.metrics.clone();
        let clock = control_plane.clock.clone();
        let objects = control_plane.objects.clone();
        let groups = ["system:masters", "system:authenticated"].map(Into::into).into();
        let user = UserInfo { name: "system:apiserver".into(), groups, ..UserInfo::default() };
        let api = Api::new(kube::Client::new(control_plane.server.in_process(user), "default"));

        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let task = tokio::spawn(async move {
            if stopped.run_until_cancelled(rotation_installed(&*objects, &*clock)).await.is_none() {
                return;
            }

            let started = || Metrics::parse(&metrics.render()).started_micros;
            // A server without an encryption configuration has not published its start time yet.
            if started() == 0 {
                publish_start(&metrics, &clock);
            }

            let mut identity = Identity::new(api, holder, started());
            stopped.run_until_cancelled(identity.keep(&*clock)).await;
            tokio::select! {
                _ = identity.release() => {}
                () = clock.sleep(RELEASE_TIMEOUT) => {}
            }
        });
        Self { stop, task }
    }

    /// Releases the Lease, and waits for the task to end.
    pub async fn end(self) {
        self.stop.cancel();
        drop(self.task.await);
    }
}

/// Waits until the CRD of key rotation exists. It sends no request, so a cluster without key rotation sees nothing in
/// its audit log or metrics.
async fn rotation_installed(objects: &dyn Objects, clock: &dyn Clock) {
    let definitions = GroupResource::new("apiextensions.k8s.io", "customresourcedefinitions");
    loop {
        let mut changes = objects.watch(&definitions, Interest::Metadata);
        while let Some(change) = changes.next().await {
            let present = match change {
                Change::Reset(all) => all,
                Change::Applied(one) => vec![*one],
                Change::Deleted(_) => continue,
            };
            if present.iter().any(|crd| crd.str_at(&["metadata", "name"]) == Identity::CRD) {
                return;
            }
        }
        clock.sleep(Duration::from_secs(1)).await;
    }
}

/// Sets the metric `process_start_time_seconds`, by which the agents that rotate encryption keys distinguish servers
/// and notice restarts.
pub(crate) fn publish_start(metrics: &Registry, clock: &Arc<dyn Clock>) {
    let help = "Start time of the process since unix epoch in seconds.";
    let started = clock.now().as_microsecond() as f64 / 1e6;
    metrics.gauge("process_start_time_seconds", help, &[]).set(&[], started);
}
