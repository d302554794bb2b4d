//! The command line: every command with its flags. Help texts and manual pages are made from this file;
//! [`shared`] decides which of the flags in [`Global`] a command has.

pub(crate) mod go_flags;
pub(crate) mod operator;
pub(crate) mod shared;
pub(crate) mod template;

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum};
use coffer_server::api::Media;
use coffer_store::clusters::Override;
use coffer_store::registry::REUSE_DURATION;

/// Carries a Kubernetes Secret through its whole life, from the external store to the process.
#[derive(Debug, Parser)]
#[command(name = "coffer", bin_name = "coffer", version, max_term_width = 100)]
#[command(after_help = "Start with: coffer demo\n\n\
    Exit codes: 0 success, 1 a problem was found or the operation failed, 2 invalid usage,\n\
    3 a server or file could not be reached or read, 124 timed out.")]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,

    #[command(subcommand)]
    pub(crate) command: Command,
}

/// What several commands understand, before or after the command.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Shared options")]
pub(crate) struct Global {
    /// Namespace; defaults to that of the kubeconfig context
    #[arg(short, long, global = true, value_name = "NAMESPACE")]
    pub(crate) namespace: Option<String>,

    /// Path to the kubeconfig; defaults to $KUBECONFIG or ~/.kube/config
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) kubeconfig: Option<PathBuf>,

    /// Kubeconfig context; defaults to the current context
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) context: Option<String>,

    /// Output format
    #[arg(short, long, global = true, value_name = "FORMAT", default_value = "table")]
    pub(crate) output: Output,

    /// When to use color
    #[arg(long, global = true, value_name = "WHEN", default_value = "auto")]
    pub(crate) color: Color,

    /// Increase log verbosity; repeat for more (-vv, -vvv)
    #[arg(short, global = true, action = clap::ArgAction::Count)]
    pub(crate) verbose: u8,
}

/// Output formats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    /// Human-readable table
    Table,
    /// JSON document
    Json,
    /// YAML document
    Yaml,
    /// Only names
    Name,
}

/// When to use colours.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Color {
    /// On a terminal, unless NO_COLOR is set
    Auto,
    /// Always
    Always,
    /// Never
    Never,
}

/// What to do.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Demonstrate delivering and rotating a credential, in a temporary directory
    Demo(Demo),
    /// Run the API server, operator and node in one process, with encryption at rest
    Up(Up),
    /// Run the API server, with kube-apiserver's flags
    Apiserver(Box<Apiserver>),
    /// Run the operator alone, on any Kubernetes API server; flags as External Secrets Operator's
    Operator(operator::Operator),
    /// Run the admission webhook that validates ExternalSecrets and stores
    Webhook(operator::Webhook),
    /// Issue and renew the webhook's certificate
    Certcontroller(operator::Certcontroller),
    /// Run the node agent, with the kubelet's flags
    Node(Node),
    /// Trace a Secret from its source to its consumers and report problems
    Trace(Trace),
    /// Derive encryption keys and re-encrypt stored objects
    Keys(KeysCommand),
    /// Report which provider and key encrypt each stored object, and any problems
    Audit(Audit),
    /// Describe one stored value: its provider, key, layout and object
    Inspect(Inspect),
    /// Run a KMS v2 plugin on a Unix socket, for Coffer or kube-apiserver
    KmsPlugin(KmsPlugin),
    /// Run a command, or print the path, each time a mounted Secret changes
    Watch(Watch),
    /// Render an ExternalSecret, a PushSecret or a Go template offline
    Template(template::Template),
    /// Validate configuration files
    Config(ConfigCommand),
    /// Print a completion script for a shell
    Completion {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Print a manual page
    Man {
        /// Command to document; defaults to coffer itself
        command: Vec<String>,
    },
}

