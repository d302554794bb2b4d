//! A pod's sandbox, host name and DNS settings.

use std::collections::BTreeMap;
use std::path::Path;

use coffer_runtime::api::{Api, ObjectKey, Resource};
use kube::ResourceExt;
use serde_json::Value as Json;

use super::supervisor::Supervisor;
use super::{plan, security, selector, storage};
use crate::cri::messages::{self as cri, DnsConfig, Id};
use crate::report::ANNOTATION;

const RUNTIME_CLASSES: Resource = Resource::cluster("node.k8s.io", "v1", "runtimeclasses", "RuntimeClass");
const HOSTNAME_MAX: usize = 63;

impl Supervisor<'_> {
    /// Replaces the pod's stopped sandboxes with a new one.
    pub(super) async fn create_sandbox(&self) -> Result<(), String> {
        let client = &self.runtime.cri;
        for old in &self.observed.sandboxes {
            client.act("StopPodSandbox", &old.id).await?;
        }
        if self.spec.host_network != Some(true) {
            let ready = self.runtime.check("NetworkReady").await;
            ready.map_err(|error| {
                format!("{error}; configure a CNI plugin for the runtime, or set hostNetwork")
            })?;
        }
        let config = self.sandbox_config()?;
        std::fs::create_dir_all(&config.log_directory)
            .map_err(|error| format!("{}: {error}", config.log_directory))?;
        let request = cri::RunSandboxRequest { config: Some(config), runtime_handler: self.handler().await? };
        client.runtime::<Id>("RunPodSandbox", request).await.map(drop)
    }

    async fn handler(&self) -> Result<String, String> {
        let Some(name) = self.spec.runtime_class_name.as_ref().filter(|name| !name.is_empty()) else {
            return Ok(String::new());
        };
        let api = Api::new(self.agent.config.client.clone());
        let class: Option<Json> =
            api.get(&RUNTIME_CLASSES, &ObjectKey::new("", name)).await.map_err(|error| error.message)?;
        class
            .and_then(|class| class["handler"].as_str().map(str::to_owned))
            .ok_or_else(|| format!("RuntimeClass {name:?} not found"))
    }

    /// The labels that crictl and this node look for.
    pub(super) fn labels(&self) -> BTreeMap<String, String> {
        let mut labels = selector(self.agent, &self.handle.uid);
        labels.insert("io.kubernetes.pod.name".to_owned(), self.pod.name_any());
        labels.insert("io.kubernetes.pod.namespace".to_owned(), self.namespace().to_owned());
        labels
    }

    pub(super) fn sandbox_config(&self) -> Result<cri::SandboxConfig, String> {
        let spec = &self.spec;
        let ports = plan::all(spec).into_iter().flat_map(|container| container.ports.iter().flatten());
        let ports = ports.map(|port| cri::PortMapping {
            protocol: match port.protocol.as_deref() {
                Some("UDP") => 1,
                Some("SCTP") => 2,
                _ => 0,
            },
            container_port: port.container_port,
            host_port: port.host_port.unwrap_or(0),
            host_ip: port.host_ip.clone().unwrap_or_default(),
        });
        let sysctls = spec.security_context.iter().flat_map(|context| context.sysctls.iter().flatten());
        let systemd = self.runtime.uses_systemd || self.agent.settings.file.cgroup_driver == "systemd";
        let (short, qualified) = self.host_names();
        let hostname = qualified.filter(|_| spec.set_hostname_as_fqdn == Some(true)).unwrap_or(short);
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
            port_mappings: ports.collect(),
            labels: self.pod.labels().clone().into_iter().chain(self.labels()).collect(),
            annotations: self
                .pod
                .annotations()
                .clone()
                .into_iter()
                .filter(|(key, _)| key != ANNOTATION)
                .collect(),
            linux: Some(cri::LinuxSandboxConfig {
                cgroup_parent: if systemd { "/coffer.slice" } else { "" }.to_owned(),
                security_context: Some(security::of_sandbox(spec)),
                sysctls: sysctls.map(|one| (one.name.replace('/', "."), one.value.clone())).collect(),
            }),
        })
    }

    /// The host name, and its qualified form if the pod has a subdomain.
    fn host_names(&self) -> (String, Option<String>) {
        let name = self
            .spec
            .hostname_override
            .clone()
            .or(self.spec.hostname.clone())
            .unwrap_or_else(|| self.pod.name_any());
        let short = name.get(..HOSTNAME_MAX).unwrap_or(&name).trim_end_matches(['-', '.']);
        let domain = &self.agent.settings.file.cluster_domain;
        (
            short.to_owned(),
            self.spec
                .subdomain
                .as_ref()
                .map(|sub| format!("{short}.{sub}.{}.svc.{domain}", self.namespace())),
        )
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
            lines.push(format!(
                "{}\t{}",
                alias.ip,
                alias.hostnames.as_deref().unwrap_or_default().join("\t")
            ));
        }
        lines.join("\n") + "\n"
    }

    fn dns(&self) -> Result<DnsConfig, String> {
        let file = &self.agent.settings.file;
        let policy = self.spec.dns_policy.as_deref().unwrap_or("ClusterFirst");
        let path = file.resolv_conf.as_deref().unwrap_or(Path::new("/etc/resolv.conf"));
        let mut dns = DnsConfig::default();
        if policy != "None" && !path.as_os_str().is_empty() {
            dns = resolver(
                &std::fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))?,
            );
        }
        let in_cluster = policy == "ClusterFirstWithHostNet"
            || (policy == "ClusterFirst" && self.spec.host_network != Some(true));
        if in_cluster && !file.cluster_dns.is_empty() {
            (dns.servers, dns.options) = (file.cluster_dns.clone(), vec!["ndots:5".to_owned()]);
            let domain = &file.cluster_domain;
            if !domain.is_empty() {
                dns.searches.splice(
                    ..0,
                    [format!("{}.svc.{domain}", self.namespace()), format!("svc.{domain}"), domain.clone()],
                );
            }
        }
        let own = self.spec.dns_config.clone().unwrap_or_default();
        dns.servers.extend(own.nameservers.unwrap_or_default());
        dns.searches.extend(own.searches.unwrap_or_default());
        for option in own.options.unwrap_or_default() {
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

fn resolver(text: &str) -> DnsConfig {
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
