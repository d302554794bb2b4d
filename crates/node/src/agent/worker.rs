//! The life of one pod: run, release the Secrets, report the result, and complete the deletion.
//!
//! Every step can be repeated, because the node may be killed between any two.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use coffer_model::annotations::report::Report;
use futures::FutureExt;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{DeleteParams, Preconditions};
use kube::{Api, ResourceExt};
use tokio_util::sync::CancellationToken;

use super::handle::{PodHandle, Shared};
use super::state::PodState;
use super::uses::FixedUses;
use super::{Agent, RETRY, status};
use crate::containers::{self, storage};
use crate::files::{blocking, wipe_and_remove};
use crate::pod_warnings::pod_warnings;
use crate::volume::tmpfs::{self, PODS};

impl Agent {
    /// The task of one pod, from its first event until it is gone from the API or the node stops.
    pub(super) async fn work(self: Arc<Self>, handle: Arc<PodHandle>) {
        let ended = self.stop.child_token();
        let run = async {
            match &self.config.runtime {
                Some(runtime) => containers::supervise(&self, runtime, &handle).boxed().await,
                None => handle.deleted.cancelled().await,
            }
            ended.cancel();
        };

        // `deliver` is awaited and never dropped, so that no file is written after the directory is removed.
        tokio::join!(self.stop.run_until_cancelled(run), self.deliver(&handle, &ended));

        self.manager.unregister(&handle.uid);
        self.stop.run_until_cancelled(self.finish(&handle).boxed()).await;
        self.pods.lock().remove(&handle.uid);
    }

    /// Keeps the pod's volumes and status current until `ended`.
    async fn deliver(&self, handle: &PodHandle, ended: &CancellationToken) {
        if !self.needs_volumes(handle) {
            return;
        }

        let mut state = self.load_state(handle);
        let clock = &self.config.clock;
        let mut periodic_round_at = self.next_pass();
        while !ended.is_cancelled() {
            if periodic_round_at <= clock.monotonic() {
                periodic_round_at = self.next_pass();
            }
            self.sync(handle, &mut state, ended).boxed().await;

            // A pod that waits for the API server's first response about an object has its own schedule.
            let due = match state.retry_at {
                Some(retry_at) if state.awaits_response() => retry_at,
                Some(retry_at) => retry_at.min(periodic_round_at),
                None => periodic_round_at,
            };
            tokio::select! {
                () = ended.cancelled() => {}
                () = handle.deliver.notified() => {}
                () = clock.sleep(due.saturating_sub(clock.monotonic())) => {}
            }
        }
    }

    /// Whether a container of the pod may still read its volumes.
    fn needs_volumes(&self, handle: &PodHandle) -> bool {
        if self.config.runtime.is_none() {
            return !handle.deleted.is_cancelled();
        }
        if handle.removed.is_cancelled() || containers::has_ended(&handle.pod()) {
            return false;
        }

        // A terminating pod starts no container, but those of an earlier run of the node have their grace period.
        !handle.deleted.is_cancelled()
            || self.config.mounter.is_mount_point(&self.pod_directory(&handle.uid)).unwrap_or(false)
    }

    /// Reads what an earlier run left on the tmpfs, and emits the warnings about the pod's spec.
    fn load_state(&self, handle: &PodHandle) -> PodState {
        let pod = handle.pod();
        let mut state = PodState::default();
        self.load_checkpoint(&handle.uid, &pod, &mut state);
        let saved = self.config.files.read(&self.pod_directory(&handle.uid).join(FixedUses::FILE));
        if let Ok(fixed) = serde_json::from_slice(&saved.unwrap_or_default()) {
            handle.shared.lock().fixed = fixed;
        }

        for warning in pod_warnings(&pod) {
            self.metrics.pod_warnings.increment(&[warning.reason]);
            self.warn(&pod, warning.reason, warning.message);
        }
        state
    }