/// `coffer demo`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Demo {
    /// Exit after the demo, with code 0 if every step succeeded
    #[arg(long)]
    pub(crate) once: bool,

    /// Data directory, which must be empty or absent; defaults to a temporary one
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,

    /// Read the credential from this OpenBao or Vault instead of the built-in store
    #[arg(long, value_name = "URL", requires = "vault_token_file")]
    pub(crate) vault_addr: Option<String>,

    /// File with the OpenBao or Vault token
    #[arg(long, value_name = "FILE", requires = "vault_addr")]
    pub(crate) vault_token_file: Option<PathBuf>,
}

/// `coffer up`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Up {
    /// Directory for keys, certificates, the kubeconfig and the embedded store
    #[arg(long, value_name = "DIR", default_value = "coffer-data")]
    pub(crate) data_dir: PathBuf,

    /// Address of the API server; port 0 selects a free port
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:6443")]
    pub(crate) listen: SocketAddr,

    #[command(flatten)]
    pub(crate) etcd: EtcdFlags,

    /// Name of the built-in node
    #[arg(long, value_name = "NAME", default_value = "coffer")]
    pub(crate) node_name: String,

    #[command(flatten)]
    pub(crate) audit_log: AuditLogFlags,
}

/// Which requests are recorded, and where.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct AuditLogFlags {
    /// Audit Policy (audit.k8s.io/v1); request and response bodies are never logged
    #[arg(long, value_name = "FILE", requires = "audit_log_path")]
    pub(crate) audit_policy_file: Option<PathBuf>,

    /// File to append audit events to, one per line; - is standard output
    #[arg(long, value_name = "FILE", requires = "audit_policy_file")]
    pub(crate) audit_log_path: Option<PathBuf>,
}

/// Where etcd is.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct EtcdFlags {
    /// Comma-separated etcd client URLs
    #[arg(long, value_name = "URL,…", value_delimiter = ',')]
    pub(crate) etcd_servers: Vec<String>,

    /// Prefix of all keys in etcd
    #[arg(long, value_name = "PREFIX", default_value = "/registry")]
    pub(crate) etcd_prefix: String,

    /// Certificate authority of etcd
    #[arg(long, value_name = "FILE", requires = "etcd_servers")]
    pub(crate) etcd_cafile: Option<PathBuf>,

    /// Client certificate for etcd
    #[arg(long, value_name = "FILE", requires_all = ["etcd_servers", "etcd_keyfile"])]
    pub(crate) etcd_certfile: Option<PathBuf>,

    /// Key of the client certificate for etcd
    #[arg(long, value_name = "FILE", requires_all = ["etcd_servers", "etcd_certfile"])]
    pub(crate) etcd_keyfile: Option<PathBuf>,
}

/// How an API server uses its store.
#[derive(Debug, Clone, Args)]
pub(crate) struct StorageFlags {
    /// Per-resource etcd servers, such as /events#https://a:2379;https://b:2379
    #[arg(long, value_name = "GROUP/RESOURCE#URL;…,…", value_delimiter = ',', conflicts_with = "data_dir")]
    pub(crate) etcd_servers_overrides: Vec<Override>,

    /// Accepted for compatibility with kube-apiserver
    #[arg(long, value_name = "NAME", value_parser = ["etcd3"], conflicts_with = "data_dir")]
    storage_backend: Option<String>,

    /// Storage encoding of built-in kinds; application/json and application/yaml are slower. All encodings are readable
    #[arg(long, value_name = "TYPE", default_value = "application/vnd.kubernetes.protobuf", value_parser = storage_media)]
    pub(crate) storage_media_type: Media,

    /// Interval between compactions; 0 disables compaction by this server
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = go_duration)]
    pub(crate) etcd_compaction_interval: Duration,

    /// How long Events are kept
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = go_duration)]
    pub(crate) event_ttl: Duration,

    /// Maximum time for which new Events reuse an etcd lease
    #[arg(long, value_name = "SECONDS", default_value_t = REUSE_DURATION.as_secs())]
    pub(crate) lease_reuse_duration_seconds: u64,

    /// Timeout of the etcd health check
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = go_duration)]
    pub(crate) etcd_healthcheck_timeout: Duration,

    /// Timeout of the etcd-readiness check
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = go_duration)]
    pub(crate) etcd_readycheck_timeout: Duration,
}

