//! The machine's capacity, address and security modules.

use std::net::{IpAddr, UdpSocket};

use serde_json::json;

const DEFAULT_MAX_PODS: u32 = 110;

/// The `capacity` of the Node's status.
pub(crate) fn capacity(max_pods: Option<u32>) -> serde_json::Value {
    json!({
        "cpu": cpus().to_string(),
        "memory": format!("{}Ki", memory() / 1024),
        "ephemeral-storage": format!("{}Ki", storage() / 1024),
        "pods": max_pods.unwrap_or(DEFAULT_MAX_PODS).to_string(),
    })
}

pub(crate) fn cpus() -> i64 {
    std::thread::available_parallelism().map_or(1, |count| count.get() as i64)
}

/// The machine's total memory, in bytes.
pub(crate) fn memory() -> i64 {
    let system = rustix::system::sysinfo();
    system.totalram as i64 * i64::from(system.mem_unit)
}

/// The size of the root file system, in bytes.
pub(crate) fn storage() -> i64 {
    rustix::fs::statvfs("/").map_or(0, |system| (system.f_blocks * system.f_frsize) as i64)
}

/// The CPU architecture under its Go name, such as `amd64`.
pub(crate) fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

pub(crate) fn kernel_version() -> String {
    rustix::system::uname().release().to_string_lossy().into_owned()
}

/// The distribution's name, or "".
pub(crate) fn os_image() -> String {
    let release = std::fs::read_to_string("/etc/os-release").unwrap_or_default();
    let name = release.lines().find_map(|line| line.strip_prefix("PRETTY_NAME="));
    name.unwrap_or_default().trim_matches('"').to_owned()
}

/// Returns the source address of the default route, preferring IPv4. It sends no packet.
pub fn default_address() -> Option<IpAddr> {
    [("0.0.0.0:0", "192.0.2.1:9"), ("[::]:0", "[2001:db8::1]:9")].into_iter().find_map(|(local, remote)| {
        let socket = UdpSocket::bind(local).ok()?;
        socket.connect(remote).ok()?;
        Some(socket.local_addr().ok()?.ip())
    })
}

/// The kernel's active security modules.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Modules {
    pub(crate) apparmor: bool,
    pub(crate) selinux: bool,
}

impl Modules {
    pub(crate) fn detect() -> Self {
        let file_is =
            |path: &str, value: &str| std::fs::read_to_string(path).is_ok_and(|text| text.trim() == value);
        Self {
            apparmor: file_is("/sys/module/apparmor/parameters/enabled", "Y"),
            selinux: file_is("/sys/fs/selinux/enforce", "1"),
        }
    }
}
