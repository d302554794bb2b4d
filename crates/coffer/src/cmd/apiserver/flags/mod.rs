//! The flags of `coffer apiserver`.

pub(crate) mod authentication;
pub(crate) mod authorization;
pub(crate) mod kube_flags;
pub(crate) mod serving;

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;
use clap::builder::Resettable;

use self::kube_flags::Unhonoured;
use self::serving::ServingFlags;
use crate::flags::go::GoBool as _;
use crate::flags::storage::{EtcdFlags, StorageFlags};

/// Which requests are recorded, and where.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct AuditLogFlags {
    /// Audit Policy (audit.k8s.io/v1); request and response bodies are never logged
    #[arg(long, value_name = "FILE", requires = "audit_log_path")]
    pub(crate) audit_policy_file: Option<PathBuf>,

    /// File to append audit events to, one per line; - is standard output
    #[arg(long, value_name = "FILE")]
    pub(crate) audit_log_path: Option<PathBuf>,

    /// Size at which the audit log is rotated; 100 if only other rotation flags are set, 0 is no limit
    #[arg(long, value_name = "MIB")]
    pub(crate) audit_log_maxsize: Option<u32>,

    /// Number of rotated audit logs to keep; 100 if only other rotation flags are set, 0 is no limit
    #[arg(long, value_name = "N")]
    pub(crate) audit_log_maxbackup: Option<u32>,

    /// Age at which rotated audit logs are deleted; 366 if only other rotation flags are set, 0 is no limit
    #[arg(long, value_name = "DAYS")]
    pub(crate) audit_log_maxage: Option<u32>,

    /// Compress rotated audit logs with gzip
    #[arg(long, go_bool = false)]
    pub(crate) audit_log_compress: bool,
}

/// `coffer apiserver`.
#[derive(Debug, Clone, Args)]
#[command(version, args_override_self = true)]
// Checked later, so that it is reported together with a rejected audit webhook.
#[command(mut_arg("audit_policy_file", |flag| flag.requires(Resettable::<clap::Id>::Reset)))]
#[command(
    after_help = "kube-apiserver's other flags are logged as ignored, or rejected if ignoring them would\n\
    weaken security. See docs/reference/apiserver-flags.md."
)]
pub(crate) struct Apiserver {
    #[command(flatten)]
    pub(crate) etcd: EtcdFlags,

    /// Directory of the embedded store, instead of --etcd-servers
    #[arg(long, value_name = "DIR", conflicts_with = "etcd_servers")]
    pub(crate) data_dir: Option<PathBuf>,

    #[command(flatten)]
    pub(crate) storage: StorageFlags,