fn storage_media(text: &str) -> Result<Media, &'static str> {
    match text {
        "application/json" => Ok(Media::Json),
        "application/vnd.kubernetes.protobuf" => Ok(Media::Protobuf),
        "application/yaml" => Ok(Media::Yaml),
        _ => Err("allowed values: application/json, application/vnd.kubernetes.protobuf, application/yaml"),
    }
}

/// `coffer apiserver`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Apiserver {
    #[command(flatten)]
    pub(crate) etcd: EtcdFlags,

    /// Directory of the embedded store, instead of --etcd-servers
    #[arg(long, value_name = "DIR", conflicts_with = "etcd_servers")]
    pub(crate) data_dir: Option<PathBuf>,

    #[command(flatten)]
    pub(crate) storage: StorageFlags,

    /// EncryptionConfiguration; without it nothing is encrypted, as in kube-apiserver
    #[arg(long, value_name = "FILE")]
    pub(crate) encryption_provider_config: Option<PathBuf>,

    /// Reload --encryption-provider-config when it changes. By default, changes are reported but not applied
    #[arg(long, value_name = "BOOL", default_value_t = false, num_args = 0..=1, require_equals = true,
          default_missing_value = "true", action = clap::ArgAction::Set)]
    pub(crate) encryption_provider_config_automatic_reload: bool,

    /// Feature gates; KMSv1=true enables KMS v1 plugins
    #[arg(long, value_name = "NAME=BOOL,…", value_delimiter = ',')]
    pub(crate) feature_gates: Vec<String>,

    /// Certificate authority of client certificates
    #[arg(long, value_name = "FILE")]
    pub(crate) client_ca_file: Option<PathBuf>,

    /// Static token file, with lines of token,user,uid,"group,…"
    #[arg(long, value_name = "FILE")]
    pub(crate) token_auth_file: Option<PathBuf>,

    /// Certificate of the server
    #[arg(long, value_name = "FILE")]
    pub(crate) tls_cert_file: PathBuf,

    /// Key of the server's certificate
    #[arg(long, value_name = "FILE")]
    pub(crate) tls_private_key_file: PathBuf,

    /// HTTPS port
    #[arg(long, value_name = "PORT", default_value_t = 6443)]
    pub(crate) secure_port: u16,

    /// Address to listen on
    #[arg(long, value_name = "ADDR", default_value = "0.0.0.0")]
    pub(crate) bind_address: std::net::IpAddr,

    /// Address published in the OpenID discovery documents; defaults to --bind-address
    #[arg(long, value_name = "ADDR")]
    pub(crate) advertise_address: Option<std::net::IpAddr>,

    /// Issuer of service account tokens; the first issues, all are accepted
    #[arg(long, value_name = "URL", required = true)]
    pub(crate) service_account_issuer: Vec<String>,

    /// IPv4 range for Service cluster IPs
    #[arg(long, value_name = "CIDR", default_value = "10.0.0.0/24")]
    pub(crate) service_cluster_ip_range: coffer_server::service_addresses::Range,

    /// Key that signs service account tokens
    #[arg(long, value_name = "FILE")]
    pub(crate) service_account_signing_key_file: PathBuf,

    /// Keys that verify service account tokens
    #[arg(long, value_name = "FILE", required = true)]
    pub(crate) service_account_key_file: Vec<PathBuf>,

    /// Client certificate for kubelets; required for logs, exec, attach and port-forward
    #[arg(long, value_name = "FILE", requires_all = ["kubelet_client_key", "kubelet_certificate_authority"])]
    pub(crate) kubelet_client_certificate: Option<PathBuf>,

    /// Key of the client certificate for kubelets
    #[arg(long, value_name = "FILE", requires = "kubelet_client_certificate")]
    pub(crate) kubelet_client_key: Option<PathBuf>,

    /// Certificate authority of kubelets
    #[arg(long, value_name = "FILE", requires = "kubelet_client_certificate")]
    pub(crate) kubelet_certificate_authority: Option<PathBuf>,

    /// Node address types for kubelet connections, in order of preference
    #[arg(
        long,
        value_name = "TYPE,…",
        value_delimiter = ',',
        default_value = "Hostname,InternalDNS,InternalIP,ExternalDNS,ExternalIP"
    )]
    pub(crate) kubelet_preferred_address_types: Vec<String>,

    /// Ordered list of authorizers: AlwaysAllow, AlwaysDeny, Node, RBAC
    #[arg(long, value_name = "MODE,…", value_delimiter = ',', default_value = "RBAC")]
    pub(crate) authorization_mode: Vec<String>,

    /// Admission plugins to enable in addition to the defaults: OwnerReferencesPermissionEnforcement
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    pub(crate) enable_admission_plugins: Vec<String>,

    #[command(flatten)]
    pub(crate) audit_log: AuditLogFlags,
}

