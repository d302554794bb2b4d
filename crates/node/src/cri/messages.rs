//! The fields of CRI's `runtime.v1` messages that the node uses. None implements `Debug`: some hold Secrets.

use std::collections::BTreeMap;

// The values of CRI's enums, which the messages below hold as plain integers.
pub(crate) const SANDBOX_READY: i32 = 0;
pub(crate) const CONTAINER_CREATED: i32 = 0;
pub(crate) const CONTAINER_RUNNING: i32 = 1;
pub(crate) const CONTAINER_EXITED: i32 = 2;
pub(crate) const NAMESPACE_POD: i32 = 0;
pub(crate) const NAMESPACE_CONTAINER: i32 = 1;
pub(crate) const NAMESPACE_NODE: i32 = 2;
pub(crate) const PROFILE_RUNTIME_DEFAULT: i32 = 0;
pub(crate) const PROFILE_UNCONFINED: i32 = 1;
pub(crate) const PROFILE_LOCALHOST: i32 = 2;
pub(crate) const PROTOCOL_TCP: i32 = 0;
pub(crate) const PROTOCOL_UDP: i32 = 1;
pub(crate) const PROTOCOL_SCTP: i32 = 2;
pub(crate) const CGROUP_SYSTEMD: i32 = 0;

/// Declares messages with one line per field: `[prost's encoding and tag] name: type`.
macro_rules! messages {
    ($($(#[$doc:meta])* $name:ident { $([$($wire:tt)*] $field:ident: $kind:ty,)* })*) => {$(
        $(#[$doc])*
        #[derive(Clone, prost::Message)]
        #[prost(skip_debug)]
        pub(crate) struct $name {
            $(#[prost($($wire)*)] pub(crate) $field: $kind,)*
        }
    )*};
}

messages! {
    /// A CRI request or response of which the node needs no field.
    Empty {}
    /// Any request or response whose first field is an ID, image reference or URL.
    Id {
        [string, tag = "1"] id: String,
    }
    Int64Value {
        [int64, tag = "1"] value: i64,
    }
    VersionResponse {
        [string, tag = "2"] runtime_name: String,
        [string, tag = "3"] runtime_version: String,
    }
    StatusResponse {
        [message, tag = "1"] status: Option<RuntimeStatus>,
    }
    RuntimeStatus {
        [message, repeated, tag = "1"] conditions: Vec<RuntimeCondition>,
    }
    RuntimeCondition {
        [string, tag = "1"] kind: String,
        [bool, tag = "2"] status: bool,
        [string, tag = "4"] message: String,
    }
    RuntimeConfigResponse {
        [message, tag = "1"] linux: Option<Enumerated>,
    }
    /// A message that wraps one enum value.
    Enumerated {
        [int32, tag = "1"] value: i32,
    }
    DnsConfig {
        [string, repeated, tag = "1"] servers: Vec<String>,
        [string, repeated, tag = "2"] searches: Vec<String>,
        [string, repeated, tag = "3"] options: Vec<String>,
    }
    PortMapping {
        [int32, tag = "1"] protocol: i32,
        [int32, tag = "2"] container_port: i32,
        [int32, tag = "3"] host_port: i32,
        [string, tag = "4"] host_ip: String,
    }
    Mount {
        [string, tag = "1"] container_path: String,
        [string, tag = "2"] host_path: String,
        [bool, tag = "3"] readonly: bool,
        [bool, tag = "4"] selinux_relabel: bool,
        [int32, tag = "5"] propagation: i32,
    }
    NamespaceOption {
        [int32, tag = "1"] network: i32,
        [int32, tag = "2"] pid: i32,
        [int32, tag = "3"] ipc: i32,
    }
    SeLinuxOption {
        [string, tag = "1"] user: String,
        [string, tag = "2"] role: String,
        [string, tag = "3"] kind: String,
        [string, tag = "4"] level: String,
    }
    SecurityProfile {
        [int32, tag = "1"] profile_type: i32,
        [string, tag = "2"] localhost_ref: String,
    }
    SandboxSecurity {
        [message, tag = "1"] namespace_options: Option<NamespaceOption>,
        [message, tag = "2"] selinux_options: Option<SeLinuxOption>,
        [message, tag = "3"] run_as_user: Option<Int64Value>,
        [int64, repeated, tag = "5"] supplemental_groups: Vec<i64>,
        [bool, tag = "6"] privileged: bool,
        [message, tag = "8"] run_as_group: Option<Int64Value>,
        [message, tag = "9"] seccomp: Option<SecurityProfile>,
    }
    LinuxSandboxConfig {
        [string, tag = "1"] cgroup_parent: String,
        [message, tag = "2"] security_context: Option<SandboxSecurity>,
        [btree_map = "string, string", tag = "3"] sysctls: BTreeMap<String, String>,
    }
    SandboxMetadata {
        [string, tag = "1"] name: String,
        [string, tag = "2"] uid: String,
        [string, tag = "3"] namespace: String,
        [uint32, tag = "4"] attempt: u32,
    }
    SandboxConfig {
        [message, tag = "1"] metadata: Option<SandboxMetadata>,
        [string, tag = "2"] hostname: String,
        [string, tag = "3"] log_directory: String,
        [message, tag = "4"] dns_config: Option<DnsConfig>,
        [message, repeated, tag = "5"] port_mappings: Vec<PortMapping>,
        [btree_map = "string, string", tag = "6"] labels: BTreeMap<String, String>,
        [btree_map = "string, string", tag = "7"] annotations: BTreeMap<String, String>,
        [message, tag = "8"] linux: Option<LinuxSandboxConfig>,
    }
    RunSandboxRequest {
        [message, tag = "1"] config: Option<SandboxConfig>,
        [string, tag = "2"] runtime_handler: String,
    }
    SandboxNetwork {
        [string, tag = "1"] ip: String,
        [message, repeated, tag = "2"] additional_ips: Vec<Id>,
    }
    SandboxStatus {
        [message, tag = "5"] network: Option<SandboxNetwork>,
    }
    SandboxStatusResponse {
        [message, tag = "1"] status: Option<SandboxStatus>,
    }
    SandboxFilter {
        [btree_map = "string, string", tag = "3"] label_selector: BTreeMap<String, String>,
    }
    ListSandboxesRequest {
        [message, tag = "1"] filter: Option<SandboxFilter>,
    }
    Sandbox {
        [string, tag = "1"] id: String,
        [message, tag = "2"] metadata: Option<SandboxMetadata>,
        [int32, tag = "3"] state: i32,
        [btree_map = "string, string", tag = "5"] labels: BTreeMap<String, String>,
    }
    ListSandboxesResponse {
        [message, repeated, tag = "1"] items: Vec<Sandbox>,
    }
    ImageSpec {
        [string, tag = "1"] image: String,
        [string, tag = "18"] user_specified_image: String,
    }
    KeyValue {
        [string, tag = "1"] key: String,
        [bytes, tag = "2"] value: Vec<u8>,
    }
    Resources {
        [int64, tag = "1"] cpu_period: i64,
        [int64, tag = "2"] cpu_quota: i64,
        [int64, tag = "3"] cpu_shares: i64,
        [int64, tag = "4"] memory_limit_in_bytes: i64,
        [int64, tag = "5"] oom_score_adj: i64,
    }
    Capability {
        [string, repeated, tag = "1"] add_capabilities: Vec<String>,
        [string, repeated, tag = "2"] drop_capabilities: Vec<String>,
    }
    ContainerSecurity {
        [message, tag = "1"] capabilities: Option<Capability>,
        [bool, tag = "2"] privileged: bool,
        [message, tag = "3"] namespace_options: Option<NamespaceOption>,
        [message, tag = "4"] selinux_options: Option<SeLinuxOption>,
        [message, tag = "5"] run_as_user: Option<Int64Value>,
        [string, tag = "6"] run_as_username: String,
        [bool, tag = "7"] readonly_rootfs: bool,
        [int64, repeated, tag = "8"] supplemental_groups: Vec<i64>,
        [bool, tag = "11"] no_new_privs: bool,
        [message, tag = "12"] run_as_group: Option<Int64Value>,
        [string, repeated, tag = "13"] masked_paths: Vec<String>,
        [string, repeated, tag = "14"] readonly_paths: Vec<String>,
        [message, tag = "15"] seccomp: Option<SecurityProfile>,
        [message, tag = "16"] apparmor: Option<SecurityProfile>,
    }
    LinuxContainerConfig {
        [message, tag = "1"] resources: Option<Resources>,
        [message, tag = "2"] security_context: Option<ContainerSecurity>,
    }
    ContainerMetadata {
        [string, tag = "1"] name: String,
        [uint32, tag = "2"] attempt: u32,
    }
    ContainerConfig {
        [message, tag = "1"] metadata: Option<ContainerMetadata>,
        [message, tag = "2"] image: Option<ImageSpec>,
        [string, repeated, tag = "3"] command: Vec<String>,
        [string, repeated, tag = "4"] args: Vec<String>,
        [string, tag = "5"] working_dir: String,
        [message, repeated, tag = "6"] envs: Vec<KeyValue>,
        [message, repeated, tag = "7"] mounts: Vec<Mount>,
        [btree_map = "string, string", tag = "9"] labels: BTreeMap<String, String>,
        [btree_map = "string, string", tag = "10"] annotations: BTreeMap<String, String>,
        [string, tag = "11"] log_path: String,
        [bool, tag = "12"] stdin: bool,
        [bool, tag = "13"] stdin_once: bool,
        [bool, tag = "14"] tty: bool,
        [message, tag = "15"] linux: Option<LinuxContainerConfig>,
    }
    CreateContainerRequest {
        [string, tag = "1"] sandbox_id: String,
        [message, tag = "2"] config: Option<ContainerConfig>,
        [message, tag = "3"] sandbox_config: Option<SandboxConfig>,
    }
    StopContainerRequest {
        [string, tag = "1"] id: String,
        [int64, tag = "2"] timeout: i64,
    }
    ContainerFilter {
        [btree_map = "string, string", tag = "4"] label_selector: BTreeMap<String, String>,
    }
    ListContainersRequest {
        [message, tag = "1"] filter: Option<ContainerFilter>,
    }
    ListedContainer {
        [string, tag = "1"] id: String,
        [string, tag = "2"] sandbox_id: String,
        [message, tag = "3"] metadata: Option<ContainerMetadata>,
        [int32, tag = "6"] state: i32,
        [btree_map = "string, string", tag = "8"] labels: BTreeMap<String, String>,
        [btree_map = "string, string", tag = "9"] annotations: BTreeMap<String, String>,
    }
    ListContainersResponse {
        [message, repeated, tag = "1"] containers: Vec<ListedContainer>,
    }
    ContainerStatus {
        [int32, tag = "3"] state: i32,
        [int64, tag = "5"] started_at: i64,
        [int64, tag = "6"] finished_at: i64,
        [int32, tag = "7"] exit_code: i32,
        [string, tag = "9"] image_ref: String,
        [string, tag = "10"] reason: String,
        [string, tag = "11"] message: String,
    }
    ContainerStatusResponse {
        [message, tag = "1"] status: Option<ContainerStatus>,
    }
    ExecSyncRequest {
        [string, tag = "1"] id: String,
        [string, repeated, tag = "2"] cmd: Vec<String>,
        [int64, tag = "3"] timeout: i64,
    }
    ExecSyncResponse {
        [int32, tag = "3"] exit_code: i32,
    }
    ExecRequest {
        [string, tag = "1"] id: String,
        [string, repeated, tag = "2"] cmd: Vec<String>,
        [bool, tag = "3"] tty: bool,
        [bool, tag = "4"] stdin: bool,
        [bool, tag = "5"] stdout: bool,
        [bool, tag = "6"] stderr: bool,
    }
    AttachRequest {
        [string, tag = "1"] id: String,
        [bool, tag = "2"] stdin: bool,
        [bool, tag = "3"] tty: bool,
        [bool, tag = "4"] stdout: bool,
        [bool, tag = "5"] stderr: bool,
    }
    Image {
        [string, tag = "1"] id: String,
        [message, tag = "5"] uid: Option<Int64Value>,
        [string, tag = "6"] username: String,
    }
    ImageStatusResponse {
        [message, tag = "1"] image: Option<Image>,
    }
    AuthConfig {
        [string, tag = "1"] username: String,
        [string, tag = "2"] password: String,
    }
    /// A request for an image's status, or with credentials for a pull.
    ImageRequest {
        [message, tag = "1"] image: Option<ImageSpec>,
        [message, tag = "2"] auth: Option<AuthConfig>,
    }
}
