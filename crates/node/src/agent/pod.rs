//! One round for one pod: read its objects, write its volumes, and report what it holds.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use tokio_util::sync::CancellationToken;

use super::handle::PodHandle;
use super::materialised::Materialised;
use super::patience::{self, Stage};
use super::state::PodState;
use super::uses::{self, FixedUses};
use super::{Agent, RETRY, lost_mounts, status};
use crate::containers::storage;
use crate::env::{self, limits};
use crate::manager::Objects;
use crate::pull;
use crate::references::{containers, keys};
use crate::report::{Consumer, ConsumerState, Report};
use crate::volume::source;

/// The pause after a new pod's first failure. The node authorizer may just not know the pod yet.
const FIRST_RETRY: Duration = Duration::from_secs(1);

type Volumes = BTreeMap<String, Materialised>;

impl Agent {
    /// Reads the pod's Secrets and ConfigMaps. None is older than the pod.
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

    pub(super) async fn sync(&self, handle: &PodHandle, state: &mut PodState, ended: &CancellationToken) {
        let (uid, pod) = (handle.uid.as_str(), handle.pod());
        let Some(objects) = ended.run_until_cancelled(self.objects(handle)).await else { return };
        let now = self.config.clock.monotonic();
        let retry = now + if state.reported.is_none() { FIRST_RETRY } else { RETRY };
        state.retry_at = objects.retry.then_some(retry);
        let stage = wait(&objects, now, state);
        if stage == Stage::Quiet {
            return;
        }
        if self.settings.runtime.is_some()
            && let Err(error) = storage::prepare(self, uid, &pod)
        {
            self.warn(&pod, "FailedMount", format!("cannot set up the pod's directories: {error}"));
            return state.try_again(now + RETRY);
        }
        self.remove_retired(state).await;
        let mut volumes = Volumes::new();
        for source in source::written(&pod) {
            let done = self.sync_volume(uid, &pod, &source, &objects, stage, state).await;
            // What waits for an object is moved by its watch; the timer is for what no watch tells.
            if done.failure.is_some() && !done.waits {
                state.try_again(retry);
            }
            volumes.insert(source.name, done);
        }
        self.save_checkpoint(uid, state);
        if let Some(due) = state.retired.iter().map(|retired| retired.due).min() {
            state.try_again(due);
        }
        if self.settings.runtime.is_some() && handle.shared.lock().running.is_none() {
            // It is unknown which mounts the containers have. The supervisor starts another round when it knows.
            return;
        }
        let patch = self.publish(handle, &objects, volumes, state);
        if state.reported.as_ref() != Some(&patch) {
            match ended.run_until_cancelled(self.write_status(&pod, patch.clone())).await {
                Some(Err(error)) => {
                    tracing::warn!(pod = pod.metadata.name, error, "the status of a pod was not written");
                    state.try_again(now + RETRY);
                    // The write may have succeeded after all.
                    state.reported = Some(serde_json::Value::Null);
                }
                _ => state.reported = Some(patch),
            }
        }
    }

