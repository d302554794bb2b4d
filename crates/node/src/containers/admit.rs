//! Settings that the node cannot enforce. A pod that has one fails instead of running without it.

use k8s_openapi::api::core::v1::{Container, PodSpec};

use super::plan;
use super::security::effective;
use crate::machine::Modules;

/// The kubelet's safe sysctls below `net.ipv4.`.
const SAFE_IPV4: [&str; 13] = [
    "ip_local_port_range",
    "ip_local_reserved_ports",
    "ip_unprivileged_port_start",
    "ping_group_range",
    "tcp_fin_timeout",
    "tcp_keepalive_intvl",
    "tcp_keepalive_probes",
    "tcp_keepalive_time",
    "tcp_notsent_lowat",
    "tcp_rmem",
    "tcp_slow_start_after_idle",
    "tcp_syncookies",
    "tcp_wmem",
];

/// Why the node fails a pod instead of running it.
#[derive(Debug, thiserror::Error)]
pub(super) enum Rejection {
    #[error("forbidden sysctl: {0:?} not allowlisted")]
    ForbiddenSysctl(String),
    #[error("this node cannot enforce {0}; remove it or use another node")]
    UnsupportedSetting(&'static str),
}

impl Rejection {
    /// The `reason` in the failed pod's status.
    pub(super) fn reason(&self) -> &'static str {
        match self {
            Self::ForbiddenSysctl(_) => "SysctlForbidden",
            Self::UnsupportedSetting(_) => "UnsupportedSetting",
        }
    }
}

/// Returns the first setting of a pod that this node forbids or cannot enforce.
pub(super) fn rejection(spec: &PodSpec, modules: Modules, unsafe_sysctls: &[String]) -> Option<Rejection> {
    let context = spec.security_context.clone().unwrap_or_default();
    let mut sysctls = context.sysctls.iter().flatten();
    if let Some(sysctl) = sysctls.find(|sysctl| !is_allowed_sysctl(&sysctl.name, unsafe_sysctls)) {
        return Some(Rejection::ForbiddenSysctl(sysctl.name.clone()));
    }

    let has_pod_limits = spec.resources.as_ref().is_some_and(|resources| resources.limits.is_some());
    let mut settings = vec![
        (spec.host_users == Some(false), "hostUsers: false"),
        (context.supplemental_groups_policy.as_deref() == Some("Strict"), "supplementalGroupsPolicy: Strict"),
        (spec.os.as_ref().is_some_and(|os| os.name != "linux"), "an os other than linux"),
        (has_pod_limits, "pod-level resource limits"),
        (spec.resource_claims.as_ref().is_some_and(|claims| !claims.is_empty()), "resourceClaims"),
    ];
    for container in plan::all(spec) {
        settings.extend(unsupported_settings(spec, container, modules));
    }

    let (_, setting) = settings.into_iter().find(|(is_used, _)| *is_used)?;
    Some(Rejection::UnsupportedSetting(setting))
}

/// The container settings that the node cannot enforce, each with whether `container` uses it.
fn unsupported_settings(
    spec: &PodSpec,
    container: &Container,
    modules: Modules,
) -> [(bool, &'static str); 8] {
    let context = effective(spec, container);
    let mounts = || container.volume_mounts.iter().flatten();
    let confined = context.app_armor_profile.is_some_and(|profile| profile.type_ != "Unconfined");
    // Kubernetes' conformance tests require that a pod with only a level runs everywhere.
    let labelled =
        context.se_linux_options.is_some_and(|label| label.user.or(label.role).or(label.type_).is_some());

    [
        (confined && !modules.apparmor, "appArmorProfile, because AppArmor is not enabled"),
        (labelled && !modules.selinux, "seLinuxOptions, because SELinux is not enforcing"),
        (context.proc_mount.as_deref() == Some("Unmasked"), "procMount: Unmasked"),
        (
            mounts().any(|mount| mount.recursive_read_only.as_deref() == Some("Enabled")),
            "recursiveReadOnly: Enabled",
        ),
        (
            mounts().any(|mount| mount.mount_propagation.as_deref() == Some("Bidirectional")),
            "mountPropagation: Bidirectional",
        ),
        (mounts().any(|mount| mount.bind_mount_options.is_some()), "bindMountOptions"),
        (container.volume_devices.as_ref().is_some_and(|devices| !devices.is_empty()), "volumeDevices"),
        (
            container.restart_policy_rules.iter().flatten().any(|rule| rule.action != "Restart"),
            "RestartAllContainers",
        ),
    ]
}

/// Whether a sysctl is safe or matches `allowedUnsafeSysctls`, whose patterns may end in `*`.
fn is_allowed_sysctl(name: &str, unsafe_sysctls: &[String]) -> bool {
    let name = name.replace('/', ".");
    let is_safe = name == "kernel.shm_rmid_forced"
        || name.strip_prefix("net.ipv4.").is_some_and(|rest| SAFE_IPV4.contains(&rest));
    let matches = |pattern: &String| match pattern.strip_suffix('*') {
        Some(prefix) => name.starts_with(prefix),
        None => *pattern == name,
    };
    is_safe || unsafe_sysctls.iter().any(matches)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_setting_that_cannot_be_enforced_rejects_the_pod() {
        let sysctl = |name: &str| json!({"sysctls": [{"name": name, "value": "1"}]});
        // Each case says whether the pod is rejected on a node without security modules, and on one with them.
        for (context, expected) in [
            (json!({"appArmorProfile": {"type": "RuntimeDefault"}}), [true, false]),
            (json!({"appArmorProfile": {"type": "Unconfined"}}), [false, false]),
            (json!({"seLinuxOptions": {"type": "app_t"}}), [true, false]),
            (json!({"seLinuxOptions": {"level": "s0"}}), [false, false]),
            (json!({"supplementalGroupsPolicy": "Strict"}), [true, true]),
            (sysctl("net.core.somaxconn"), [true, true]),
            (sysctl("net/ipv4/tcp_rmem"), [false, false]),
            (sysctl("kernel.msgmax"), [false, false]),
        ] {
            let spec =
                serde_json::from_value(json!({"securityContext": context, "containers": [{"name": "c"}]}))
                    .unwrap();
            let rejected = |on| {
                rejection(&spec, Modules { apparmor: on, selinux: on }, &["kernel.msg*".into()]).is_some()
            };
            assert_eq!([false, true].map(rejected), expected, "{context}");
        }
    }
}