/// `coffer watch`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "Compares the content behind the path, as an application reads it. A volume is\n\
    updated by swapping a symlink, which a watch on the file itself would miss.\n\n\
    Reload nginx: coffer watch /etc/tls -- nginx -s reload\n\
    In a script:  coffer watch /etc/db/password | while read -r path; do reload; done")]
pub(crate) struct Watch {
    /// A mounted volume, or a file in one
    #[arg(required = true, value_name = "PATH")]
    pub(crate) paths: Vec<PathBuf>,

    /// Command to run after each change; by default the path is printed
    #[arg(last = true, value_name = "COMMAND")]
    pub(crate) command: Vec<OsString>,
}

fn go_duration(text: &str) -> Result<Duration, String> {
    coffer_providers::duration::parse(text)
}

/// `coffer node`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Node {
    /// Node name; defaults to the host name
    #[arg(long, value_name = "NAME")]
    pub(crate) hostname_override: Option<String>,

    /// Directory for pod volumes
    #[arg(long, value_name = "DIR", default_value = "/var/lib/coffer-node")]
    pub(crate) root_dir: PathBuf,
}

/// `coffer trace`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Trace {
    /// The Secret
    #[arg(value_name = "secret/NAME")]
    pub(crate) secret: String,

    /// Its name, when it was typed as kubectl also takes it: secret NAME
    #[arg(hide = true)]
    pub(crate) name: Option<String>,
}

/// `coffer keys`.
#[derive(Debug, Clone, Args)]
pub(crate) struct KeysCommand {
    #[command(subcommand)]
    pub(crate) command: KeysSubcommand,
}

/// What to do with keys.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum KeysSubcommand {
    /// Derive one key from a root secret and a seed bundle; needs no cluster
    ///
    /// Prints the key in base64, the form that an EncryptionConfiguration uses.
    /// The check value reveals nothing about the key and is safe to share: equal
    /// values on two clusters mean equal keys.
    Derive(Derive),
    /// Re-encrypt stored objects with the current write key
    ///
    /// Sends an empty patch for each object, which makes the server rewrite stale
    /// data. Values are never fetched. Run it after every API server has
    /// loaded the configuration that lists the new key first.
    Migrate(Migrate),
}

