//! Starting one container: its image, environment and mounts.

use std::collections::BTreeMap;

use coffer_types::SecretBytes;
use k8s_openapi::api::core::v1::{Container, FileKeySelector, HostIP, Pod, PodIP};

use super::supervisor::{Supervisor, Waiting};
use super::{observed, plan, probe, security, storage};
use crate::agent::uses::{self, FixedUses, Use};
use crate::cri::messages::{self as cri, ContainerConfig, Id};
use crate::env::{self, Environment, Sources, limits};
use crate::files::replace_json;
use crate::manager::Objects;
use crate::volume::beneath;

pub(super) const CONFIG_ERROR: &str = "CreateContainerConfigError";
/// The largest env file.
const ENV_FILE_LIMIT: u64 = 1024 * 1024;

impl Supervisor<'_> {
    /// The parts of a container's configuration that depend on Secrets, and its uses of them.
    pub(super) fn configure(
        &self,
        container: &Container,
        objects: &Objects,
    ) -> Result<(ContainerConfig, Vec<Use>), String> {
        let environment = self.environment(container, objects)?;
        let words = container.command.iter().chain(&container.args).flatten();
        let mut budget = limits::Budget::default();
        let words: Vec<SecretBytes> =
            words.map(|word| budget.expand(word, |name| environment.get(name))).collect::<Result<_, _>>()?;
        limits::check(environment.variables(), &words, limits::DEFAULT_ARG_MAX)?;
        let mut command: Vec<String> =
            words.iter().map(|word| String::from_utf8_lossy(word.expose()).into()).collect();
        let args = command.split_off(container.command.as_ref().map_or(0, Vec::len));
        let volumes = self.handle.shared.lock().volumes.clone().unwrap_or_default();
        let directories = self.directories(&volumes)?;
        let annotations = [(observed::VOLUMES.to_owned(), serde_json::json!(directories).to_string())].into();
        let mounts = self.mounts(container, &environment, &volumes)?;
        let envs = environment
            .variables()
            .iter()
            .map(|(key, value)| cri::KeyValue { key: key.clone(), value: value.expose().to_vec() })
            .collect();
        let uses = uses::of_environment(container, objects)
            .into_iter()
            .chain(uses::of_sub_paths(container, &volumes));
        Ok((
            ContainerConfig { command, args, envs, mounts, annotations, ..ContainerConfig::default() },
            uses.collect(),
        ))
    }

    fn environment(&self, container: &Container, objects: &Objects) -> Result<Environment, String> {
        let services = self
            .runtime
            .services
            .variables(self.namespace(), self.spec.enable_service_links != Some(false))?;
        let (mut pod, host) = (Pod::clone(&self.pod), self.runtime.node_ip.to_string());
        let status = pod.status.get_or_insert_default();
        status.pod_ip = self.ips().first().cloned();
        status.pod_ips = Some(self.ips().into_iter().map(|ip| PodIP { ip }).collect());
        (status.host_ip, status.host_ips) = (Some(host.clone()), Some(vec![HostIP { ip: host }]));
        env::resolve(&pod, container, &PodSources { supervisor: self, objects, services })
            .map_err(|error| error.0)
    }

    pub(super) async fn start(&self, container: &Container, objects: &Objects) -> Result<(), Waiting> {
        let (agent, client) = (self.agent, &self.runtime.cri);
        let pull = self.runtime.puller.ensure(agent, &self.pod, container, objects);
        let Some(image) = self.handle.deleted.run_until_cancelled(pull).await.transpose()? else {
            return Ok(());
        };
        // The runtime may have been restarted in another mount namespace since the node started.
        let visible = self.runtime.check_sees(&self.directory()).await;
        visible.map_err(|hidden| ("CreateContainerError", hidden.to_string()))?;
        // A pull can take long, and the container gets the values that are current after it.
        let objects = agent.objects(self.handle).await;
        let request = self.request(container, &objects, image).map_err(|error| (CONFIG_ERROR, error))?;
        let created: Result<Id, String> = client.runtime("CreateContainer", request).await;
        let Id { id } =
            created.map_err(|error| ("CreateContainerError", runtime_message(container, &error)))?;
        agent.note(&self.pod, "Created", format!("Created container: {}", container.name));
        client
            .act("StartContainer", &id)
            .await
            .map_err(|error| ("RunContainerError", runtime_message(container, &error)))?;
        agent.note(&self.pod, "Started", format!("Started container {}", container.name));
        if let Some(hook) = container.lifecycle.as_ref().and_then(|lifecycle| lifecycle.post_start.as_ref()) {
            let target = self.target(container, &id);
            if let Some(Err(error)) =
                self.handle.deleted.run_until_cancelled(target.hook(hook, probe::POST_START_LIMIT)).await
            {
                let stopped = target.stop(self.grace()).await;
                return Err(("PostStartHookError", stopped.err().unwrap_or(error)));
            }
        }
        Ok(())
    }

    /// Builds the request, and records which values the container gets.
    fn request(
        &self,
        container: &Container,
        objects: &Objects,
        image: cri::Image,
    ) -> Result<cri::CreateContainerRequest, String> {
        let security = security::of_container(self.agent, &self.spec, container, &image)?;
        let (config, uses) = self.configure(container, objects)?;
        self.warn_about(&config, &security);
        let (name, previous) = (&container.name, self.observed.latest(&container.name));
        let (attempt, crashes) =
            previous.map_or((0, 0), |run| (run.attempt + 1, plan::crashes(run, container) + 1));
        let named = container.image.clone().unwrap_or_default();
        let config = ContainerConfig {
            metadata: Some(cri::ContainerMetadata { name: name.clone(), attempt }),
            image: Some(cri::ImageSpec { image: image.id, user_specified_image: named.clone() }),
            working_dir: container.working_dir.clone().unwrap_or_default(),
            labels: self
                .labels()
                .into_iter()
                .chain([("io.kubernetes.container.name".to_owned(), name.clone())])
                .collect(),
            annotations: [
                (observed::IMAGE.to_owned(), named),
                (observed::CRASHES.to_owned(), crashes.to_string()),
            ]
            .into_iter()
            .chain(config.annotations)
            .collect(),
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
        let fixed = &mut self.handle.shared.lock().fixed;
        uses.iter().for_each(|used| fixed.give(used));
        replace_json(&*self.agent.config.files, &self.directory().join(FixedUses::FILE), fixed)
            .and_then(|()| std::fs::create_dir_all(storage::log_directory(self.agent, &self.pod).join(name)))
            .map_err(|error| format!("cannot write the container's files: {error}"))?;
        let sandbox_id = self.observed.sandbox().unwrap_or_default().to_owned();
        Ok(cri::CreateContainerRequest { sandbox_id, config: Some(config), sandbox_config })
    }

    fn warn_about(&self, config: &ContainerConfig, security: &cri::ContainerSecurity) {
        for variable in config.envs.iter().filter(|variable| std::str::from_utf8(&variable.value).is_err()) {
            let message = format!(
                "variable {} is not UTF-8, so the runtime alters or rejects it; mount the value as a file instead",
                variable.key
            );
            self.agent.warn(&self.pod, "BinaryEnvironmentVariable", message);
        }
        if !self.runtime.modules.selinux
            && security.selinux_options.as_ref().is_some_and(|label| !label.level.is_empty())
        {
            let message = "seLinuxOptions.level has no effect: SELinux is not enforcing on this node";
            self.agent.warn(&self.pod, "SELinuxNotEnforced", message.to_owned());
        }
    }
}

/// A runtime's error, unless it may quote a program name that was expanded from a Secret.
pub(super) fn runtime_message(container: &Container, message: &str) -> String {
    let program = container.command.iter().chain(&container.args).flatten().next();
    if !message.is_empty() && program.is_some_and(|program| program.contains("$(")) {
        return "the runtime's message is hidden because the command contains a variable; see the runtime's log".to_owned();
    }
    message.to_owned()
}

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
        let content = match beneath::read(&volume, path.trim_start_matches('/').as_ref(), ENV_FILE_LIMIT + 1)
        {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound && *optional == Some(true) => {
                return Ok(None);
            }
            content => content.map_err(|error| format!("cannot read env file {path:?}: {error}"))?,
        };
        if ENV_FILE_LIMIT < content.len() as u64 {
            return Err(format!("env file {path:?} is larger than {} MiB", ENV_FILE_LIMIT >> 20));
        }
        let text = std::str::from_utf8(content.expose()).map_err(|_| "it is not UTF-8");
        let value = text.and_then(|text| env::file::value(text, key));
        Ok(value
            .map_err(|error| format!("couldn't parse env file: {error}"))?
            .map(|value| value.to_owned().into()))
    }
}
