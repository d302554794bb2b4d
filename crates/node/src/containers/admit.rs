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

/// The reason and message with which the pod fails, if it must.
pub(super) fn rejection(
    spec: &PodSpec,
    modules: Modules,
    unsafe_sysctls: &[String],
) -> Option<(&'static str, String)> {
    let context = spec.security_context.clone().unwrap_or_default();
    if let Some(sysctl) = context.sysctls.iter().flatten().find(|one| !allowed(&one.name, unsafe_sysctls)) {
        return Some(("SysctlForbidden", format!("forbidden sysctl: {:?} not allowlisted", sysctl.name)));
    }
    let mut settings = vec![
        (spec.host_users == Some(false), "hostUsers: false"),
        (context.supplemental_groups_policy.as_deref() == Some("Strict"), "supplementalGroupsPolicy: Strict"),
        (spec.os.as_ref().is_some_and(|os| os.name != "linux"), "an os other than linux"),
        (
            spec.resources.as_ref().is_some_and(|resources| resources.limits.is_some()),
            "pod-level resource limits",
        ),
        (spec.resource_claims.as_ref().is_some_and(|claims| !claims.is_empty()), "resourceClaims"),
    ];
    settings.extend(plan::all(spec).into_iter().flat_map(|container| of_container(spec, container, modules)));
    let (_, setting) = settings.into_iter().find(|(present, _)| *present)?;
    Some(("UnsupportedSetting", format!("this node cannot enforce {setting}; remove it or use another node")))
}

fn of_container(spec: &PodSpec, container: &Container, modules: Modules) -> [(bool, &'static str); 8] {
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
            mounts().any(|one| one.recursive_read_only.as_deref() == Some("Enabled")),
            "recursiveReadOnly: Enabled",
        ),
        (
            mounts().any(|one| one.mount_propagation.as_deref() == Some("Bidirectional")),
            "mountPropagation: Bidirectional",
        ),
        (mounts().any(|one| one.bind_mount_options.is_some()), "bindMountOptions"),
        (container.volume_devices.as_ref().is_some_and(|devices| !devices.is_empty()), "volumeDevices"),
        (
            container.restart_policy_rules.iter().flatten().any(|rule| rule.action != "Restart"),
            "RestartAllContainers",
        ),
    ]
}

fn allowed(name: &str, unsafe_sysctls: &[String]) -> bool {
    let name = name.replace('/', ".");
    name == "kernel.shm_rmid_forced"
        || name.strip_prefix("net.ipv4.").is_some_and(|rest| SAFE_IPV4.contains(&rest))
        || unsafe_sysctls.iter().any(|pattern| {
            pattern.strip_suffix('*').map_or(*pattern == name, |prefix| name.starts_with(prefix))
        })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_setting_that_cannot_be_enforced_rejects_the_pod() {
        let sysctl = |name: &str| json!({"sysctls": [{"name": name, "value": "1"}]});
        // Whether it is rejected without and with security modules.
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
