//! One round for one pod: read its objects, write its volumes, and report what it holds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coffer_model::annotations::report::{Consumer, ConsumerState, Report};
use k8s_openapi::api::core::v1::Pod;
use tokio_util::sync::CancellationToken;

use super::handle::{PodHandle, TokenTimes};
use super::materialised::Materialised;
use super::slow_responses::{self, Stage};
use super::state::PodState;
use super::uses::{self, FixedUses};
use super::{Agent, RETRY, lost_mounts, status};
use crate::containers::storage;
use crate::env::{self, limits};
use crate::manager::Objects;
use crate::pull;
use crate::references::{containers, keys};
use crate::volume::source;

/// The delay before a new pod's first failed update is retried. It is short, because the node authorizer may just not
/// know the pod yet.
const FIRST_RETRY: Duration = Duration::from_secs(1);

/// The result of updating each Secret, ConfigMap, downward API and projected volume of a pod, by volume name.
type Volumes = BTreeMap<String, Materialised>;

impl Agent {
    /// Reads the Secrets and ConfigMaps that a pod refers to.
    /// No value is older than the pod, even if it was cached before.
    pub(crate) async fn objects(&self, handle: &PodHandle) -> Objects {
        let keys = keys(&handle.pod());
        let mut unconfirmed = {
            let mut shared = handle.shared.lock();
            shared.unconfirmed.extend(self.manager.register_new(&handle.uid, &keys));
            shared.unconfirmed.clone()
        };

        let objects = self.manager.read(&keys, &mut unconfirmed).await;
        handle.shared.lock().unconfirmed.retain(|key| unconfirmed.contains(key));
        objects
    }

    /// Updates a pod once: reads its Secrets and ConfigMaps, writes its volumes, and writes its status. Whatever cannot
    /// be completed schedules another such round in `state`.
    ///
    /// `ended` interrupts the requests to the API server.
    pub(super) async fn sync(&self, handle: &PodHandle, state: &mut PodState, ended: &CancellationToken) {
        let uid = handle.uid.as_str();
        let pod = handle.pod();
        let Some(objects) = ended.run_until_cancelled(self.objects(handle)).await else { return };

        let now = self.config.clock.monotonic();
        let retry_at = now + if state.reported.is_none() { FIRST_RETRY } else { RETRY };
        state.retry_at = objects.needs_retry.then_some(retry_at);
        let stage = waiting_stage(&objects, now, state);
        // A short wait for the API server's first response is normal, and is not reported.
        if stage == Stage::Quiet {
            return;
        }

        // With a container runtime, the pod's directories have to be set up first.
        if self.config.runtime.is_some()
            && let Err(error) = storage::prepare(self, uid, &pod)
        {
            self.warn(&pod, "FailedMount", format!("cannot set up the pod's directories: {error}"));
            return state.schedule_round(now + RETRY);
        }

        // Bring the volumes up to date. A volume's replaced (retired) versions stay briefly for their readers, and
        // those whose time is up are removed first.
        self.remove_retired(state).await;
        let mut volumes = Volumes::new();
        for source in source::written(&pod) {
            let volume = self.sync_volume(uid, &pod, &source, &objects, stage, state).await;
            if volume.needs_retry() {
                state.schedule_round(retry_at);
            }
            volumes.insert(source.name, volume);
        }
        // Record which versions of Secrets the volumes hold, for a restart of the node.
        self.save_checkpoint(uid, state);
        if let Some(due) = state.retired.iter().map(|retired| retired.due).min() {
            state.schedule_round(due);
        }

        if self.config.runtime.is_some() && handle.shared.lock().running.is_none() {
            // It is unknown which mounts the containers have. The loop that runs them triggers another round once it
            // has queried the runtime.
            return;
        }
        // Write the pod's status, unless the same patch was sent last time.
        let patch = self.publish(handle, &objects, volumes, state);
        if state.reported.as_ref() == Some(&patch) {
            return;
        }

        match ended.run_until_cancelled(self.write_status(&pod, patch.clone())).await {
            Some(Err(error)) => {
                tracing::warn!(pod = pod.metadata.name, error, "the status of a pod was not written");
                state.schedule_round(now + RETRY);
                // The write may have succeeded after all. No patch equals `null`, so the next round writes in any case.
                state.reported = Some(serde_json::Value::Null);
            }
            _ => state.reported = Some(patch),
        }
    }