/// `coffer keys migrate`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Migrate {
    /// Resources to rewrite: secrets, deployments.apps, '*.apps', '*.*'; defaults to Secrets and every resource that a Coffer server encrypts
    #[arg(value_name = "RESOURCE")]
    pub(crate) resources: Vec<String>,

    /// Maximum rewrites per second
    #[arg(long, value_name = "N", default_value = "20")]
    pub(crate) rate: std::num::NonZeroU32,

    /// Save progress to this file and resume from it; it is removed on completion
    #[arg(long, value_name = "FILE")]
    pub(crate) checkpoint: Option<PathBuf>,

    /// Send server-side dry-run requests; nothing is written
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// `coffer keys derive`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Derive {
    /// File with the root secret: 32 bytes, readable by its owner only
    #[arg(long, value_name = "FILE")]
    pub(crate) root_file: PathBuf,

    /// Seed of the bundle: 64 hexadecimal digits
    #[arg(long, value_name = "HEX")]
    pub(crate) seed: String,

    /// Replication group ID
    #[arg(long, value_name = "GROUP")]
    pub(crate) group: String,

    /// Dimension: the lineage of keys inside the group
    #[arg(long, value_name = "DIMENSION", default_value = "default")]
    pub(crate) dimension: String,

    /// Revision, from 0 to 18446744073709551615
    #[arg(long, value_name = "N")]
    pub(crate) revision: u64,

    /// hkdf-sha512-v1 or hkdf-sha256-v1
    #[arg(long, value_name = "ALGORITHM", default_value = "hkdf-sha512-v1")]
    pub(crate) algorithm: String,

    /// Byte encoding of the inputs, as LENGTH-REVISION-SEED, chosen from
    /// uint16be|uint16le, u64be|u64le|decimal|varint, raw|hexascii
    #[arg(long, value_name = "PROFILE", default_value = coffer_crypto::derive::DEFAULT_PROFILE)]
    pub(crate) profile: String,

    /// Print the check value instead of the key
    #[arg(long)]
    pub(crate) check_only: bool,
}

/// The store that is looked at. Nothing is written to it, and one that does not exist is not made.
#[derive(Debug, Clone, Args)]
#[command(group = clap::ArgGroup::new("store").args(["etcd_servers", "snapshot", "data_dir", "api_server"]))]
#[command(mut_arg("etcd_prefix", |argument| argument.conflicts_with("api_server")))]
pub(crate) struct StoreFlags {
    #[command(flatten)]
    pub(crate) etcd: EtcdFlags,

    /// Snapshot from `etcdctl snapshot save`, or member/snap/db of a stopped member
    #[arg(long, value_name = "FILE")]
    pub(crate) snapshot: Option<PathBuf>,

    /// Directory of an embedded store. If coffer up is using it, that process is queried instead
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,

    /// Query the Coffer API server of the kubeconfig. It reads its store with its loaded
    /// keys and returns no values
    #[arg(long)]
    pub(crate) api_server: bool,
}

/// `coffer audit`.
#[derive(Debug, Clone, Args)]
#[command(mut_group("store", |group| group.required(true)))]
pub(crate) struct Audit {
    #[command(flatten)]
    pub(crate) store: StoreFlags,

    /// EncryptionConfiguration whose keys are used to decrypt every value
    #[arg(long, value_name = "FILE", conflicts_with = "api_server")]
    pub(crate) config: Option<PathBuf>,

    /// Do not check the hash at the end of the snapshot
    #[arg(long, requires = "snapshot")]
    pub(crate) skip_hash_check: bool,
}

/// `coffer inspect`.
#[derive(Debug, Clone, Args)]
#[command(mut_group("store", |group| group.required(true)))]
pub(crate) struct Inspect {
    /// Key in etcd, such as /registry/secrets/NAMESPACE/NAME
    #[arg(value_name = "KEY")]
    pub(crate) key: Option<String>,

    #[command(flatten)]
    pub(crate) store: StoreFlags,

    /// File with the raw value instead of a store; - for standard input
    #[arg(long, value_name = "FILE", group = "store")]
    pub(crate) file: Option<PathBuf>,

    /// EncryptionConfiguration whose keys are used to decrypt the value
    #[arg(long, value_name = "FILE", conflicts_with = "api_server")]
    pub(crate) config: Option<PathBuf>,

