//! Evaluates the API servers' version, flags and mounts.
//!
//! Static Pods show every server. Metrics and health checks show only the one that responded.

use std::path::Path;

use serde_json::Value as Json;

use super::{Concern, Finding, Site, failed, known, unknown, warning};
use crate::kms_health::{self, KmsHealth};
use crate::rotation::agent::shows_kms;
use crate::rotation::kinds::{Config, text};

pub(super) const CONFIG_FLAG: &str = "--encryption-provider-config";
pub(super) const RELOAD_FLAG: &str = "--encryption-provider-config-automatic-reload";
const RELOAD_HOOK: &str = "poststarthook/start-encryption-provider-config-automatic-reload";
const CONFIG_INFO: &str = "apiserver_encryption_config_controller_last_config_info";
const LAST_RELOAD: &str = "apiserver_encryption_config_controller_automatic_reload_last_timestamp_seconds";
const TRANSFORMATIONS: &str = "apiserver_storage_transformation_operations_total";
/// The directories in which an encryption file gets a warning. An agent's Pod would have to mount them, and they hold
/// administrators' kubeconfigs or the keys of the cluster's CAs.
const SHARED_DIRECTORIES: [&str; 2] = ["/etc/kubernetes", "/etc/kubernetes/pki"];
/// The oldest minor version of Kubernetes that key rotation supports.
const SUPPORTED_SINCE: u32 = 30;
/// The first minor version of Kubernetes whose API server publishes the hash of its encryption file as a metric.
const HASH_SINCE: u32 = 34;

pub(super) fn version(site: &Site) -> Finding {
    let version = known(&site.platform.version)?;
    match minor_version(site) {
        None => {
            Err(unknown(format!("cannot parse the version {version:?}"), "check it with: kubectl version"))
        }
        Some(..SUPPORTED_SINCE) => Err(failed(
            format!("key rotation does not support {version}"),
            format!("upgrade to Kubernetes 1.{SUPPORTED_SINCE} or later"),
        )),
        Some(..HASH_SINCE) => Err(warning(
            format!(
                "{version} does not publish the hash of its file, so a reload is proven only by its time"
            ),
            format!("upgrade to Kubernetes 1.{HASH_SINCE} or later"),
        )),
        Some(_) => Ok(version.clone()),
    }
}

pub(super) fn encryption(site: &Site) -> Finding {
    let fix =
        format!("start each API server with {CONFIG_FLAG}=FILE; if one has a file already, use a copy of it");
    if let Some(names) = pods_where(site, |pod| flag(pod, CONFIG_FLAG).is_none_or(str::is_empty)) {
        return Err(failed(format!("{CONFIG_FLAG} is missing in {names}"), fix));
    }
    if pods_show_all(site) {
        return Ok(format!("every static Pod has {CONFIG_FLAG}"));
    }

    let metrics = known(&site.metrics)?;
    let encrypts = samples(metrics, TRANSFORMATIONS).any(|sample| sample.contains("\"k8s:enc:"));
    if samples(metrics, CONFIG_INFO).next().is_some() || encrypts {
        return only_server(site, "has loaded an encryption file", CONFIG_FLAG);
    }

    Err(match minor_version(site) {
        Some(HASH_SINCE..) => failed("the server has loaded no encryption file", fix),
        _ => unknown("the server's metrics show no encryption file", fix),
    })
}

/// Checks the KMS of the server that responded; the agents report on the others. Returns `None` without a sign of a
/// plugin, because a server that reloads its file passes that check even if it has none.
pub(super) fn kms(site: &Site) -> Option<Finding> {
    let has_kms = site.metrics.as_deref().is_ok_and(shows_kms)
        || matches!(&site.config, Ok(Some(config)) if config.has_kms());
    match &site.kms {
        Ok(KmsHealth::Fails) => Some(Err(failed("the API server's KMS does not work", kms_health::REMEDY))),
        Ok(KmsHealth::Works) if has_kms => Some(Ok("the API server's plugins are healthy".to_owned())),
        Err(concern) if has_kms => Some(Err(concern.clone())),
        _ => None,
    }
}

