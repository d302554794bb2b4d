//! The checks of the baseline Pod Security Standard. Each returns `None` if the pod passes it.

use std::collections::BTreeSet;

use coffer_types::Value;
use coffer_types::go::quote::go_quote;
use coffer_types::meta::Meta as _;

use super::standards::{Pod, Violation, joined, listed, plural, quoted, users, violation};

/// The Linux capabilities that a container may add at the baseline level.
const CAPABILITIES: [&str; 13] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];

/// The sysctls that a pod may set at the baseline level, each with the first minor version of Kubernetes that allows
/// it.
const SYSCTLS: [(&str, i64); 14] = [
    ("kernel.shm_rmid_forced", 0),
    ("net.ipv4.ip_local_port_range", 0),
    ("net.ipv4.ip_local_reserved_ports", 27),
    ("net.ipv4.ip_unprivileged_port_start", 0),
    ("net.ipv4.ping_group_range", 0),
    ("net.ipv4.tcp_fin_timeout", 29),
    ("net.ipv4.tcp_keepalive_intvl", 29),
    ("net.ipv4.tcp_keepalive_probes", 29),
    ("net.ipv4.tcp_keepalive_time", 29),
    ("net.ipv4.tcp_notsent_lowat", 37),
    ("net.ipv4.tcp_rmem", 32),
    ("net.ipv4.tcp_slow_start_after_idle", 37),
    ("net.ipv4.tcp_syncookies", 0),
    ("net.ipv4.tcp_wmem", 32),
];

/// The fields of a container that hold a probe or a lifecycle hook.
const HANDLERS: [&[&str]; 5] = [
    &["livenessProbe"],
    &["readinessProbe"],
    &["startupProbe"],
    &["lifecycle", "postStart"],
    &["lifecycle", "preStop"],
];

pub(super) fn app_armor(pod: &Pod<'_>) -> Option<Violation> {
    let (setters, mut profiles) = unconfined(pod, "appArmorProfile");
    let is_profile = |key: &str| key.starts_with("container.apparmor.security.beta.kubernetes.io/");
    let annotations = unconfined_annotations(pod, &is_profile, "");
    profiles.extend(annotations.iter().map(String::as_str));

    let annotated = (!annotations.is_empty()).then(|| plural("annotation", annotations.len()));
    let setters = joined([setters, annotated], " and ")?;
    let detail = format!("{setters} must not set AppArmor profile type to {}", quoted(&profiles));
    violation(&plural("forbidden AppArmor profile", profiles.len()), detail)
}

pub(super) fn seccomp(pod: &Pod<'_>) -> Option<Violation> {
    let (setters, types) = unconfined(pod, "seccompProfile");
    let detail =
        format!("{} must not set securityContext.seccompProfile.type to {}", setters?, quoted(&types));
    violation("seccompProfile", detail)
}

/// Checks the annotations that selected a seccomp profile before Kubernetes 1.19.
pub(super) fn seccomp_annotations(pod: &Pod<'_>) -> Option<Violation> {
    let names = BTreeSet::from_iter(pod.container_names(|_| true));
    let is_profile = |key: &str| match key.strip_prefix("container.seccomp.security.alpha.kubernetes.io/") {
        Some(container) => names.contains(container),
        None => key == "seccomp.security.alpha.kubernetes.io/pod",
    };
    let annotations = unconfined_annotations(pod, &is_profile, "docker/default");

    let noun = plural("annotation", annotations.len());
    let annotations = joined(annotations.into_iter().map(Some), ", ")?;
    violation("seccompProfile", format!("forbidden {noun} {annotations}"))
}

/// Describes the pod and containers whose seccomp or AppArmor profile does not confine them, and lists
/// those profile types.
fn unconfined<'a>(pod: &Pod<'a>, field: &str) -> (Option<String>, Vec<&'a str>) {
    let mut types = BTreeSet::new();
    let setters = pod.setters(field, |profile| match profile.str_at(&["type"]) {
        "RuntimeDefault" | "Localhost" => false,
        other => {
            types.insert(other);
            true
        }
    });
    (setters, Vec::from_iter(types))
}

/// Returns the profile annotations, as `key="value"`, whose profile does not confine its container.
fn unconfined_annotations(
    pod: &Pod<'_>,
    is_profile: &dyn Fn(&str) -> bool,
    also_allowed: &str,
) -> BTreeSet<String> {
    let forbidden = pod.object.annotations().iter().filter_map(|(key, profile)| {
        let profile = profile.as_str().unwrap_or_default();
        let confines =
            profile == "runtime/default" || profile == also_allowed || profile.starts_with("localhost/");
        (is_profile(key) && !confines).then(|| format!("{key}={}", go_quote(profile)))
    });
    forbidden.collect()
}

pub(super) fn capabilities(pod: &Pod<'_>) -> Option<Violation> {
    violation("non-default capabilities", added_capabilities(pod, &CAPABILITIES)?)
}

