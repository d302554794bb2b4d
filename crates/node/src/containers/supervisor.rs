//! The loop that runs one pod's containers by the rules in [`super::plan`].

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use coffer_types::time::Timestamp;
use futures::FutureExt;
use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};
use serde_json::{Value as Json, json};
use tokio_util::task::AbortOnDropHandle;

use super::observed::{Instance, Observed};
use super::probe::{Health, Target, seconds};
use super::start::{CONFIG_ERROR, runtime_message};
use super::{Runtime, admit, has_ended, plan, selector, storage};
use crate::agent::Agent;
use crate::agent::handle::PodHandle;
use crate::volume::{beneath, source};

/// The longest time between two rounds.
const PERIOD: Duration = Duration::from_secs(10);
/// The pause after the runtime has failed.
const RETRY: Duration = Duration::from_secs(2);
/// The kubelet's `containerLogMaxSize`.
const LOG_LIMIT: u64 = 10 * 1024 * 1024;
/// The kubelet's limit on a termination message.
const MESSAGE_LIMIT: u64 = 4096;

/// A reason and a message.
pub(super) type Waiting = (&'static str, String);

pub(super) struct Supervisor<'a> {
    pub(super) agent: &'a Arc<Agent>,
    pub(super) runtime: &'a Runtime,
    pub(super) handle: &'a Arc<PodHandle>,
    pub(super) pod: Arc<Pod>,
    pub(super) spec: PodSpec,
    pub(super) start_time: Timestamp,
    pub(super) observed: Observed,
    /// Why containers do not run, by name.
    pub(super) waiting: BTreeMap<String, Waiting>,
    /// Failed starts, by container name.
    failures: BTreeMap<String, Failures>,
    /// The earliest next attempt to create a sandbox, in monotonic time.
    sandbox_at: Duration,
    /// By container ID.
    probes: BTreeMap<String, (Arc<Health>, Option<AbortOnDropHandle<()>>)>,
    /// The time until the next round.
    pause: Duration,
}

#[derive(Default)]
struct Failures {
    count: u32,
    /// In monotonic time.
    retry_at: Duration,
    /// The image and the versions of the pull Secrets. When they change, the back-off ends.
    inputs: Vec<String>,
}

/// Runs a pod until it ends or is deleted. Afterwards nothing of it runs, and `handle` has its final status.
pub(crate) async fn supervise(agent: &Arc<Agent>, runtime: &Runtime, handle: &Arc<PodHandle>) {
    let pod = handle.pod();
    let start_time = pod
        .status
        .as_ref()
        .and_then(|status| status.start_time.as_ref())
        .map_or(agent.config.clock.now(), |time| time.0);
    let (spec, observed, waiting, failures, sandbox_at, probes, pause) = Default::default();
    let mut supervisor = Supervisor {
        agent,
        runtime,
        handle,
        pod,
        spec,
        start_time,
        observed,
        waiting,
        failures,
        sandbox_at,
        probes,
        pause,
    };
    let failure = supervisor.run().await;
    while let Err(error) = supervisor.stop().boxed().await {
        agent.warn(&supervisor.pod, "FailedKillPod", format!("error killing pod: {error}"));
        agent.config.clock.sleep(RETRY).await;
    }
    let status = (!has_ended(&supervisor.pod)).then(|| supervisor.final_status(failure));
    handle.shared.lock().status = status;
}