pub(super) fn reload(site: &Site) -> Finding {
    let fix = format!("add {RELOAD_FLAG}, or restart each server whenever its state is Updated");
    let is_enabled =
        |pod: &Json| matches!(flag(pod, RELOAD_FLAG), Some("" | "1" | "t" | "T" | "true" | "True" | "TRUE"));
    if let Some(names) = pods_where(site, |pod| !is_enabled(pod)) {
        return Err(warning(format!("automatic reload is off in {names}"), fix));
    }
    if pods_show_all(site) {
        return Ok(format!("every static Pod has {RELOAD_FLAG}"));
    }

    if has_reloaded(site) || known(&site.health_checks)?.contains(RELOAD_HOOK) {
        return only_server(site, "reloads its file", RELOAD_FLAG);
    }
    if known(&site.health_checks)?.contains("poststarthook/") {
        Err(warning("the server does not reload its file", fix))
    } else {
        Err(unknown("the server does not show whether it reloads its file", fix))
    }
}

/// Checks that each API server would see a new encryption file. The agent replaces the file by renaming, which a
/// container notices only if it mounts the directory.
pub(super) fn mount(site: &Site) -> Finding {
    // First look for mistakes in the servers' static Pods. `mounts` gives a Pod's encryption file and mount points, and
    // `pods_where` the names of the Pods that match, if any.
    let fix = "mount the file's directory into the API server's container, not the file";
    let mounts_only_file = |pod: &Json| mounts(pod).is_some_and(|(file, mounts)| mounts.contains(&file));
    if let Some(names) = pods_where(site, mounts_only_file) {
        return Err(failed(
            format!("only the file is mounted in {names}, so a new file stays invisible"),
            fix,
        ));
    }

    let lacks_volume = |pod: &Json| {
        mounts(pod).is_some_and(|(file, mounts)| !mounts.iter().any(|mount| file.starts_with(mount)))
    };
    if let Some(names) = pods_where(site, lacks_volume) {
        return Err(failed(format!("no volume contains the file in {names}"), fix));
    }

    let is_next_to_credentials = |pod: &Json| {
        let directory = mounts(pod).and_then(|(file, _)| file.parent());
        SHARED_DIRECTORIES.iter().any(|shared| directory == Some(Path::new(shared)))
    };
    if let Some(names) = pods_where(site, is_next_to_credentials) {
        return Err(warning(
            format!(
                "the file of {names} is next to the cluster's credentials, which an agent's Pod would mount too"
            ),
            "move it to a directory of its own, such as /etc/kubernetes/encryption, and mount only that; \
             keep its name, and move any NAME-history.bak, NAME-recipients.txt and NAME-bak with it",
        ));
    }

    // The Pods are proof if every server has one, and each shows where its file is.
    if pods_show_all(site) && pods_where(site, |pod| mounts(pod).is_none()).is_none() {
        return Ok("every static Pod mounts the file's directory".to_owned());
    }

    // Otherwise a reload is proof, if every server has loaded the current version (`generation`) of the key manager's
    // plan, and so a file that an agent has replaced. An edit in place would also reach a file that is mounted alone.
    // The metrics are from one server, so `only_server` passes only if there is no other.
    let has_loaded_plan = |config: &Config| {
        let reports = config.nodes();
        let generation = config.status.rotation.plan.generation;
        0 < generation
            && !reports.is_empty()
            && reports.iter().all(|(_, report)| report.loaded_generation == Some(generation))
    };
    if has_reloaded(site) && known(&site.config)?.as_ref().is_some_and(has_loaded_plan) {
        return only_server(site, "has reloaded a file that its agent replaced", "the mount");
    }

    // Before rotation is set up, this is only a warning: the first rotation shows whether the mount works, and it
    // promotes no key until it does.
    let concern = if matches!(site.config, Ok(None)) { warning } else { unknown };
    Err(concern(
        "neither a static Pod nor a reload shows that each server sees a replaced file",
        format!("if the server runs in a container, {fix}"),
    ))
}