    /// Print the object itself, secret values included
    #[arg(long, conflicts_with = "api_server")]
    pub(crate) reveal: bool,
}

/// The flags that name a backend of `coffer kms-plugin`.
#[cfg(feature = "pkcs11")]
const BACKENDS: [&str; 3] = ["key_file", "transit_address", "pkcs11_module"];
#[cfg(not(feature = "pkcs11"))]
const BACKENDS: [&str; 2] = ["key_file", "transit_address"];

/// `coffer kms-plugin`.
#[derive(Debug, Clone, Args)]
#[command(group = clap::ArgGroup::new("backend").required(true).args(BACKENDS))]
pub(crate) struct KmsPlugin {
    /// Socket to listen on; its directory is created if needed
    #[arg(long, value_name = "unix://PATH", default_value = "unix:///run/coffer/kms.sock")]
    pub(crate) listen: String,

    /// Key file, with lines of NAME: BASE64 (32 bytes). The first is the write key: add a line at the top to rotate; servers notice within a minute
    #[arg(long, value_name = "FILE")]
    pub(crate) key_file: Option<PathBuf>,

    /// Address of the OpenBao or Vault transit engine
    #[arg(long, value_name = "URL", requires = "transit_key", requires = "transit_token_file")]
    pub(crate) transit_address: Option<String>,

    /// Name of the transit key
    #[arg(long, value_name = "KEY", requires = "transit_address")]
    pub(crate) transit_key: Option<String>,

    /// Mount path of the transit engine
    #[arg(long, value_name = "PATH", default_value = "transit")]
    pub(crate) transit_mount: String,

    /// File with the token; reloaded when the token is rejected
    #[arg(long, value_name = "FILE", requires = "transit_address")]
    pub(crate) transit_token_file: Option<PathBuf>,

    /// Namespace of OpenBao or Vault
    #[arg(long, value_name = "NAMESPACE", requires = "transit_address")]
    pub(crate) transit_namespace: Option<String>,

    /// Certificate authority of OpenBao or Vault; defaults to the system roots
    #[arg(long, value_name = "FILE", requires = "transit_address")]
    pub(crate) transit_ca_file: Option<PathBuf>,

    #[cfg(feature = "pkcs11")]
    #[command(flatten)]
    pub(crate) pkcs11: Pkcs11Flags,
}

/// A token behind PKCS#11.
#[cfg(feature = "pkcs11")]
#[derive(Debug, Clone, Args)]
pub(crate) struct Pkcs11Flags {
    /// PKCS#11 library of the token that holds the key
    #[arg(long, value_name = "FILE", requires_all = ["pkcs11_token", "pkcs11_key", "pkcs11_pin_file"])]
    pub(crate) pkcs11_module: Option<PathBuf>,

    /// Label of the token
    #[arg(long, value_name = "LABEL", requires = "pkcs11_module")]
    pub(crate) pkcs11_token: Option<String>,

    /// Label of the AES keys. The largest ID is the write key: create another key to rotate
    #[arg(long, value_name = "LABEL", requires = "pkcs11_module")]
    pub(crate) pkcs11_key: Option<String>,

    /// File with the PIN; a rejected PIN is not retried
    #[arg(long, value_name = "FILE", requires = "pkcs11_module")]
    pub(crate) pkcs11_pin_file: Option<PathBuf>,
}

/// `coffer config`.
#[derive(Debug, Clone, Args)]
pub(crate) struct ConfigCommand {
    #[command(subcommand)]
    pub(crate) command: ConfigSubcommand,
}

/// What to do with configuration files.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum ConfigSubcommand {
    /// Validate files and report kube-apiserver's errors
    Check {
        /// Files with an EncryptionConfiguration or an audit Policy
        #[arg(required = true, value_name = "FILE")]
        files: Vec<PathBuf>,
    },
}