impl Supervisor<'_> {
    /// Returns when the pod has ended or is deleted, with the reason if the node ended it.
    async fn run(&mut self) -> Option<Waiting> {
        // A deletion does not cancel a request that creates something: the result could appear after the cleanup.
        while !self.handle.deleted.is_cancelled() {
            self.pause = PERIOD;
            if let Err(error) = self.observe().await {
                tracing::debug!(pod = self.pod.metadata.name, error, "cannot query the runtime");
                self.pause = RETRY;
            } else if has_ended(&self.pod) || plan::result(&self.spec, &self.observed).is_some() {
                return None;
            } else if let Some(failure) = self.failure() {
                return Some(failure);
            } else {
                self.update_probes();
                self.publish();
                if let Err(error) = self.act().boxed().await {
                    tracing::warn!(pod = self.pod.metadata.name, error, "a request to the runtime failed");
                    self.pause = RETRY;
                }
                self.publish();
            }
            tokio::select! {
                () = self.handle.supervise.notified() => {}
                () = self.agent.config.clock.sleep(self.pause) => {}
            }
        }
        None
    }

    async fn observe(&mut self) -> Result<(), String> {
        self.pod = self.handle.pod();
        let spec = self.pod.spec.clone().unwrap_or_default();
        if spec.ephemeral_containers != self.spec.ephemeral_containers {
            self.agent.warn(
                &self.pod,
                "UnsupportedSetting",
                "this node runs no ephemeral containers".to_owned(),
            );
        }
        self.spec = spec;
        let mut now =
            self.observed.refreshed(&self.runtime.cri, selector(self.agent, &self.handle.uid)).await?;
        for container in plan::all(&self.spec) {
            for (age, run) in now.instances.iter_mut().filter(|run| run.name == container.name).enumerate() {
                let known =
                    self.observed.instances.iter().any(|old| old.id == run.id && old.exit_code().is_some());
                if run.exit_code().is_some() && !known {
                    run.status.message = runtime_message(container, &run.status.message);
                    if age == 0
                        && let Ok(text) = beneath::read(
                            &self.container_directory(&run.name),
                            "message".as_ref(),
                            MESSAGE_LIMIT,
                        )
                    {
                        run.status.message += &String::from_utf8_lossy(text.expose());
                    }
                }
            }
        }
        self.observed = now;

        let running = Some(self.observed.running());
        let mut shared = self.handle.shared.lock();
        if shared.running != running {
            shared.running = running;
            self.handle.deliver.notify_one();
        }
        Ok(())
    }

    /// Why the node must end the pod.
    fn failure(&mut self) -> Option<Waiting> {
        if let Some(limit) = self.spec.active_deadline_seconds
            && !self.wait_for(self.start_time, seconds(limit))
        {
            return Some((
                "DeadlineExceeded",
                "Pod was active on the node longer than the specified deadline".to_owned(),
            ));
        }
        let rejection = admit::rejection(
            &self.spec,
            self.runtime.modules,
            &self.agent.settings.file.allowed_unsafe_sysctls,
        );
        rejection.filter(|_| self.observed.sandbox().is_none())
    }

    /// Whether `delay` has not yet passed since `start`. If so, a round is scheduled for then.
    fn wait_for(&mut self, start: Timestamp, delay: Duration) -> bool {
        let left = delay.saturating_sub(
            self.agent.config.clock.now().duration_since(start).try_into().unwrap_or_default(),
        );
        if !left.is_zero() {
            self.pause = self.pause.min(left);
        }
        !left.is_zero()
    }

    fn publish(&self) {
        let status = Some(self.status(None));
        let mut shared = self.handle.shared.lock();
        if shared.status != status {
            shared.status = status;
            self.handle.deliver.notify_one();
        }
    }

    async fn act(&mut self) -> Result<(), String> {
        self.tidy().await?;
        for run in &self.observed.instances {
            let outdated = self.container(run).image.as_ref() != Some(&run.image)
                || self.observed.sandbox() != Some(&run.sandbox);
            if run.exit_code().is_none() && (outdated || !run.runs()) {
                self.pause = RETRY;
                return self.target(&self.container(run), &run.id).stop(self.grace()).await;
            }
        }
        let volumes = self.handle.shared.lock().volumes.clone();
        let written =
            volumes.is_some_and(|volumes| volumes.values().all(|volume| volume.directory.is_some()));
        let now = self.agent.config.clock.monotonic();
        if !written || !source::unsupported(&self.pod).is_empty() {
            return Ok(());
        }
        if self.observed.sandbox().is_some() {
            let due: Vec<Container> = plan::due(&self.spec, &self.observed).into_iter().cloned().collect();
            for container in due {
                self.attempt(&container).await;
            }
        } else if self.sandbox_at <= now {
            self.sandbox_at = now + PERIOD;
            match self.create_sandbox().await {
                Ok(()) => self.pause = Duration::ZERO,
                Err(error) => self.agent.warn(
                    &self.pod,
                    "FailedCreatePodSandBox",
                    format!("Failed to create pod sandbox: {error}"),
                ),
            }
        }
        Ok(())
    }

    /// Starts a container, unless it is in back-off.
    async fn attempt(&mut self, container: &Container) {
        let name = &container.name;
        if let Some(run) = self.observed.latest(name) {
            let delay = plan::back_off(plan::crashes(run, container));
            let finished = Timestamp::from_nanosecond(run.status.finished_at.into()).unwrap_or_default();
            if self.wait_for(finished, delay) {
                let message = format!("back-off {}s restarting failed container={name}", delay.as_secs());
                return self.set_waiting(name, "BackOff", ("CrashLoopBackOff", message));
            }
        }
        let objects = self.agent.objects(self.handle).await;
        // Checked before the pull and without back-off, so the container starts as soon as its Secret exists.
        if let Err(error) = self.configure(container, &objects) {
            return self.set_waiting(name, "Failed", (CONFIG_ERROR, error));
        }
        let versions =
            crate::references::pull_secrets(&self.pod).into_iter().map(|name| objects.version(name));
        let inputs: Vec<String> = versions.chain(container.image.clone()).collect();
        let clock = self.agent.config.clock.clone();
        let mut failures =
            self.failures.remove(name).filter(|failures| failures.inputs == inputs).unwrap_or_default();
        if failures.retry_at <= clock.monotonic() {
            let Err(waiting) = self.start(container, &objects).await else {
                self.waiting.remove(name);
                self.pause = Duration::ZERO;
                return;
            };
            self.set_waiting(name, "Failed", waiting);
            let count = failures.count + 1;
            failures = Failures { count, retry_at: clock.monotonic() + plan::back_off(count), inputs };
        } else if 1 < failures.count
            && let Some(("ErrImagePull", error)) = self.waiting.get(name).cloned()
        {
            self.set_waiting(name, "BackOff", ("ImagePullBackOff", error));
        }
        self.pause = self.pause.min(failures.retry_at.saturating_sub(clock.monotonic()));
        self.failures.insert(name.clone(), failures);
    }

    fn set_waiting(&mut self, name: &str, event: &str, waiting: Waiting) {
        if self.waiting.insert(name.to_owned(), waiting.clone()).as_ref() != Some(&waiting) {
            self.agent.warn(&self.pod, event, waiting.1);
        }
    }

    /// Rotates logs, and removes all but the last two runs of each container and the sandboxes without any.
    async fn tidy(&self) -> Result<(), String> {
        let (cri, observed) = (&self.runtime.cri, &self.observed);
        for id in &observed.abandoned {
            cri.act("RemoveContainer", id).await?;
        }
        for run in &observed.instances {
            let log = storage::log_file(self.agent, &self.pod, &run.name, run.attempt.into());
            let rotated = log.with_added_extension("1");
            if observed.latest(&run.name).is_some_and(|latest| run.attempt + 1 < latest.attempt) {
                cri.act("RemoveContainer", &run.id).await?;
                drop([log, rotated].map(std::fs::remove_file));
            } else if run.runs() && log.metadata().ok().is_none_or(|file| LOG_LIMIT < file.len()) {
                drop(std::fs::rename(&log, rotated));
                if let Err(error) = cri.act("ReopenContainerLog", &run.id).await {
                    tracing::warn!(container = run.name, error, "cannot rotate the log");
                }
            }
        }
        for old in observed.sandboxes.iter().skip(1) {
            if observed.instances.iter().all(|run| run.sandbox != old.id) {
                cri.act("RemovePodSandbox", &old.id).await?;
            }
        }
        Ok(())
    }

    fn update_probes(&mut self) {
        let mut before = std::mem::take(&mut self.probes);
        for run in self.observed.instances.iter().filter(|run| run.runs()) {
            let probes = before.remove(&run.id).unwrap_or_else(|| self.start_probes(run));
            self.probes.insert(run.id.clone(), probes);
        }
        for run in &mut self.observed.instances {
            if let Some((health, _)) = self.probes.get(&run.id) {
                run.started = health.started.load(Relaxed);
                run.ready = run.started && health.ready.load(Relaxed);
            }
        }
    }

    fn start_probes(&self, run: &Instance) -> (Arc<Health>, Option<AbortOnDropHandle<()>>) {
        let container = self.container(run);
        // After a restart of the node, the last reported results hold until the probes have run.
        let reported = self.handle.container_status(&run.name);
        let was =
            |field: &str| reported["containerID"] == self.container_id(&run.id) && reported[field] == true;
        let health = Arc::new(Health {
            started: (container.startup_probe.is_none() || was("started")).into(),
            ready: (container.readiness_probe.is_none() || was("ready")).into(),
        });
        let probed = container.startup_probe.is_some()
            || container.readiness_probe.is_some()
            || container.liveness_probe.is_some();
        let task = probed
            .then(|| tokio::spawn(self.target(&container, &run.id).watch(health.clone(), self.grace())));
        (health, task.map(AbortOnDropHandle::new))
    }

    /// Stops the containers and the sandbox.
    async fn stop(&mut self) -> Result<(), String> {
        self.probes.clear();
        self.waiting.clear();
        loop {
            self.observe().await?;
            // Another deletion can shorten the grace period.
            let shortened = async {
                while self.handle.pod().metadata.deletion_grace_period_seconds
                    == self.pod.metadata.deletion_grace_period_seconds
                {
                    self.handle.supervise.notified().await;
                }
            };
            tokio::select! {
                stopped = self.stop_containers() => break stopped?,
                () = shortened => {}
            }
        }
        for sandbox in &self.observed.sandboxes {
            self.runtime.cri.act("StopPodSandbox", &sandbox.id).await?;
        }
        self.observe().await
    }

    /// Stops the regular containers together, then the init containers in reverse order.
    async fn stop_containers(&self) -> Result<(), String> {
        let clock = &self.agent.config.clock;
        let deadline = clock.monotonic() + self.grace();
        let mut groups: BTreeMap<Option<usize>, Vec<Target>> = BTreeMap::new();
        for run in self.observed.instances.iter().filter(|run| run.exit_code().is_none()) {
            let turn = plan::inits(&self.spec).iter().rev().position(|init| init.name == run.name);
            groups.entry(turn).or_default().push(self.target(&self.container(run), &run.id));
        }
        for group in groups.values() {
            let left = deadline.saturating_sub(clock.monotonic());
            let stops: Vec<_> = group.iter().map(|target| target.stop(left)).collect();
            futures::future::try_join_all(stops).await?;
        }
        Ok(())
    }

    fn final_status(&self, failure: Option<Waiting>) -> Json {
        let succeeded =
            |one: &Container| self.observed.latest(&one.name).and_then(Instance::exit_code) == Some(0);
        let succeeded = failure.is_none() && self.spec.containers.iter().all(succeeded);
        let mut status = self.status(Some(if succeeded { "Succeeded" } else { "Failed" }));
        if let Some((reason, message)) = failure {
            (status["reason"], status["message"]) = (json!(reason), json!(message));
            self.agent.warn(&self.pod, reason, message);
        }
        status
    }

    /// The spec of a run. A pod that was deleted while the node was down has none.
    fn container(&self, run: &Instance) -> Container {
        plan::all(&self.spec)
            .into_iter()
            .find(|container| container.name == run.name)
            .cloned()
            .unwrap_or_default()
    }

    pub(super) fn target(&self, container: &Container, id: &str) -> Target {
        Target {
            agent: self.agent.clone(),
            handle: self.handle.clone(),
            cri: self.runtime.cri.clone(),
            container: container.clone(),
            id: id.to_owned(),
            ip: self.ips().first().cloned().unwrap_or_default(),
        }
    }

    pub(super) fn grace(&self) -> Duration {
        seconds(
            self.pod
                .metadata
                .deletion_grace_period_seconds
                .or(self.spec.termination_grace_period_seconds)
                .unwrap_or(0),
        )
    }

    pub(super) fn ips(&self) -> Vec<String> {
        match self.spec.host_network {
            Some(true) => vec![self.runtime.node_ip.to_string()],
            _ => self.observed.ips.clone(),
        }
    }

    pub(super) fn namespace(&self) -> &str {
        self.pod.metadata.namespace.as_deref().unwrap_or_default()
    }

    pub(super) fn directory(&self) -> PathBuf {
        self.agent.pod_directory(&self.handle.uid)
    }
}