    /// EncryptionConfiguration. Without it, etcd gets plaintext, as from kube-apiserver, and a new --data-dir gets a
    /// generated key in its encryption.yaml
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
    #[arg(
        long,
        value_name = "FILE",
        required_unless_present = "cert_dir",
        requires = "tls_private_key_file"
    )]
    tls_cert_file: Option<PathBuf>,

    /// Key of the server's certificate
    #[arg(long, value_name = "FILE", required_unless_present = "cert_dir", requires = "tls_cert_file")]
    tls_private_key_file: Option<PathBuf>,

    /// Directory with apiserver.crt and apiserver.key, instead of --tls-cert-file and its key
    #[arg(long, value_name = "DIR")]
    cert_dir: Option<OsString>,

    /// Loops of kube-controller-manager to run: * is all, NAME adds one, -NAME omits one, and none runs only what
    /// kube-apiserver does
    #[arg(
        long,
        value_name = "NAME,…",
        value_delimiter = ',',
        default_value = "*",
        allow_hyphen_values = true,
        env = "COFFER_CONTROLLERS",
        hide_env_values = true
    )]
    pub(crate) controllers: Vec<String>,

    #[command(flatten)]
    pub(crate) serving: ServingFlags,

    /// HTTPS port
    #[arg(long, value_name = "PORT", default_value_t = 6443)]
    pub(crate) secure_port: u16,

    /// Address to listen on
    #[arg(long, value_name = "ADDR", default_value = "0.0.0.0")]
    pub(crate) bind_address: std::net::IpAddr,

    /// Address published in the kubernetes Service and the OpenID documents; defaults to --bind-address
    #[arg(long, value_name = "ADDR")]
    pub(crate) advertise_address: Option<std::net::IpAddr>,

    /// Host, with an optional port, in the OpenID documents; defaults to --advertise-address
    #[arg(long, value_name = "HOST")]
    external_hostname: Option<String>,

    /// Whether this server adds itself to the endpoints of the kubernetes Service: lease or none
    #[arg(long, value_name = "TYPE", default_value = "lease")]
    pub(crate) endpoint_reconciler_type: String,

    /// Issuer of service account tokens; new tokens use the first, and all are accepted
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
    #[arg(long, value_name = "FILE", requires = "kubelet_client_key")]
    pub(crate) kubelet_client_certificate: Option<PathBuf>,

    /// Key of the client certificate for kubelets
    #[arg(long, value_name = "FILE", requires = "kubelet_client_certificate")]
    pub(crate) kubelet_client_key: Option<PathBuf>,

    /// Certificate authority of kubelets; without it they are not verified, as in kube-apiserver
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

    #[command(flatten)]
    pub(crate) authentication: authentication::AuthenticationFlags,

    #[command(flatten)]
    pub(crate) authorization: authorization::AuthorizationFlags,

    /// Admission plugins to enable in addition to the defaults: AlwaysPullImages, DenyServiceExternalIPs,
    /// EventRateLimit, OwnerReferencesPermissionEnforcement
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    pub(crate) enable_admission_plugins: Vec<String>,

    /// Default admission plugins to disable
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    pub(crate) disable_admission_plugins: Vec<String>,

    /// AdmissionConfiguration for PodSecurity, EventRateLimit, ResourceQuota and webhook credentials
    #[arg(long, value_name = "FILE")]
    pub(crate) admission_control_config_file: Option<PathBuf>,

    /// Allow privileged containers; kube-apiserver's default is false
    #[arg(long, go_bool = true)]
    pub(crate) allow_privileged: bool,

    /// EgressSelectorConfiguration; only Direct connections are supported
    #[arg(long, value_name = "FILE")]
    pub(crate) egress_selector_config_file: Option<PathBuf>,

    #[command(flatten)]
    pub(crate) audit_log: AuditLogFlags,

    /// Log level: 0 warnings, 1 information, 3 requests, 6 everything
    #[arg(long = "v", value_name = "LEVEL")]
    klog_level: Option<u32>,

    #[command(flatten)]
    pub(crate) unhonoured: Unhonoured,
}

impl Apiserver {
    /// The log level that `--v` selects.
    pub(crate) fn log_level(&self) -> Option<&'static str> {
        self.klog_level.map(|level| match level {
            0 => "warn",
            1..3 => "info",
            3..6 => "debug",
            _ => "trace",
        })
    }

    /// The files of the serving certificate and of its key, each with the flag that selects it.
    pub(crate) fn serving_files(&self) -> [(&'static str, PathBuf); 2] {
        if let (Some(certificate), Some(key)) = (&self.tls_cert_file, &self.tls_private_key_file) {
            return [("--tls-cert-file", certificate.clone()), ("--tls-private-key-file", key.clone())];
        }
        let directory = PathBuf::from(self.cert_dir.clone().unwrap_or_default());
        ["apiserver.crt", "apiserver.key"].map(|name| ("--cert-dir", directory.join(name)))
    }

    /// The host and port in URLs that point to this server.
    pub(crate) fn external_address(&self) -> String {
        let advertised = self.advertise_address.unwrap_or(self.bind_address).to_string();
        let host = self.external_hostname.clone().filter(|host| !host.is_empty()).unwrap_or(advertised);
        match host.parse() {
            Ok(address) => std::net::SocketAddr::new(address, self.secure_port).to_string(),
            Err(_) if host.contains(':') => host,
            Err(_) => format!("{host}:{}", self.secure_port),
        }
    }
}