    /// Passes the round's result to the supervisor and the gauges. Returns the patch of the pod's status.
    fn publish(
        &self,
        handle: &PodHandle,
        objects: &Objects,
        volumes: Volumes,
        state: &mut PodState,
    ) -> serde_json::Value {
        let pod = handle.pod();
        let mut waiting = BTreeMap::new();
        let mut consumers = match self.settings.runtime {
            Some(_) => held_by_containers(handle, objects, &volumes),
            None => {
                held_without_runtime(&pod, objects, &volumes, &mut handle.shared.lock().fixed, &mut waiting)
            }
        };
        consumers
            .extend(volumes.values().filter(|one| one.mounted_whole).flat_map(|one| one.consumers.clone()));
        consumers.extend(self.pull_credentials(handle, objects));
        consumers.sort_by(|a, b| a.order().cmp(&b.order()));

        let running = handle.shared.lock().running.clone().unwrap_or_default();
        let mut lost = Vec::new();
        for mount in lost_mounts::find(&pod, &running, &volumes) {
            mount.mark_stale(&mut consumers);
            self.warn(&pod, "StaleMount", mount.message());
            lost.push(mount.message());
        }

        let missing =
            consumers.iter().filter(|one| one.state == ConsumerState::Missing).map(|one| &one.message);
        let problems = missing.chain(volumes.values().flat_map(|one| &one.failure)).chain(waiting.values());
        let problems = problems.chain(&lost).filter(|message| !message.is_empty()).cloned().collect();
        let mut shared = handle.shared.lock();
        let status = match self.settings.runtime {
            Some(_) => {
                status::with_runtime(shared.status.clone(), problems, &self.pod_directory(&handle.uid))
            }
            None => status::without_runtime(&pod, problems, &waiting, &self.place),
        };
        if std::mem::take(&mut shared.overwritten) {
            state.reported = None;
        }
        shared.stale = consumers.iter().filter(|one| one.state == ConsumerState::Stale).cloned().collect();
        shared.tokens = state
            .tokens
            .values()
            .map(|one| one.issued)
            .min()
            .zip(state.tokens.values().map(|one| one.expires).min());
        if self.settings.runtime.is_some() {
            shared.volumes = Some(Arc::new(volumes));
            handle.supervise.notify_one();
        }
        status::patch(&handle.uid, &Report { consumers }, status)
    }

    /// A node that pulls images counts a credential as delivered only if it is usable and no pull is failing.
    fn pull_credentials(&self, handle: &PodHandle, objects: &Objects) -> Vec<Consumer> {
        let pod = handle.pod();
        let mut all = uses::pull_credentials(&pod, objects);
        if self.settings.runtime.is_none() || all.is_empty() {
            return all;
        }
        let failing = containers(&pod).into_iter().find(|container| {
            let status = handle.container_status(&container.name);
            matches!(status["state"]["waiting"]["reason"].as_str(), Some("ErrImagePull" | "ImagePullBackOff"))
        });
        let failure = failing
            .map(|one| format!("the image of container {:?} cannot be pulled; see its status", one.name));
        for consumer in all.iter_mut().filter(|one| one.state == ConsumerState::Current) {
            if let Some(message) = pull::defect(self, objects, &consumer.secret).or_else(|| failure.clone()) {
                (consumer.state, consumer.message) = (ConsumerState::Missing, message);
                consumer.resource_version.clear();
            }
        }
        all
    }
}

/// How far the wait for first responses has come.
fn wait(objects: &Objects, now: Duration, state: &mut PodState) -> Stage {
    if !objects.waits() {
        state.waiting_since = None;
        return Stage::Slow;
    }
    let since = *state.waiting_since.get_or_insert(now);
    let (stage, pause) = patience::stage(now.saturating_sub(since));
    // Each first response starts another round by itself.
    state.try_again(now + pause);
    stage
}

/// The environments and subPath mounts of the containers that run or wait to run.
fn held_by_containers(handle: &PodHandle, objects: &Objects, volumes: &Volumes) -> Vec<Consumer> {
    let mut consumers = Vec::new();
    for container in containers(&handle.pod()) {
        let state = &handle.container_status(&container.name)["state"];
        for used in uses::of_environment(&container, objects)
            .into_iter()
            .chain(uses::of_sub_paths(&container, volumes))
        {
            if state["running"].is_object() {
                consumers.push(handle.shared.lock().fixed.compare(used));
            } else if state["terminated"].is_null() {
                consumers.push(FixedUses::default().compare(used));
            }
        }
    }
    consumers
}

/// What containers would hold had they started as soon as possible; `waiting` gets the reasons why they cannot.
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
        let mut starts = false;
        for used in uses::of_environment(&container, objects) {
            starts |= resolved.is_ok() && fixed.give_once(&used);
            consumers.push(fixed.compare(used));
        }
        for used in uses::of_sub_paths(&container, volumes) {
            fixed.give_once(&used);
            consumers.push(fixed.compare(used));
        }
        match resolved.as_ref().map(env::Environment::odd_names) {
            Ok(names) if starts && !names.is_empty() => {
                tracing::debug!(container = container.name, ?names, "variables that no shell can use");
            }
            Ok(_) => {}
            Err(error) => drop(waiting.insert(container.name, error.clone())),
        }
    }
    consumers
}