/// The value of a flag of the API server in `pod`, without quotes; empty for a switch. The last occurrence counts.
pub(super) fn flag<'a>(pod: &'a Json, name: &str) -> Option<&'a str> {
    let lists = ["command", "args"].into_iter().filter_map(|field| container(pod)[field].as_array());
    // The command may be a shell script in one string, so each element is split into words.
    let words: Vec<&str> = lists.flatten().filter_map(Json::as_str).flat_map(str::split_whitespace).collect();
    let value = (0..words.len()).rev().find_map(|index| match words[index].strip_prefix(name)? {
        "" if name == CONFIG_FLAG => words.get(index + 1).copied(),
        "" => Some(""),
        rest => rest.strip_prefix('='),
    })?;
    Some(value.trim_matches(['"', '\'']))
}

/// The API server's container in a static Pod.
fn container(pod: &Json) -> &Json {
    let mut containers = pod["spec"]["containers"].as_array().into_iter().flatten();
    containers
        .find(|container| container["name"] == "kube-apiserver")
        .unwrap_or(&pod["spec"]["containers"][0])
}

/// The path of the encryption file, and the container's mount points. Returns `None` without an absolute path.
fn mounts(pod: &Json) -> Option<(&Path, Vec<&Path>)> {
    let file = Path::new(flag(pod, CONFIG_FLAG)?);
    let mounts = container(pod)["volumeMounts"].as_array().into_iter().flatten();
    file.is_absolute().then(|| (file, mounts.map(|mount| Path::new(text(mount, "/mountPath"))).collect()))
}

/// The names of the API servers' Pods that match, joined for a message. Returns `None` if no Pod matches.
fn pods_where(site: &Site, matches: impl Fn(&Json) -> bool) -> Option<String> {
    let pods = site.platform.pods.iter().flatten().filter(|pod| matches(pod));
    let names: Vec<&str> = pods.map(|pod| text(pod, "/metadata/name")).collect();
    (!names.is_empty()).then(|| names.join(", "))
}

/// Whether every API server has a static Pod, so that the Pods are evidence about all servers.
fn pods_show_all(site: &Site) -> bool {
    site.platform
        .pods
        .as_ref()
        .is_ok_and(|pods| server_count(site).is_ok_and(|servers| servers <= pods.len()))
}

/// The number of API servers, by the source that shows the most.
fn server_count(site: &Site) -> Result<usize, Concern> {
    let config = known(&site.config)?.as_ref();
    let configured = config.map_or(0, |config| config.spec.nodes.len().max(config.nodes().len()));
    let seen = known(&site.platform.control_plane)?.len().max(*known(&site.running_servers)?);
    Ok(seen.max(configured).max(1))
}

/// Passes a check on the evidence of the one server that responded, if it is the only server.
/// Otherwise the check is unknown.
fn only_server(site: &Site, evidence: &str, to_check: &str) -> Finding {
    match server_count(site)? {
        1 => Ok(format!("the server {evidence}")),
        servers => Err(unknown(
            format!("one of {servers} servers {evidence}; no static Pod shows the others"),
            format!("check {to_check} on each control-plane node"),
        )),
    }
}

fn has_reloaded(site: &Site) -> bool {
    let succeeded = |sample: &str| sample.contains("status=\"success\"") && !sample.ends_with(" 0");
    site.metrics.as_ref().is_ok_and(|metrics| samples(metrics, LAST_RELOAD).any(succeeded))
}

fn samples<'a>(metrics: &'a str, name: &'a str) -> impl Iterator<Item = &'a str> {
    metrics.lines().filter_map(move |line| line.strip_prefix(name)?.strip_prefix('{'))
}

fn minor_version(site: &Site) -> Option<u32> {
    site.platform.version.as_ref().ok()?.strip_prefix("v1.")?.split('.').next()?.parse().ok()
}
