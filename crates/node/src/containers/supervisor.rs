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

use super::observed::{ContainerRun, Observed};
use super::plan::FinalPhase;
use super::probe::{Health, Target, seconds};
use super::start::runtime_message;
use super::status::{Waiting, WaitingReason};
use super::{Runtime, admit, has_ended, plan, selector, storage};
use crate::agent::Agent;
use crate::agent::handle::PodHandle;
use crate::volume::{beneath, source};

/// The longest time between two comparisons of a pod's containers with its spec.
const PERIOD: Duration = Duration::from_secs(10);
/// The delay before a pod's containers are reconciled again, after a request to the runtime has failed or a container
/// was stopped.
const RETRY: Duration = Duration::from_secs(2);
/// The size at which a container's log is rotated: the kubelet's default `containerLogMaxSize`.
const LOG_LIMIT: u64 = 10 * 1024 * 1024;
/// How many bytes of a container's termination message are read, as in the kubelet.
const MESSAGE_LIMIT: u64 = 4096;

/// Runs the containers of one pod. It repeatedly queries the runtime, publishes the status, and acts on what differs
/// from the pod's spec.
pub(super) struct Supervisor<'a> {
    pub(super) agent: &'a Arc<Agent>,
    pub(super) runtime: &'a Runtime,
    pub(super) handle: &'a Arc<PodHandle>,
    pub(super) pod: Arc<Pod>,
    pub(super) spec: PodSpec,
    pub(super) start_time: Timestamp,
    pub(super) observed: Observed,
    /// Why each waiting container does not run, by container name.
    pub(super) waiting: BTreeMap<String, Waiting>,
    /// The failed attempts to start each container, by container name.
    failures: BTreeMap<String, FailedStarts>,
    /// The earliest next attempt to create a sandbox, in monotonic time.
    sandbox_at: Duration,
    /// The probes of each running container, by container ID.
    probes: BTreeMap<String, Probes>,
    /// The time until the pod's containers are reconciled again, unless a change triggers that earlier.
    pause: Duration,
}

/// The probes of one running container.
struct Probes {
    health: Arc<Health>,
    /// Runs the probes until it is dropped. A container without probes has no task.
    _task: Option<AbortOnDropHandle<()>>,
}

/// Why the node ends a pod whose containers have not ended by themselves.
#[derive(Debug, thiserror::Error)]
enum PodFailure {
    #[error("Pod was active on the node longer than the specified deadline")]
    DeadlineExceeded,
    #[error(transparent)]
    Rejected(admit::Rejection),
}

impl PodFailure {
    /// The `reason` in the failed pod's status.
    fn reason(&self) -> &'static str {
        match self {
            Self::DeadlineExceeded => "DeadlineExceeded",
            Self::Rejected(rejection) => rejection.reason(),
        }
    }
}

/// The back-off of a container that could not be started.
#[derive(Default)]
struct FailedStarts {
    count: u32,
    /// The earliest next attempt, in monotonic time.
    retry_at: Duration,
    /// The image and the versions of the pull Secrets at the failed start. When they change, the back-off ends.
    inputs: Vec<String>,
}