    /// Works out which version each of the pod's uses of a Secret holds, and returns the patch that reports this in the
    /// pod's annotation and status. It also passes `volumes` to the loop that runs containers, and updates the input of
    /// the gauges.
    fn publish(
        &self,
        handle: &PodHandle,
        objects: &Objects,
        volumes: Volumes,
        state: &mut PodState,
    ) -> serde_json::Value {
        let pod = handle.pod();
        // Collect the uses: environments and subPath mounts, whole volumes, and pull Secrets.
        let mut waiting = BTreeMap::new();
        let mut consumers = match self.config.runtime {
            Some(_) => held_by_containers(handle, objects, &volumes),
            None => {
                held_without_runtime(&pod, objects, &volumes, &mut handle.shared.lock().fixed, &mut waiting)
            }
        };
        let mounted_whole = volumes.values().filter(|volume| volume.mounted_whole);
        consumers.extend(mounted_whole.flat_map(|volume| volume.consumers.clone()));
        consumers.extend(self.pull_credentials(handle, objects));
        consumers.sort_by(|a, b| a.order().cmp(&b.order()));

        // A running container whose volume directory has been replaced no longer receives updates.
        let running = handle.shared.lock().running.clone().unwrap_or_default();
        let mut lost = Vec::new();
        for mount in lost_mounts::find(&pod, &running, &volumes) {
            mount.mark_stale(&mut consumers);
            self.warn(&pod, "StaleMount", mount.message());
            lost.push(mount.message());
        }

        // Derive the pod's status. `waiting` has the reason for each container that could not start without a runtime.
        let problems = problems(&consumers, &volumes, waiting.values().chain(&lost));
        let mut shared = handle.shared.lock();
        let status = match self.config.runtime {
            Some(_) => {
                status::with_runtime(shared.status.clone(), problems, &self.pod_directory(&handle.uid))
            }
            None => status::without_runtime(&pod, problems, &waiting, &self.place),
        };
        // If a controller has overwritten the node's conditions, even an unchanged patch must be sent again.
        if std::mem::take(&mut shared.overwritten) {
            state.reported = None;
        }

        // Keep the stale uses, and the earliest issue and expiry of the tokens, for the gauges.
        shared.stale =
            consumers.iter().filter(|consumer| consumer.state == ConsumerState::Stale).cloned().collect();
        let issued = state.tokens.values().map(|token| token.issued).min();
        let expires = state.tokens.values().map(|token| token.expires).min();
        shared.tokens = issued.zip(expires).map(|(issued, expires)| TokenTimes { issued, expires });
        if self.config.runtime.is_some() {
            shared.volumes = Some(Arc::new(volumes));
            handle.supervise.notify_one();
        }
        status::patch(&handle.uid, &Report { consumers }, status)
    }

    /// Returns the state of each of the pod's pull Secrets, for the node's annotation on the pod. A node that pulls
    /// images counts one as delivered only if it is well-formed and no pull of the pod is failing.
    fn pull_credentials(&self, handle: &PodHandle, objects: &Objects) -> Vec<Consumer> {
        let pod = handle.pod();
        let mut consumers = uses::pull_credentials(&pod, objects);
        if self.config.runtime.is_none() || consumers.is_empty() {
            return consumers;
        }

        let failing = containers(&pod).into_iter().find(|container| {
            let status = handle.container_status(&container.name);
            matches!(status["state"]["waiting"]["reason"].as_str(), Some("ErrImagePull" | "ImagePullBackOff"))
        });
        let failure = failing.map(|container| {
            format!("the image of container {:?} cannot be pulled; see its status", container.name)
        });

        for consumer in consumers.iter_mut().filter(|consumer| consumer.state == ConsumerState::Current) {
            if let Some(message) = pull::defect(self, objects, &consumer.secret).or_else(|| failure.clone()) {
                consumer.state = ConsumerState::Missing;
                consumer.message = message;
                consumer.resource_version.clear();
            }
        }
        consumers
    }
}