/// Returns the part of a violation's message that names the containers which add a capability outside `allowed`, if any
/// do.
pub(super) fn added_capabilities(pod: &Pod<'_>, allowed: &[&str]) -> Option<String> {
    let (names, added) = pod.offenders(|container| {
        let added = container.items_at(&["securityContext", "capabilities", "add"]).iter();
        added.filter_map(Value::as_str).filter(|name| !allowed.contains(name)).collect()
    });
    let containers = listed("container", &names)?;
    Some(format!("{containers} must not include {} in securityContext.capabilities.add", quoted(&added)))
}

pub(super) fn host_namespaces(pod: &Pod<'_>) -> Option<Violation> {
    let shared = ["hostNetwork", "hostPID", "hostIPC"]
        .map(|field| pod.object.at(&["spec", field])?.as_bool()?.then(|| format!("{field}=true")));
    violation("host namespaces", joined(shared, ", ")?)
}

pub(super) fn host_path(pod: &Pod<'_>) -> Option<Violation> {
    let volumes = pod.object.items_at(&["spec", "volumes"]).iter();
    let names = volumes.filter_map(|volume| volume.present("hostPath").map(|_| volume.str_at(&["name"])));
    violation("hostPath volumes", listed("volume", &Vec::from_iter(names))?)
}

pub(super) fn host_ports(pod: &Pod<'_>) -> Option<Violation> {
    let (names, ports) = pod.offenders(|container| {
        let ports = container.items_at(&["ports"]).iter().filter_map(|port| port.get("hostPort")?.as_i64());
        ports.filter(|port| *port != 0).map(|port| port.to_string()).collect()
    });
    let noun = plural("hostPort", ports.len());
    violation("hostPort", format!("{} {noun} {}", users("container", &names)?, ports.join(", ")))
}

pub(super) fn probe_hosts(pod: &Pod<'_>) -> Option<Violation> {
    const REASON: &str = "probe or lifecycle host";
    let (mut names, hosts) = pod.offenders(|container| {
        let handlers = HANDLERS.iter().filter_map(|path| container.at(path));
        let hosts = handlers
            .flat_map(|handler| ["httpGet", "tcpSocket"].map(|action| handler.str_at(&[action, "host"])));
        hosts.filter(|host| !host.is_empty()).collect()
    });

    names.sort_unstable();
    violation(REASON, format!("{} {}", users("container", &names)?, listed(REASON, &hosts)?))
}

pub(super) fn privileged(pod: &Pod<'_>) -> Option<Violation> {
    let containers = pod.containers_with("privileged", |value| value.as_bool() == Some(true))?;
    violation("privileged", format!("{containers} must not set securityContext.privileged=true"))
}

pub(super) fn proc_mount(pod: &Pod<'_>) -> Option<Violation> {
    let (names, mounts) = pod.offenders(|container| {
        let mount = container.at(&["securityContext", "procMount"]).and_then(Value::as_str);
        Vec::from_iter(mount.filter(|mount| *mount != "Default"))
    });
    let containers = listed("container", &names)?;
    violation(
        "procMount",
        format!("{containers} must not set securityContext.procMount to {}", quoted(&mounts)),
    )
}

pub(super) fn selinux(pod: &Pod<'_>) -> Option<Violation> {
    let mut types = BTreeSet::new();
    let mut any_sets_user = false;
    let mut any_sets_role = false;
    let setters = pod.setters("seLinuxOptions", |options| {
        let forbidden_type = match options.str_at(&["type"]) {
            "" | "container_t" | "container_init_t" | "container_kvm_t" => None,
            "container_engine_t" if pod.since(31) => None,
            other => Some(other),
        };
        let sets_user = !options.str_at(&["user"]).is_empty();
        let sets_role = !options.str_at(&["role"]).is_empty();

        types.extend(forbidden_type);
        any_sets_user |= sets_user;
        any_sets_role |= sets_role;
        forbidden_type.is_some() || sets_user || sets_role
    })?;

    let parts = [
        listed("type", &Vec::from_iter(types)),
        any_sets_user.then(|| "user may not be set".to_owned()),
        any_sets_role.then(|| "role may not be set".to_owned()),
    ];
    let detail = format!("{setters} set forbidden securityContext.seLinuxOptions: {}", joined(parts, "; ")?);
    violation("seLinuxOptions", detail)
}

pub(super) fn sysctls(pod: &Pod<'_>) -> Option<Violation> {
    let forbidden = pod.object.items_at(&["spec", "securityContext", "sysctls"]).iter().map(|sysctl| {
        let name = sysctl.str_at(&["name"]);
        let is_safe = SYSCTLS.iter().any(|(safe, minor)| *safe == name && pod.since(*minor));
        (!is_safe).then(|| name.to_owned())
    });
    violation("forbidden sysctls", joined(forbidden, ", ")?)
}

pub(super) fn host_process(pod: &Pod<'_>) -> Option<Violation> {
    let setters =
        pod.setters("windowsOptions", |options| options.get("hostProcess") == Some(&Value::Bool(true)))?;
    violation(
        "hostProcess",
        format!("{setters} must not set securityContext.windowsOptions.hostProcess=true"),
    )
}