/// Runs a pod until it ends or is deleted. Afterwards nothing of it runs, and `handle` has its final status.
pub(crate) async fn supervise(agent: &Arc<Agent>, runtime: &Runtime, handle: &Arc<PodHandle>) {
    let pod = handle.pod();
    let reported_start = pod.status.as_ref().and_then(|status| status.start_time.as_ref());
    let start_time = reported_start.map_or(agent.config.clock.now(), |time| time.0);
    let mut supervisor = Supervisor {
        agent,
        runtime,
        handle,
        pod,
        spec: PodSpec::default(),
        start_time,
        observed: Observed::default(),
        waiting: BTreeMap::new(),
        failures: BTreeMap::new(),
        sandbox_at: Duration::ZERO,
        probes: BTreeMap::new(),
        pause: Duration::ZERO,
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
    /// Reconciles the pod's containers with its spec until the pod has ended or is deleted. It returns a failure if the
    /// node itself ends the pod.
    async fn run(&mut self) -> Option<PodFailure> {
        // A deletion does not cancel a request that creates something: the result could appear after the cleanup.
        while !self.handle.deleted.is_cancelled() {
            self.pause = PERIOD;
            if let Err(error) = self.observe().await {
                tracing::debug!(pod = self.pod.metadata.name, error, "cannot query the runtime");
                self.pause = RETRY;
            } else if has_ended(&self.pod) || plan::final_phase(&self.spec, &self.observed).is_some() {
                return None;
            } else if let Some(failure) = self.failure() {
                return Some(failure);
            } else {
                self.update_probes();
                self.publish();
                if let Err(error) = self.reconcile().boxed().await {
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

    /// Reads the newest version of the pod, and queries the runtime for its sandboxes and containers.
    async fn observe(&mut self) -> Result<(), String> {
        self.pod = self.handle.pod();
        let spec = self.pod.spec.clone().unwrap_or_default();
        if spec.ephemeral_containers != self.spec.ephemeral_containers {
            let message = "this node runs no ephemeral containers";
            self.agent.warn(&self.pod, "UnsupportedSetting", message.to_owned());
        }
        self.spec = spec;

        let mut now =
            self.observed.refreshed(&self.runtime.cri, selector(self.agent, &self.handle.uid)).await?;
        self.complete_exit_messages(&mut now);
        self.observed = now;

        let running = Some(self.observed.running());
        let mut shared = self.handle.shared.lock();
        if shared.running != running {
            shared.running = running;
            self.handle.deliver.notify_one();
        }
        Ok(())
    }

    /// Completes the message of each run that has exited since the last query. The runtime's part is hidden if it may
    /// quote a Secret, and a container's newest run also gets the content of its termination message file.
    fn complete_exit_messages(&self, now: &mut Observed) {
        for container in plan::all(&self.spec) {
            for (age, run) in now.instances.iter_mut().filter(|run| run.name == container.name).enumerate() {
                let had_exited =
                    self.observed.instances.iter().any(|old| old.id == run.id && old.exit_code().is_some());
                if run.exit_code().is_none() || had_exited {
                    continue;
                }

                run.status.message = runtime_message(container, &run.status.message);
                let directory = self.container_directory(&run.name);
                if age == 0
                    && let Ok(written) = beneath::read(&directory, "message".as_ref(), MESSAGE_LIMIT)
                {
                    run.status.message += &String::from_utf8_lossy(written.expose());
                }
            }
        }
    }

    /// Returns why the node must end the pod, if it must. A pod whose sandbox already runs is not rejected.
    fn failure(&mut self) -> Option<PodFailure> {
        if let Some(limit) = self.spec.active_deadline_seconds
            && !self.wait_for(self.start_time, seconds(limit))
        {
            return Some(PodFailure::DeadlineExceeded);
        }

        let rejection = admit::rejection(
            &self.spec,
            self.runtime.modules,
            &self.agent.config.file.allowed_unsafe_sysctls,
        );
        rejection.filter(|_| self.observed.sandbox().is_none()).map(PodFailure::Rejected)
    }

    /// Whether `delay` has not yet passed since `start`. If so, the next reconciliation is scheduled for then at the
    /// latest.
    fn wait_for(&mut self, start: Timestamp, delay: Duration) -> bool {
        let elapsed = self.agent.config.clock.now().duration_since(start);
        let left = delay.saturating_sub(elapsed.try_into().unwrap_or_default());
        if !left.is_zero() {
            self.pause = self.pause.min(left);
        }
        !left.is_zero()
    }

    /// Passes the pod's status, if it has changed, to the loop that writes it to the API server.
    fn publish(&self) {
        let status = Some(self.status(None));
        let mut shared = self.handle.shared.lock();
        if shared.status != status {
            shared.status = status;
            self.handle.deliver.notify_one();
        }
    }

    /// Takes the next step towards the pod's spec: it stops one container that must be replaced, or else, once the
    /// volumes are written, creates the sandbox or starts the containers that are due.
    async fn reconcile(&mut self) -> Result<(), String> {
        self.collect_garbage().await?;
        if let Some(run) = self.observed.instances.iter().find(|run| self.must_stop(run)) {
            self.pause = RETRY;
            return self.target(&self.container(run), &run.id).stop(self.grace()).await;
        }

        let volumes = self.handle.shared.lock().volumes.clone();
        let are_written =
            volumes.is_some_and(|volumes| volumes.values().all(|volume| volume.directory.is_some()));
        let now = self.agent.config.clock.monotonic();
        if !are_written || !source::unsupported(&self.pod).is_empty() {
            return Ok(());
        }

        if self.observed.sandbox().is_some() {
            let due: Vec<Container> = plan::due(&self.spec, &self.observed).into_iter().cloned().collect();
            for container in due {
                self.try_start(&container).await;
            }
        } else if self.sandbox_at <= now {
            self.sandbox_at = now + PERIOD;
            match self.create_sandbox().await {
                Ok(()) => self.pause = Duration::ZERO,
                Err(error) => {
                    let message = format!("Failed to create pod sandbox: {error}");
                    self.agent.warn(&self.pod, "FailedCreatePodSandBox", message);
                }
            }
        }
        Ok(())
    }

    /// Whether a container that has not exited must be stopped, because it has another image than the spec, has lost
    /// its sandbox, or is in an unknown state.
    fn must_stop(&self, run: &ContainerRun) -> bool {
        let image_changed = self.container(run).image.as_ref() != Some(&run.image);
        let lost_sandbox = self.observed.sandbox() != Some(&run.sandbox);
        run.exit_code().is_none() && (image_changed || lost_sandbox || !run.is_running())
    }

    /// Starts a container, unless it is in back-off after a crash or after a failed start.
    ///
    /// `set_waiting` takes the reason of an event, and the waiting state for the container's status.
    async fn try_start(&mut self, container: &Container) {
        let name = &container.name;
        if let Some(run) = self.observed.latest(name) {
            let delay = plan::back_off(plan::crashes(run, container));
            let finished = Timestamp::from_nanosecond(run.status.finished_at.into()).unwrap_or_default();
            if self.wait_for(finished, delay) {
                let message = format!("back-off {}s restarting failed container={name}", delay.as_secs());
                return self.set_waiting(name, "BackOff", WaitingReason::CrashLoopBackOff.with(message));
            }
        }

        let objects = self.agent.objects(self.handle).await;
        // Check that the container's environment and mounts can be built from the pod's Secrets and ConfigMaps. This
        // precedes the pull and has no back-off, so that the container starts as soon as its Secret exists.
        if let Err(error) = self.configure(container, &objects) {
            return self.set_waiting(name, "Failed", error.into());
        }

        // A failed start has its own back-off, which ends when the image or a pull Secret changes.
        let versions =
            crate::references::pull_secrets(&self.pod).into_iter().map(|name| objects.version(name));
        let inputs: Vec<String> = versions.chain(container.image.clone()).collect();
        let clock = self.agent.config.clock.clone();
        let mut failures =
            self.failures.remove(name).filter(|failures| failures.inputs == inputs).unwrap_or_default();

        // Start the container if that back-off is over. During it, a repeatedly failed pull shows as ImagePullBackOff.
        if failures.retry_at <= clock.monotonic() {
            let Err(waiting) = self.start(container, &objects).await else {
                self.waiting.remove(name);
                self.pause = Duration::ZERO;
                return;
            };
            self.set_waiting(name, "Failed", waiting);
            let count = failures.count + 1;
            failures = FailedStarts { count, retry_at: clock.monotonic() + plan::back_off(count), inputs };
        } else if 1 < failures.count
            && let Some(Waiting { reason: WaitingReason::ErrImagePull, message }) =
                self.waiting.get(name).cloned()
        {
            self.set_waiting(name, "BackOff", WaitingReason::ImagePullBackOff.with(message));
        }

        // `pause` is the time until the pod's containers are reconciled again, which must be in time for the retry.
        self.pause = self.pause.min(failures.retry_at.saturating_sub(clock.monotonic()));
        self.failures.insert(name.clone(), failures);
    }

    /// Records why a container waits. A change is also reported as an event with the reason `event`.
    fn set_waiting(&mut self, name: &str, event: &str, waiting: Waiting) {
        if self.waiting.insert(name.to_owned(), waiting.clone()).as_ref() != Some(&waiting) {
            self.agent.warn(&self.pod, event, waiting.message);
        }
    }

    /// Removes containers that never started, all but the last two runs of each container, and old sandboxes
    /// without runs. It also rotates the logs of running containers.
    async fn collect_garbage(&self) -> Result<(), String> {
        let cri = &self.runtime.cri;
        let observed = &self.observed;
        for id in &observed.abandoned {
            cri.act("RemoveContainer", id).await?;
        }

        for run in &observed.instances {
            let log = storage::log_file(self.agent, &self.pod, &run.name, run.attempt.into());
            let rotated = log.with_added_extension("1");
            let is_superseded =
                observed.latest(&run.name).is_some_and(|latest| run.attempt + 1 < latest.attempt);
            let is_log_full_or_missing = || log.metadata().ok().is_none_or(|file| LOG_LIMIT < file.len());
            if is_superseded {
                cri.act("RemoveContainer", &run.id).await?;
                drop([log, rotated].map(std::fs::remove_file));
            } else if run.is_running() && is_log_full_or_missing() {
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

    /// Starts the probes of new runs, ends those of stopped runs, and copies the results into `observed`.
    fn update_probes(&mut self) {
        let mut before = std::mem::take(&mut self.probes);
        for run in self.observed.instances.iter().filter(|run| run.is_running()) {
            let probes = before.remove(&run.id).unwrap_or_else(|| self.start_probes(run));
            self.probes.insert(run.id.clone(), probes);
        }

        for run in &mut self.observed.instances {
            if let Some(Probes { health, .. }) = self.probes.get(&run.id) {
                run.started = health.started.load(Relaxed);
                run.ready = run.started && health.ready.load(Relaxed);
            }
        }
    }

    /// Spawns the task that probes a running container, unless the container has no probes.
    fn start_probes(&self, run: &ContainerRun) -> Probes {
        let container = self.container(run);
        // After a restart of the node, the last reported results hold until the probes have run.
        let reported = self.handle.container_status(&run.name);
        let was =
            |field: &str| reported["containerID"] == self.container_id(&run.id) && reported[field] == true;
        let health = Arc::new(Health {
            started: (container.startup_probe.is_none() || was("started")).into(),
            ready: (container.readiness_probe.is_none() || was("ready")).into(),
        });

        let has_probes = container.startup_probe.is_some()
            || container.readiness_probe.is_some()
            || container.liveness_probe.is_some();
        let task = has_probes
            .then(|| tokio::spawn(self.target(&container, &run.id).watch(health.clone(), self.grace())));
        Probes { health, _task: task.map(AbortOnDropHandle::new) }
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
            // A regular container has the position `None`, which sorts first.
            let position =
                plan::init_containers(&self.spec).iter().rev().position(|init| init.name == run.name);
            groups.entry(position).or_default().push(self.target(&self.container(run), &run.id));
        }

        for group in groups.values() {
            let left = deadline.saturating_sub(clock.monotonic());
            let stops: Vec<_> = group.iter().map(|target| target.stop(left)).collect();
            futures::future::try_join_all(stops).await?;
        }
        Ok(())
    }

    /// Builds the status of a pod whose containers have stopped, and reports a `failure` as an event.
    fn final_status(&self, failure: Option<PodFailure>) -> Json {
        let has_succeeded = |container: &Container| {
            self.observed.latest(&container.name).and_then(ContainerRun::exit_code) == Some(0)
        };
        let succeeded = failure.is_none() && self.spec.containers.iter().all(has_succeeded);
        let mut status =
            self.status(Some(if succeeded { FinalPhase::Succeeded } else { FinalPhase::Failed }));

        if let Some(failure) = failure {
            status["reason"] = json!(failure.reason());
            status["message"] = json!(failure.to_string());
            self.agent.warn(&self.pod, failure.reason(), failure.to_string());
        }
        status
    }

    /// Returns the entry of the pod's spec for the container `run`. It is empty if the pod was deleted while the node
    /// was down.
    fn container(&self, run: &ContainerRun) -> Container {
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

    /// The time that containers get to stop: the grace period of the pod's deletion, or else that of its spec.
    pub(super) fn grace(&self) -> Duration {
        let of_deletion = self.pod.metadata.deletion_grace_period_seconds;
        seconds(of_deletion.or(self.spec.termination_grace_period_seconds).unwrap_or(0))
    }

    /// The pod's addresses. A pod on the host's network has the node's address.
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