/// Collects the distinct messages for the pod condition that says whether its Secrets were delivered: those of missing
/// Secrets, of failed volumes, and `others`.
fn problems<'a>(
    consumers: &'a [Consumer],
    volumes: &'a Volumes,
    others: impl Iterator<Item = &'a String>,
) -> BTreeSet<String> {
    let missing = consumers.iter().filter(|consumer| consumer.state == ConsumerState::Missing);
    let failures = volumes.values().filter_map(|volume| volume.update.failure());
    let messages = missing.map(|consumer| &consumer.message).chain(failures).chain(others);
    messages.filter(|message| !message.is_empty()).cloned().collect()
}

/// Tracks how long the pod has waited for the API server's first response about a Secret or ConfigMap, schedules its
/// next update, and returns how to report the delay. If it waits for none, the result is [`Stage::Slow`], in which the
/// update runs in full.
fn waiting_stage(objects: &Objects, now: Duration, state: &mut PodState) -> Stage {
    if !objects.awaits_response() {
        state.waiting_since = None;
        return Stage::Slow;
    }

    let since = *state.waiting_since.get_or_insert(now);
    let (stage, pause) = slow_responses::stage(now.saturating_sub(since));
    // The timer only advances the stage, since a response starts another round by itself.
    state.schedule_round(now + pause);
    stage
}

/// Returns the version of each Secret in the environments and subPath mounts of the containers that run or wait to run,
/// and whether it is current.
fn held_by_containers(handle: &PodHandle, objects: &Objects, volumes: &Volumes) -> Vec<Consumer> {
    let mut consumers = Vec::new();
    for container in containers(&handle.pod()) {
        let state = &handle.container_status(&container.name)["state"];
        let mut uses = uses::of_environment(&container, objects);
        uses.extend(uses::of_sub_paths(&container, volumes));
        for used in uses {
            if state["running"].is_object() {
                consumers.push(handle.shared.lock().fixed.compare(used));
            } else if state["terminated"].is_null() {
                // A container that has not started holds nothing yet.
                consumers.push(FixedUses::default().compare(used));
            }
        }
    }
    consumers
}

/// Returns the version and state of each Secret in environments and subPath mounts on a node without a runtime, which
/// assumes that each container has started as soon as it could. `waiting` receives the reason for each container that
/// could not start.
fn held_without_runtime(
    pod: &Pod,
    objects: &Objects,
    volumes: &Volumes,
    fixed: &mut FixedUses,
    waiting: &mut BTreeMap<String, String>,
) -> Vec<Consumer> {
    let mut consumers = Vec::new();
    for container in containers(pod) {
        let resolved = env::resolve(pod, &container, objects).map_err(|error| error.0).and_then(|resolved| {
            limits::check(resolved.variables(), &[], limits::DEFAULT_ARG_MAX).map(|()| resolved)
        });

        let mut has_just_started = false;
        for used in uses::of_environment(&container, objects) {
            has_just_started |= resolved.is_ok() && fixed.record_first(&used);
            consumers.push(fixed.compare(used));
        }
        for used in uses::of_sub_paths(&container, volumes) {
            fixed.record_first(&used);
            consumers.push(fixed.compare(used));
        }

        match resolved.as_ref().map(env::Environment::odd_names) {
            Ok(names) if has_just_started && !names.is_empty() => {
                tracing::debug!(container = container.name, ?names, "variables that no shell can use");
            }
            Ok(_) => {}
            Err(error) => {
                waiting.insert(container.name, error.clone());
            }
        }
    }
    consumers
}
