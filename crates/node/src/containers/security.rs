//! Security contexts and resource limits in CRI's terms.

use k8s_openapi::api::core::v1::{Container, PodSpec, SELinuxOptions, SecurityContext};

use super::plan;
use crate::agent::Agent;
use crate::cri::messages::{self as cri, Int64Value, SecurityProfile};
use crate::env::resources::{limit, request};

/// The kubelet's defaults. A runtime masks only the paths that it is given.
const MASKED: [&str; 12] = [
    "/proc/acpi",
    "/proc/asound",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/sys/devices/virtual/powercap",
    "/sys/firmware",
];
const READ_ONLY: [&str; 5] = ["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];
/// The CFS period, in microseconds.
const CPU_PERIOD: i64 = 100_000;
/// The OOM killer takes containers before the node and the runtime.
const OOM_SCORE: i64 = 999;

/// A container's context, completed from the pod's.
pub(super) fn effective(spec: &PodSpec, container: &Container) -> SecurityContext {
    let pod = spec.security_context.clone().unwrap_or_default();
    let own = container.security_context.clone().unwrap_or_default();
    SecurityContext {
        run_as_user: own.run_as_user.or(pod.run_as_user),
        run_as_group: own.run_as_group.or(pod.run_as_group),
        run_as_non_root: own.run_as_non_root.or(pod.run_as_non_root),
        se_linux_options: own.se_linux_options.or(pod.se_linux_options),
        seccomp_profile: own.seccomp_profile.or(pod.seccomp_profile),
        app_armor_profile: own.app_armor_profile.or(pod.app_armor_profile),
        ..own
    }
}

pub(super) fn of_sandbox(spec: &PodSpec) -> cri::SandboxSecurity {
    let context = spec.security_context.clone().unwrap_or_default();
    let mode =
        |host: Option<bool>, otherwise| if host == Some(true) { cri::NAMESPACE_NODE } else { otherwise };
    let pid = if spec.share_process_namespace == Some(true) {
        cri::NAMESPACE_POD
    } else {
        cri::NAMESPACE_CONTAINER
    };
    cri::SandboxSecurity {
        namespace_options: Some(cri::NamespaceOption {
            network: mode(spec.host_network, cri::NAMESPACE_POD),
            pid: mode(spec.host_pid, pid),
            ipc: mode(spec.host_ipc, cri::NAMESPACE_POD),
        }),
        selinux_options: context.se_linux_options.map(label),
        run_as_user: context.run_as_user.map(|value| Int64Value { value }),
        // Runtimes reject a group without a user.
        run_as_group: context.run_as_user.and(context.run_as_group).map(|value| Int64Value { value }),
        supplemental_groups: context
            .fs_group
            .into_iter()
            .chain(context.supplemental_groups.unwrap_or_default())
            .collect(),
        privileged: plan::all(spec)
            .iter()
            .any(|container| effective(spec, container).privileged == Some(true)),
        seccomp: Some(profile("RuntimeDefault", None)),
    }
}

pub(super) fn of_container(
    agent: &Agent,
    spec: &PodSpec,
    container: &Container,
    image: &cri::Image,
) -> Result<cri::ContainerSecurity, String> {
    let (context, sandbox) = (effective(spec, container), of_sandbox(spec));
    let user = user(&context, image)?;
    let seccomp = match context.seccomp_profile {
        Some(set) => {
            let file = set.localhost_profile.map(|name| agent.config.root.join("seccomp").join(name));
            profile(&set.type_, file.map(|file| file.display().to_string()))
        }
        None if agent.settings.file.seccomp_default => profile("RuntimeDefault", None),
        None => profile("Unconfined", None),
    };
    let cpus = std::fs::read_dir("/sys/devices/system/cpu").into_iter().flatten().flatten();
    let thermal = cpus.map(|cpu| cpu.path().join("thermal_throttle")).filter(|path| path.exists());
    Ok(cri::ContainerSecurity {
        capabilities: context.capabilities.map(|set| cri::Capability {
            add_capabilities: set.add.unwrap_or_default(),
            drop_capabilities: set.drop.unwrap_or_default(),
        }),
        privileged: context.privileged == Some(true),
        namespace_options: sandbox.namespace_options,
        selinux_options: context.se_linux_options.map(label),
        run_as_user: user.map(|value| Int64Value { value }),
        run_as_username: if user.is_none() { image.username.clone() } else { String::new() },
        run_as_group: context.run_as_group.map(|value| Int64Value { value }),
        readonly_rootfs: context.read_only_root_filesystem == Some(true),
        supplemental_groups: sandbox.supplemental_groups,
        no_new_privs: context.allow_privilege_escalation == Some(false),
        masked_paths: thermal
            .map(|path| path.display().to_string())
            .chain(MASKED.map(String::from))
            .collect(),
        readonly_paths: READ_ONLY.map(String::from).into(),
        seccomp: Some(seccomp),
        apparmor: context.app_armor_profile.map(|set| profile(&set.type_, set.localhost_profile)),
    })
}

/// The container's user ID; `None` if the image gives a name.
fn user(context: &SecurityContext, image: &cri::Image) -> Result<Option<i64>, String> {
    let of_image = image.uid.as_ref().map(|uid| uid.value).or(image.username.is_empty().then_some(0));
    match (context.run_as_user.or(of_image), context.run_as_non_root == Some(true)) {
        // A larger ID can wrap around to root.
        (user @ Some(1..=0x7fff_ffff), _) | (user, false) => Ok(user),
        (Some(_), true) if context.run_as_user.is_some() => {
            Err("container's runAsUser breaks non-root policy".to_owned())
        }
        (Some(_), true) => Err("container has runAsNonRoot and image will run as root".to_owned()),
        (None, true) => Err(format!(
            "container has runAsNonRoot and image has non-numeric user ({}), cannot verify user is non-root",
            image.username
        )),
    }
}

fn profile(kind: &str, reference: Option<String>) -> SecurityProfile {
    let profile_type = match kind {
        "Unconfined" => cri::PROFILE_UNCONFINED,
        "Localhost" => cri::PROFILE_LOCALHOST,
        _ => cri::PROFILE_RUNTIME_DEFAULT,
    };
    SecurityProfile { profile_type, localhost_ref: reference.unwrap_or_default() }
}

fn label(options: SELinuxOptions) -> cri::SeLinuxOption {
    let [user, role, kind, level] =
        [options.user, options.role, options.type_, options.level].map(Option::unwrap_or_default);
    cri::SeLinuxOption { user, role, kind, level }
}

/// CPU and memory, within the kernel's ranges.
pub(super) fn resources(container: &Container) -> cri::Resources {
    cri::Resources {
        cpu_period: CPU_PERIOD,
        cpu_quota: limit(container, "cpu")
            .map_or(0, |millis| millis.saturating_mul(CPU_PERIOD / 1000).max(1000)),
        cpu_shares: (request(container, "cpu").unwrap_or(0).saturating_mul(1024) / 1000).clamp(2, 1 << 18),
        memory_limit_in_bytes: limit(container, "memory").unwrap_or(0),
        oom_score_adj: OOM_SCORE,
    }
}
