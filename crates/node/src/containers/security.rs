//! Security contexts and resource limits in CRI's terms.

use k8s_openapi::api::core::v1::{Container, PodSpec, SELinuxOptions, SecurityContext};

use super::plan;
use crate::agent::Agent;
use crate::cri::messages::{self as cri, Int64Value, SecurityProfile};
use crate::env::resources::{limit, request};

/// The paths that the kubelet hides from containers by default. A runtime masks only the paths that it is given.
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
/// The paths that the kubelet makes read-only in containers by default.
const READ_ONLY: [&str; 5] = ["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];
/// The CFS period, in microseconds.
const CPU_PERIOD: i64 = 100_000;
/// The `oom_score_adj` of every container, which makes the OOM killer prefer containers to the node and the runtime.
const OOM_SCORE: i64 = 999;

/// Why a container with `runAsNonRoot` may not start. The messages follow the kubelet's.
#[derive(Debug, thiserror::Error)]
pub(super) enum NonRootError {
    #[error("container's runAsUser breaks non-root policy")]
    RunAsUser,
    #[error("container has runAsNonRoot and image will run as root")]
    RootImage,
    #[error(
        "container has runAsNonRoot and image has non-numeric user ({0}), cannot verify user is non-root"
    )]
    NamedUser(String),
}

/// Returns a container's security context, in which unset fields have the values of the pod's context.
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

/// The security settings of a pod's sandbox, which is privileged if any of its containers is.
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
        selinux_options: context.se_linux_options.map(selinux_label),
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

/// The security settings of one container. It fails if `runAsNonRoot` is set and the user may be root.
pub(super) fn of_container(
    agent: &Agent,
    spec: &PodSpec,
    container: &Container,
    image: &cri::Image,
) -> Result<cri::ContainerSecurity, NonRootError> {
    let context = effective(spec, container);
    let sandbox = of_sandbox(spec);
    let user = user_id(&context, image)?;

    let seccomp = match context.seccomp_profile {
        Some(chosen) => {
            let file = chosen.localhost_profile.map(|name| agent.config.root.join("seccomp").join(name));
            profile(&chosen.type_, file.map(|file| file.display().to_string()))
        }
        None if agent.config.file.seccomp_default => profile("RuntimeDefault", None),
        None => profile("Unconfined", None),
    };

    // The CPUs' thermal throttle counters are hidden from the container, along with the fixed list of masked paths.
    let cpus = std::fs::read_dir("/sys/devices/system/cpu").into_iter().flatten().flatten();
    let throttle_counters = cpus.map(|cpu| cpu.path().join("thermal_throttle")).filter(|path| path.exists());

    Ok(cri::ContainerSecurity {
        capabilities: context.capabilities.map(|set| cri::Capability {
            add_capabilities: set.add.unwrap_or_default(),
            drop_capabilities: set.drop.unwrap_or_default(),
        }),
        privileged: context.privileged == Some(true),
        namespace_options: sandbox.namespace_options,
        selinux_options: context.se_linux_options.map(selinux_label),
        run_as_user: user.map(|value| Int64Value { value }),
        run_as_username: if user.is_none() { image.username.clone() } else { String::new() },
        run_as_group: context.run_as_group.map(|value| Int64Value { value }),
        readonly_rootfs: context.read_only_root_filesystem == Some(true),
        supplemental_groups: sandbox.supplemental_groups,
        no_new_privs: context.allow_privilege_escalation == Some(false),
        masked_paths: throttle_counters
            .map(|path| path.display().to_string())
            .chain(MASKED.map(String::from))
            .collect(),
        readonly_paths: READ_ONLY.map(String::from).into(),
        seccomp: Some(seccomp),
        apparmor: context.app_armor_profile.map(|set| profile(&set.type_, set.localhost_profile)),
    })
}

/// Returns the ID of the user that a container runs as, or `None` if only the image names the user, and by name.
fn user_id(context: &SecurityContext, image: &cri::Image) -> Result<Option<i64>, NonRootError> {
    let of_image = image.uid.as_ref().map(|uid| uid.value).or(image.username.is_empty().then_some(0));
    let user = context.run_as_user.or(of_image);
    if context.run_as_non_root != Some(true) {
        return Ok(user);
    }

    match user {
        // A larger ID can wrap around to root.
        Some(1..=0x7fff_ffff) => Ok(user),
        Some(_) if context.run_as_user.is_some() => Err(NonRootError::RunAsUser),
        Some(_) => Err(NonRootError::RootImage),
        None => Err(NonRootError::NamedUser(image.username.clone())),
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

fn selinux_label(options: SELinuxOptions) -> cri::SeLinuxOption {
    let [user, role, kind, level] =
        [options.user, options.role, options.type_, options.level].map(Option::unwrap_or_default);
    cri::SeLinuxOption { user, role, kind, level }
}

/// Converts a container's CPU and memory settings to cgroup values within the ranges that the kernel accepts.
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
