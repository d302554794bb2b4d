//! The flags of `coffer apiserver`.

use std::path::PathBuf;

use clap::Args;

use super::{EtcdFlags, StorageFlags};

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

    #[command(flatten)]
    pub(crate) authentication: super::authentication::AuthenticationFlags,

    #[command(flatten)]
    pub(crate) authorization: super::authorization::AuthorizationFlags,

    /// Admission plugins to enable in addition to the defaults: OwnerReferencesPermissionEnforcement
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    pub(crate) enable_admission_plugins: Vec<String>,

    #[command(flatten)]
    pub(crate) audit_log: AuditLogFlags,
}
