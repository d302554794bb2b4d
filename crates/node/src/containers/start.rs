//! Starting one container: its image, environment and mounts.

use std::collections::BTreeMap;

use coffer_types::SecretBytes;
use k8s_openapi::api::core::v1::{Container, FileKeySelector, HostIP, Pod, PodIP};

use super::mounts::MountError;
use super::sandbox::SandboxError;
use super::security::NonRootError;
use super::status::{Waiting, WaitingReason};
use super::supervisor::Supervisor;
use super::{observed, plan, probe, security, storage};
use crate::agent::uses::{self, FixedUses, Use};
use crate::cri::messages::{self as cri, ContainerConfig, Id};
use crate::env::file::SyntaxError;
use crate::env::limits::BudgetExceeded;
use crate::env::services::ServicesNotListed;
use crate::env::{self, EnvError, Environment, Sources, limits};
use crate::files::replace_json;
use crate::manager::Objects;
use crate::volume::beneath;

/// The largest env file that `fileKeyRef` reads, in bytes.
const ENV_FILE_LIMIT: u64 = 1024 * 1024;

/// Why the node cannot build a container's configuration. The container waits with `CreateContainerConfigError`.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConfigError {
    #[error(transparent)]
    Services(#[from] ServicesNotListed),
    #[error(transparent)]
    Environment(#[from] EnvError),
    #[error(transparent)]
    Expansion(#[from] BudgetExceeded),
    /// The environment or the arguments exceed a limit of `execve`.
    #[error("{0}")]
    ExecLimit(String),
    #[error(transparent)]
    Mount(#[from] MountError),
    #[error(transparent)]
    NonRoot(#[from] NonRootError),
    #[error(transparent)]
    Sandbox(#[from] SandboxError),
    #[error("cannot write the container's files: {0}")]
    Files(std::io::Error),
}

impl From<ConfigError> for Waiting {
    fn from(error: ConfigError) -> Self {
        WaitingReason::CreateContainerConfigError.with(error)
    }
}

impl Supervisor<'_> {
    /// Pulls a container's image if necessary, creates and starts the container, and runs its postStart hook.
    /// If the pod is deleted during the pull, it returns `Ok` without starting anything.
    pub(super) async fn start(&self, container: &Container, objects: &Objects) -> Result<(), Waiting> {
        let agent = self.agent;
        let client = &self.runtime.cri;
        let pull = self.runtime.puller.ensure(agent, &self.pod, container, objects);
        let Some(image) = self.handle.deleted.run_until_cancelled(pull).await.transpose()? else {
            return Ok(());
        };

        // The runtime may have been restarted in another mount namespace since the node started.
        let visible = self.runtime.check_sees(&self.directory()).await;
        visible.map_err(|hidden| WaitingReason::CreateContainerError.with(hidden))?;

        // A pull can take long, and the container gets the values that are current after it.
        let objects = agent.objects(self.handle).await;
        let request = self.create_request(container, &objects, image)?;
        let created: Result<Id, String> = client.runtime("CreateContainer", request).await;
        let Id { id } = created
            .map_err(|error| WaitingReason::CreateContainerError.with(runtime_message(container, &error)))?;
        agent.note(&self.pod, "Created", format!("Created container: {}", container.name));

        let started = client.act("StartContainer", &id).await;
        started.map_err(|error| WaitingReason::RunContainerError.with(runtime_message(container, &error)))?;
        agent.note(&self.pod, "Started", format!("Started container {}", container.name));

        self.run_post_start_hook(container, &id).await
    }

    /// Runs the postStart hook of a container that has one, and stops the container if the hook fails.
    async fn run_post_start_hook(&self, container: &Container, id: &str) -> Result<(), Waiting> {
        let Some(hook) = container.lifecycle.as_ref().and_then(|lifecycle| lifecycle.post_start.as_ref())
        else {
            return Ok(());
        };

        let target = self.target(container, id);
        let result =
            self.handle.deleted.run_until_cancelled(target.hook(hook, probe::POST_START_LIMIT)).await;
        if let Some(Err(error)) = result {
            let stopped = target.stop(self.grace()).await;
            return Err(WaitingReason::PostStartHookError.with(stopped.err().unwrap_or(error)));
        }
        Ok(())
    }

    /// Builds the parts of a container's configuration that depend on Secrets: its command, environment and mounts.
    /// It also returns what the container would get from each Secret.
    pub(super) fn configure(
        &self,
        container: &Container,
        objects: &Objects,
    ) -> Result<(ContainerConfig, Vec<Use>), ConfigError> {
        let environment = self.environment(container, objects)?;

        let words = container.command.iter().chain(&container.args).flatten();
        let mut budget = limits::Budget::default();
        let words: Vec<SecretBytes> =
            words.map(|word| budget.expand(word, |name| environment.get(name))).collect::<Result<_, _>>()?;
        limits::check(environment.variables(), &words, limits::DEFAULT_ARG_MAX)
            .map_err(ConfigError::ExecLimit)?;
        let mut command: Vec<String> =
            words.iter().map(|word| String::from_utf8_lossy(word.expose()).into()).collect();
        let args = command.split_off(container.command.as_ref().map_or(0, Vec::len));

        let volumes = self.handle.shared.lock().volumes.clone().unwrap_or_default();
        // The container records which directories it mounts, so that the node notices if one is replaced.
        let directories = self.directories(&volumes)?;
        let annotations = [(observed::VOLUMES.to_owned(), serde_json::json!(directories).to_string())].into();
        let mounts = self.mounts(container, &environment, &volumes)?;

        let envs = environment
            .variables()
            .iter()
            .map(|(key, value)| cri::KeyValue { key: key.clone(), value: value.expose().to_vec() })
            .collect();
        let config =
            ContainerConfig { command, args, envs, mounts, annotations, ..ContainerConfig::default() };

        let mut uses = uses::of_environment(container, objects);
        uses.extend(uses::of_sub_paths(container, &volumes));
        Ok((config, uses))
    }

    fn environment(&self, container: &Container, objects: &Objects) -> Result<Environment, ConfigError> {
        let has_service_links = self.spec.enable_service_links != Some(false);
        let services = self.runtime.services.variables(self.namespace(), has_service_links)?;

        // The pod from the API may not show its addresses yet, and `fieldRef` can select them.
        let mut pod = Pod::clone(&self.pod);
        let host_ip = self.runtime.node_ip.to_string();
        let status = pod.status.get_or_insert_default();
        status.pod_ip = self.ips().first().cloned();
        status.pod_ips = Some(self.ips().into_iter().map(|ip| PodIP { ip }).collect());
        status.host_ip = Some(host_ip.clone());
        status.host_ips = Some(vec![HostIP { ip: host_ip }]);

        Ok(env::resolve(&pod, container, &PodSources { supervisor: self, objects, services })?)
    }

    /// Builds the request that creates a container, and records on the tmpfs which versions of Secrets the container
    /// gets, to detect later when it is stale.
    fn create_request(
        &self,
        container: &Container,
        objects: &Objects,
        image: cri::Image,
    ) -> Result<cri::CreateContainerRequest, ConfigError> {
        let security = security::of_container(self.agent, &self.spec, container, &image)?;
        let (mut config, uses) = self.configure(container, objects)?;
        self.warn_about(&config, &security);

        let name = &container.name;
        // Number this run, and count the short runs before it. The count is stored on the container, so that its
        // back-off survives a restart of the node.
        let previous = self.observed.latest(name);
        let attempt = previous.map_or(0, |run| run.attempt + 1);
        let crashes = previous.map_or(0, |run| plan::crashes(run, container) + 1);
        let image_name = container.image.clone().unwrap_or_default();

        let mut labels = self.labels();
        labels.insert("io.kubernetes.container.name".to_owned(), name.clone());
        config.annotations.insert(observed::IMAGE.to_owned(), image_name.clone());
        config.annotations.insert(observed::CRASHES.to_owned(), crashes.to_string());
        let config = ContainerConfig {
            metadata: Some(cri::ContainerMetadata { name: name.clone(), attempt }),
            image: Some(cri::ImageSpec { image: image.id, user_specified_image: image_name }),
            working_dir: container.working_dir.clone().unwrap_or_default(),
            labels,
            log_path: format!("{name}/{attempt}.log"),
            stdin: container.stdin == Some(true),
            stdin_once: container.stdin_once == Some(true),
            tty: container.tty == Some(true),
            linux: Some(cri::LinuxContainerConfig {
                resources: Some(security::resources(container)),
                security_context: Some(security),
            }),
            ..config
        };
        let sandbox_config = Some(self.sandbox_config()?);

        // Add this container's `uses` of Secrets to `fixed`, which has what each container got at its start, and save
        // that. Then create the directory for its log.
        let fixed = &mut self.handle.shared.lock().fixed;
        for used in &uses {
            fixed.record(used);
        }
        replace_json(&*self.agent.config.files, &self.directory().join(FixedUses::FILE), fixed)
            .and_then(|()| std::fs::create_dir_all(storage::log_directory(self.agent, &self.pod).join(name)))
            .map_err(ConfigError::Files)?;

        let sandbox_id = self.observed.sandbox().unwrap_or_default().to_owned();
        Ok(cri::CreateContainerRequest { sandbox_id, config: Some(config), sandbox_config })
    }

    /// Emits an event for each setting that the runtime will not apply as it is written.
    fn warn_about(&self, config: &ContainerConfig, security: &cri::ContainerSecurity) {
        for variable in config.envs.iter().filter(|variable| std::str::from_utf8(&variable.value).is_err()) {
            let message = format!(
                "variable {} is not UTF-8, so the runtime alters or rejects it; mount the value as a file instead",
                variable.key
            );
            self.agent.warn(&self.pod, "BinaryEnvironmentVariable", message);
        }

        let has_level = security.selinux_options.as_ref().is_some_and(|label| !label.level.is_empty());
        if has_level && !self.runtime.modules.selinux {
            let message = "seLinuxOptions.level has no effect: SELinux is not enforcing on this node";
            self.agent.warn(&self.pod, "SELinuxNotEnforced", message.to_owned());
        }
    }
}

/// Returns the runtime's error message, or a placeholder if it may quote a program name that was expanded
/// from a Secret.
pub(super) fn runtime_message(container: &Container, message: &str) -> String {
    let program = container.command.iter().chain(&container.args).flatten().next();
    if !message.is_empty() && program.is_some_and(|program| program.contains("$(")) {
        return "the runtime's message is hidden because the command contains a variable; see the runtime's log".to_owned();
    }
    message.to_owned()
}

/// The sources of a container's environment on a node with a runtime, which adds Services and env files.
struct PodSources<'a> {
    supervisor: &'a Supervisor<'a>,
    objects: &'a Objects,
    services: BTreeMap<String, SecretBytes>,
}

impl Sources for PodSources<'_> {
    fn secret(&self, name: &str) -> Result<Option<BTreeMap<String, SecretBytes>>, String> {
        self.objects.secret(name)
    }

    fn config_map(&self, name: &str) -> Result<Option<BTreeMap<String, SecretBytes>>, String> {
        self.objects.config_map(name)
    }

    fn services(&self) -> BTreeMap<String, SecretBytes> {
        self.services.clone()
    }

    fn file_key(
        &self,
        FileKeySelector { volume_name, path, key, optional }: &FileKeySelector,
    ) -> Result<Option<SecretBytes>, String> {
        let volume = storage::empty_dir(self.supervisor.agent, &self.supervisor.pod, volume_name);
        let volume = volume
            .ok_or_else(|| format!("cannot find the volume {volume_name:?} referenced by FileKeyRef"))?;

        let relative = path.trim_start_matches('/').as_ref();
        let content = match beneath::read(&volume, relative, ENV_FILE_LIMIT + 1) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound && *optional == Some(true) => {
                return Ok(None);
            }
            content => content.map_err(|error| format!("cannot read env file {path:?}: {error}"))?,
        };
        if ENV_FILE_LIMIT < content.len() as u64 {
            return Err(format!("env file {path:?} is larger than {} MiB", ENV_FILE_LIMIT >> 20));
        }

        let value = std::str::from_utf8(content.expose())
            .map_err(|_| SyntaxError::NotUtf8)
            .and_then(|text| env::file::value(text, key))
            .map_err(|error| format!("couldn't parse env file: {error}"))?;
        Ok(value.map(|value| value.to_owned().into()))
    }
}