    /// Cleans up after a pod's containers have stopped, and completes its deletion. No step needs a Secret.
    async fn finish(&self, handle: &PodHandle) {
        // Resetting the shared state drops the Secret values that it holds.
        let status = {
            let mut shared = handle.shared.lock();
            let pod = shared.pod.clone();
            let status = shared.status.clone();
            *shared = Shared { pod, status: status.clone(), ..Shared::default() };
            status
        };

        let uid = handle.uid.as_str();
        if let Some(runtime) = &self.config.runtime {
            let release = || async {
                runtime.check_stopped(uid).await?;
                storage::release(self, uid).await
            };
            self.repeat_until_done(uid, "remove the volumes", &|| release().boxed()).await;

            // The status comes first: without it, a restarted node would run the removed containers again.
            if let Some(status) = status {
                let pod = handle.pod();
                let patch = status::patch(uid, &Report::default(), status);
                let write = || self.write_status(&pod, patch.clone()).boxed();
                let report = self.repeat_until_done(uid, "report the result", &write);
                handle.removed.run_until_cancelled(report).await;
            }
            self.repeat_until_done(uid, "remove the containers", &|| runtime.remove(self, uid).boxed()).await;
        }

        handle.deleted.cancelled().await;
        self.repeat_until_done(uid, "remove the directories", &|| self.remove_directories(uid).boxed()).await;
        let delete = || self.delete(handle).boxed();
        handle.removed.run_until_cancelled(self.repeat_until_done(uid, "delete the pod", &delete)).await;
        handle.removed.cancelled().await;
    }

    /// Repeats a cleanup step with a growing pause until it succeeds. `step` completes "cannot …" in the log.
    async fn repeat_until_done<'a>(
        &self,
        uid: &str,
        step: &str,
        attempt: &(dyn Fn() -> BoxFuture<'a, Result<(), String>> + Sync + 'a),
    ) {
        let mut pause = Duration::from_secs(1);
        while let Err(error) = attempt().await {
            tracing::warn!(pod_uid = uid, error, "cannot {step}");
            self.config.clock.sleep(pause).await;
            pause = RETRY.min(2 * pause);
        }
    }

    /// Removes the pod from the API without a grace period.
    /// It is no error if the pod is gone or another has taken its name.
    async fn delete(&self, handle: &PodHandle) -> Result<(), String> {
        let pod = handle.pod();
        let api: Api<Pod> = Api::namespaced(self.config.client.clone(), &pod.namespace().unwrap_or_default());
        let parameters = DeleteParams {
            grace_period_seconds: Some(0),
            preconditions: Some(Preconditions { uid: Some(handle.uid.clone()), resource_version: None }),
            ..DeleteParams::default()
        };

        match api.delete(&pod.name_any(), &parameters).await.map_err(coffer_runtime::api::ApiError::from) {
            Err(error) if !matches!(error.code, 404 | 409) => Err(error.message),
            _ => Ok(()),
        }
    }

    /// Removes a pod's directory, and its logs on a node with a runtime. Without a runtime, it wipes the files first.
    async fn remove_directories(&self, uid: &str) -> Result<(), String> {
        if self.config.runtime.is_none() {
            // A node with a runtime may have been started on the same directory since this one was.
            tmpfs::check_unused(&*self.config.mounter, self.place.directory())
                .map_err(|error| error.to_string())?;
        }

        let directory = self.pod_directory(uid);
        let uid = uid.to_owned();
        let logs = self.config.runtime.as_ref().map(|_| storage::logs_root(self));
        let remove = move || {
            let Some(logs) = logs else { return wipe_and_remove(&directory) };
            storage::remove_logs(&logs, &uid)?;
            // This directory goes last, because a restarted node finds a pod that the API no longer has only
            // by its directory.
            storage::remove_mount_point(&directory)
        };
        blocking(remove).await.map_err(|error| error.to_string())
    }

    /// The UIDs of the pods that have a directory on this node.
    pub(super) fn directories_of_pods(&self) -> Vec<String> {
        let names = self.config.files.list(&self.place.directory().join(PODS)).unwrap_or_default();
        names.into_iter().filter(|(_, is_dir)| *is_dir).map(|(name, _)| name).collect()
    }

    pub(crate) fn pod_directory(&self, uid: &str) -> PathBuf {
        self.place.directory().join(PODS).join(uid)
    }
}
