//! A pod's sandbox, host name and DNS settings.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use coffer_model::annotations::report::ANNOTATION;
use coffer_runtime::api::{Api, ObjectKey, Resource};
use k8s_openapi::api::core::v1::ContainerPort;
use kube::ResourceExt;
use serde_json::Value as Json;

use super::supervisor::Supervisor;
use super::{plan, security, selector, storage};
use crate::cri::messages as cri;
use crate::cri::messages::{DnsConfig, Id};

const RUNTIME_CLASSES: Resource = Resource::cluster("node.k8s.io", "v1", "runtimeclasses", "RuntimeClass");
const HOSTNAME_MAX: usize = 63;

/// Why a pod's sandbox cannot be configured or created.
#[derive(Debug, thiserror::Error)]
pub(super) enum SandboxError {
    #[error("{0}; configure a CNI plugin for the runtime, or set hostNetwork")]
    NetworkNotReady(String),
    #[error("RuntimeClass {0:?} not found")]
    UnknownRuntimeClass(String),
    #[error("{}: {cause}", path.display())]
    File { path: PathBuf, cause: io::Error },
    /// A request to the runtime or the API server failed with this message.
    #[error("{0}")]
    Request(String),
}

impl Supervisor<'_> {
    /// Replaces the pod's stopped sandboxes with a new one.
    pub(super) async fn create_sandbox(&self) -> Result<(), SandboxError> {
        let client = &self.runtime.cri;
        for old in &self.observed.sandboxes {
            client.act("StopPodSandbox", &old.id).await.map_err(SandboxError::Request)?;
        }
        if self.spec.host_network != Some(true) {
            self.runtime.check("NetworkReady").await.map_err(SandboxError::NetworkNotReady)?;
        }

        let config = self.sandbox_config()?;
        std::fs::create_dir_all(&config.log_directory)
            .map_err(|cause| SandboxError::File { path: PathBuf::from(&config.log_directory), cause })?;

        let runtime_handler = self.runtime_handler().await?;
        let request = cri::RunSandboxRequest { config: Some(config), runtime_handler };
        client.runtime::<Id>("RunPodSandbox", request).await.map(drop).map_err(SandboxError::Request)
    }

    /// Reads the handler of the pod's RuntimeClass. An empty name selects the runtime's default.
    async fn runtime_handler(&self) -> Result<String, SandboxError> {
        let Some(name) = self.spec.runtime_class_name.as_ref().filter(|name| !name.is_empty()) else {
            return Ok(String::new());
        };

        let api = Api::new(self.agent.config.client.clone());
        let class: Option<Json> = api
            .get(&RUNTIME_CLASSES, &ObjectKey::new("", name))
            .await
            .map_err(|error| SandboxError::Request(error.message))?;
        class
            .and_then(|class| class["handler"].as_str().map(str::to_owned))
            .ok_or_else(|| SandboxError::UnknownRuntimeClass(name.clone()))
    }

    /// The labels of the pod's sandbox and containers, by which crictl and this node find them.
    pub(super) fn labels(&self) -> BTreeMap<String, String> {
        let mut labels = selector(self.agent, &self.handle.uid);
        labels.insert("io.kubernetes.pod.name".to_owned(), self.pod.name_any());
        labels.insert("io.kubernetes.pod.namespace".to_owned(), self.namespace().to_owned());
        labels
    }

    /// The sandbox's configuration, which the runtime needs both for the sandbox and for each container.
    pub(super) fn sandbox_config(&self) -> Result<cri::SandboxConfig, SandboxError> {
        let spec = &self.spec;
        let ports = plan::all(spec).into_iter().flat_map(|container| container.ports.iter().flatten());
        let sysctls = spec.security_context.iter().flat_map(|context| context.sysctls.iter().flatten());
        let uses_systemd = self.runtime.uses_systemd || self.agent.config.file.cgroup_driver == "systemd";

        let (short, qualified) = self.host_names();
        let hostname = qualified.filter(|_| spec.set_hostname_as_fqdn == Some(true)).unwrap_or(short);
        let mut annotations = self.pod.annotations().clone();
        annotations.remove(ANNOTATION);

        Ok(cri::SandboxConfig {
            metadata: Some(cri::SandboxMetadata {
                name: self.pod.name_any(),
                uid: self.handle.uid.clone(),
                namespace: self.namespace().to_owned(),
                attempt: self.observed.sandbox_attempt(),
            }),
            hostname: if spec.host_network == Some(true) { String::new() } else { hostname },
            log_directory: storage::log_directory(self.agent, &self.pod).display().to_string(),
            dns_config: Some(self.dns()?),
            port_mappings: ports.map(port_mapping).collect(),
            labels: self.pod.labels().clone().into_iter().chain(self.labels()).collect(),
            annotations,
            linux: Some(cri::LinuxSandboxConfig {
                cgroup_parent: if uses_systemd { "/coffer.slice" } else { "" }.to_owned(),
                security_context: Some(security::of_sandbox(spec)),
                sysctls: sysctls
                    .map(|sysctl| (sysctl.name.replace('/', "."), sysctl.value.clone()))
                    .collect(),
            }),
        })
    }

    /// The host name, and its qualified form if the pod has a subdomain.
    fn host_names(&self) -> (String, Option<String>) {
        let chosen = self.spec.hostname_override.clone().or(self.spec.hostname.clone());
        let name = chosen.unwrap_or_else(|| self.pod.name_any());
        let short = name.get(..HOSTNAME_MAX).unwrap_or(&name).trim_end_matches(['-', '.']);

        let namespace = self.namespace();
        let domain = &self.agent.config.file.cluster_domain;
        let qualified = self
            .spec
            .subdomain
            .as_ref()
            .map(|subdomain| format!("{short}.{subdomain}.{namespace}.svc.{domain}"));
        (short.to_owned(), qualified)
    }

    /// The content of `/etc/hosts`.
    pub(super) fn hosts(&self) -> String {
        let mut lines = vec!["# Kubernetes-managed hosts file.".to_owned()];
        if self.spec.host_network == Some(true) {
            lines.extend(std::fs::read_to_string("/etc/hosts"));
        } else {
            let (short, qualified) = self.host_names();
            let names = qualified.map(|qualified| format!("{qualified}\t{short}")).unwrap_or(short);
            lines.push("127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback".to_owned());
            lines.extend(self.observed.ips.iter().map(|ip| format!("{ip}\t{names}")));
        }

        for alias in self.spec.host_aliases.iter().flatten() {
            let names = alias.hostnames.as_deref().unwrap_or_default().join("\t");
            lines.push(format!("{}\t{names}", alias.ip));
        }
        lines.join("\n") + "\n"
    }

    /// Combines the node's resolv.conf, the cluster's DNS and the pod's `dnsConfig`, as the pod's `dnsPolicy` says.
    fn dns(&self) -> Result<DnsConfig, SandboxError> {
        let file = &self.agent.config.file;
        let policy = self.spec.dns_policy.as_deref().unwrap_or("ClusterFirst");
        let path = file.resolv_conf.as_deref().unwrap_or(Path::new("/etc/resolv.conf"));

        let mut dns = DnsConfig::default();
        if policy != "None" && !path.as_os_str().is_empty() {
            let content = std::fs::read_to_string(path)
                .map_err(|cause| SandboxError::File { path: path.to_owned(), cause })?;
            dns = parse_resolv_conf(&content);
        }

        let uses_cluster_dns = policy == "ClusterFirstWithHostNet"
            || (policy == "ClusterFirst" && self.spec.host_network != Some(true));
        if uses_cluster_dns && !file.cluster_dns.is_empty() {
            dns.servers = file.cluster_dns.clone();
            dns.options = vec!["ndots:5".to_owned()];
            let domain = &file.cluster_domain;
            if !domain.is_empty() {
                let searches =
                    [format!("{}.svc.{domain}", self.namespace()), format!("svc.{domain}"), domain.clone()];
                dns.searches.splice(..0, searches);
            }
        }

        let of_pod = self.spec.dns_config.clone().unwrap_or_default();
        dns.servers.extend(of_pod.nameservers.unwrap_or_default());
        dns.searches.extend(of_pod.searches.unwrap_or_default());
        for option in of_pod.options.unwrap_or_default() {
            dns.options.retain(|old| old.split(':').next() != option.name.as_deref());
            dns.options.push(option.name.into_iter().chain(option.value).collect::<Vec<_>>().join(":"));
        }

        // With no settings at all, the runtime would copy the host's.
        if dns.servers.is_empty() {
            dns.servers.push("127.0.0.1".to_owned());
        }
        Ok(dns)
    }
}

fn port_mapping(port: &ContainerPort) -> cri::PortMapping {
    cri::PortMapping {
        protocol: match port.protocol.as_deref() {
            Some("UDP") => cri::PROTOCOL_UDP,
            Some("SCTP") => cri::PROTOCOL_SCTP,
            _ => cri::PROTOCOL_TCP,
        },
        container_port: port.container_port,
        host_port: port.host_port.unwrap_or(0),
        host_ip: port.host_ip.clone().unwrap_or_default(),
    }
}

fn parse_resolv_conf(text: &str) -> DnsConfig {
    let mut dns = DnsConfig::default();
    for line in text.lines() {
        let mut words = line.split_whitespace().map(str::to_owned);
        match words.next().as_deref() {
            Some("nameserver") => dns.servers.extend(words.next()),
            Some("search") => dns.searches = words.filter(|domain| domain != ".").collect(),
            Some("options") => dns.options.extend(words),
            _ => {}
        }
    }
    dns
}
