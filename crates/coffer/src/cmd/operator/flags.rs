//! The flags of `coffer operator`, `webhook` and `certcontroller`, named as ESO's.
//!
//! Under the name `external-secrets`, the binary is `coffer operator --record-source-versions=false` with the Lease
//! `external-secrets-controller`, and has the subcommands `webhook` and `certcontroller`. The latter's Lease is
//! `crd-certs-controller`. Each of these flags of ESO is accepted, and logs one line at start:
//!
//! | Flag | Why it has no effect |
//! |---|---|
//! | `--enable-http2` | Metrics and webhooks use HTTP/1.1. |
//! | `--client-qps`, `--client-burst`, except for the operator | The API server's flow control limits requests. |
//! | `--enable-extended-metric-labels` | Metrics have the standard labels only. |
//! | `--enable-*-caching`, `--enable-partial-cache`, `--enable-secret-api-read-on-cache-mismatch` | Only metadata is cached. |
//! | The providers' cache flags, such as `--enable-vault-token-cache` | Each store keeps its client and token for up to an hour. |
//! | `--tls-min-version` below 1.2, CBC suites in `--tls-ciphers`, P-521 in `--tls-curve-preferences` | These are never offered. |

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};

use crate::flags::go::{GoBool, ListenAddress};
use crate::flags::go_duration;
use crate::process::flags::{ElectionFlags, ProcessFlags, trusted_namespace};

/// `coffer operator`.
#[derive(Debug, Clone, Args)]
#[command(mut_arg("client_qps", |flag| flag.hide(false)), mut_arg("client_burst", |flag| flag.hide(false)))]
#[command(mut_args(crate::cmd::restarter::flags::require_opt_in))]
#[command(group(clap::ArgGroup::new("restarting").args(["enable_restarts", "rotation_namespaces", "rotation_namespace_selector"]).multiple(true)))]
pub(crate) struct Operator {
    #[command(subcommand)]
    pub(crate) command: Option<OperatorCommand>,

    /// Number of ExternalSecrets reconciled at once for each store
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) concurrent: u16,

    /// Use only stores with this spec.controller, or with none
    #[arg(long, value_name = "CLASS", default_value = "default")]
    pub(crate) controller_class: String,

    /// Namespaces that may use the operator's identity; the others are isolated. '*' trusts all, and an empty value none; defaults to its own and that of --namespace
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = trusted_namespace)]
    pub(crate) trusted_namespaces: Option<Vec<String>>,

    /// Hosts that coffer.dev/check-login may name in an isolated namespace, as HOST or *.DOMAIN
    #[arg(long, value_name = "HOST", value_delimiter = ',', value_parser = host_pattern)]
    pub(crate) login_check_hosts: Vec<String>,

    /// Install or update the CRDs at start
    #[arg(long)]
    pub(crate) install_crds: bool,

    /// Also serve version v1beta1 in the installed CRDs
    #[arg(long, requires = "install_crds")]
    pub(crate) unsafe_serve_v1beta1: bool,

    /// Address of /healthz and /readyz; 0 disables them
    #[arg(long, value_name = "ADDR", default_value = ":8082")]
    pub(crate) live_addr: ListenAddress,

    /// Interval between validations of a store
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = go_duration)]
    pub(crate) store_requeue_interval: Duration,

    /// Number of objects of one kind reconciled at once over all stores
    #[arg(long, value_name = "N", default_value_t = 128, value_parser = clap::value_parser!(u16).range(4..))]
    pub(crate) concurrent_total: u16,

    /// Read from a store only when it is ready, or for a requested refresh
    #[arg(long, go_bool = true)]
    pub(crate) enable_flood_gate: bool,

    /// Reconcile ClusterSecretStores
    #[arg(long, go_bool = true)]
    pub(crate) enable_cluster_store_reconciler: bool,

    /// Reconcile SecretStores
    #[arg(long, go_bool = true)]
    pub(crate) enable_secret_store_reconciler: bool,

    /// Reconcile ClusterExternalSecrets
    #[arg(long, go_bool = true)]
    pub(crate) enable_cluster_external_secret_reconciler: bool,

    /// Reconcile PushSecrets
    #[arg(long, go_bool = true)]
    pub(crate) enable_push_secret_reconciler: bool,

    /// Reconcile ClusterPushSecrets
    #[arg(long, go_bool = true)]
    pub(crate) enable_cluster_push_secret_reconciler: bool,

    /// Record generated credentials in GeneratorStates, so that they can be revoked
    #[arg(long, go_bool = true)]
    pub(crate) enable_generator_state: bool,

    /// Delay before a replaced generated credential is revoked
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = go_duration)]
    pub(crate) generator_gc_grace_period: Duration,

    /// Allow targets other than Secrets, which are usually less protected
    #[arg(long, go_bool = false)]
    pub(crate) unsafe_allow_generic_targets: bool,

    /// Opening delimiter of template actions
    #[arg(long, value_name = "STRING", default_value = "{{")]
    pub(crate) template_left_delimiter: String,

    /// Closing delimiter of template actions
    #[arg(long, value_name = "STRING", default_value = "}}")]
    pub(crate) template_right_delimiter: String,

    /// Never drop keys of other owners in a takeover, even with the annotation coffer.dev/adopt
    #[arg(long)]
    pub(crate) refuse_foreign_keys: bool,

    /// Labels that the operator's own Secrets take from their ExternalSecret or PushSecret
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub(crate) internal_secret_labels: Vec<String>,

    /// Replace a value even if a quota or a policy denies the Secret with its copy
    #[arg(long)]
    pub(crate) optional_copies: bool,

    /// Record remote versions and the time of each key's change in annotations, for `coffer trace`
    #[arg(long, go_bool = true)]
    pub(crate) record_source_versions: bool,

    /// Restart workloads that have Reloader's annotations and hold a stale key
    #[arg(long, go_bool = false)]
    pub(crate) enable_restarts: bool,

    #[command(flatten)]
    pub(crate) restarts: crate::cmd::restarter::flags::RestartFlags,

    #[command(flatten)]
    pub(crate) rotations: crate::cmd::rotate::flags::RetireFlags,

    #[command(flatten)]
    pub(crate) notifications: NotificationFlags,

    #[command(flatten)]
    pub(crate) election: ElectionFlags,

    #[command(flatten)]
    pub(crate) process: ProcessFlags,
}

/// The operator's notification endpoint.
#[derive(Debug, Clone, Args)]
pub(crate) struct NotificationFlags {
    /// Address of /notify, which refreshes the ExternalSecrets that read a changed key. Off by default
    #[arg(long, value_name = "ADDR", requires = "notification_token_file")]
    pub(crate) notification_addr: Option<ListenAddress>,

    /// File with the tokens that senders of notifications may use, one per line; changes apply without a restart
    #[arg(long, value_name = "FILE", requires = "notification_addr")]
    pub(crate) notification_token_file: Option<String>,

    /// Serve notifications over HTTPS with this certificate chain; changes apply without a restart
    #[arg(long, value_name = "FILE", requires_all = ["notification_addr", "notification_tls_key_file"])]
    pub(crate) notification_tls_cert_file: Option<PathBuf>,

    /// Private key of --notification-tls-cert-file
    #[arg(long, value_name = "FILE", requires = "notification_tls_cert_file")]
    pub(crate) notification_tls_key_file: Option<PathBuf>,

    /// Notifications that each replica accepts per second
    #[arg(long, value_name = "N", default_value_t = 50, requires = "notification_addr",
        value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) notification_rate: u32,

    /// Time for which notifications about an ExternalSecret are collected before it refreshes
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = go_duration, requires = "notification_addr")]
    pub(crate) notification_delay: Duration,
}

/// The subcommands of `coffer operator`.
#[derive(Debug, Clone, Copy, Subcommand)]
pub(crate) enum OperatorCommand {
    /// Report what the operator would change, without writing anything
    ///
    /// Reads each ExternalSecret and PushSecret, its stores and its target. Runs no generator and prints no value.
    /// Exits with 1 unless the target of every ExternalSecret is unchanged. Operator flags go before `plan`.
    Plan {
        /// Stores that may log in with your cloud identity; defaults to all, after a question or a warning
        #[arg(long, value_name = "STORES")]
        ambient_credentials: Option<AmbientStores>,
    },
    /// Prepare Secrets for a switch back to the External Secrets Operator (ESO)
    ///
    /// Renews the hash annotation of each Secret whose generated values ESO would replace because another key was
    /// edited. Changes no value. Exits with 1 if it lists an object that is still at risk.
    HandBack {
        /// Print the results without changing anything
        #[arg(long)]
        dry_run: bool,

        /// Also remove the finalizers that an ESO before 2.9 does not know; Coffer has to be stopped
        #[arg(long)]
        remove_finalizers: bool,
    },
    /// Prepare an uninstall, so that deleting the CRDs deletes no Secret that you need
    ///
    /// Prints a plan, and carries it out if no rotation is unfinished and the operator is stopped. It frees the targets
    /// from their owners, and removes the finalizers and those of Coffer's own Secrets whose values exist elsewhere. It
    /// revokes nothing, and names each credential that stays valid or will expire. It can be run again at any time.
    Detach {
        /// Print the plan without changing anything
        #[arg(long)]
        dry_run: bool,

        /// Continue although a rotation is unfinished, or you may not check that the operator is stopped
        #[arg(long)]
        force: bool,
    },
}

/// The stores to which `coffer operator plan` lends its caller's identity.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum AmbientStores {
    ClusterStores,
    All,
}

fn host_pattern(text: &str) -> Result<String, &'static str> {
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it))
    };
    let is_valid =
        text.strip_prefix("*.").unwrap_or(text).split('.').all(is_label) || text.parse::<IpAddr>().is_ok();
    is_valid.then(|| text.to_owned()).ok_or("expected HOST or *.DOMAIN, without a scheme or a port")
}

/// `coffer webhook`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Webhook {
    /// IP address of the webhook; defaults to all
    #[arg(long, value_name = "IP", default_value = "::", hide_default_value = true)]
    pub(crate) bind_address: IpAddr,

    /// Port of the webhook
    #[arg(long, default_value_t = 10250)]
    pub(crate) port: u16,

    /// Directory with tls.crt, tls.key and ca.crt; changes apply without a restart
    #[arg(long, value_name = "DIR", default_value = "/tmp/k8s-webhook-server/serving-certs")]
    pub(crate) cert_dir: PathBuf,

    /// Name that the certificate must be valid for
    #[arg(long, value_name = "NAME", default_value = "localhost")]
    pub(crate) dns_name: String,

    /// Interval between checks of the certificate
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = go_duration)]
    pub(crate) check_interval: Duration,

    /// Warn when the certificate expires within this time
    #[arg(long, value_name = "DURATION", default_value = "2160h", value_parser = go_duration)]
    pub(crate) lookahead_interval: Duration,

    /// Address of /healthz and /readyz; 0 disables them
    #[arg(long, value_name = "ADDR", default_value = ":8081")]
    pub(crate) healthz_addr: ListenAddress,

    #[command(flatten)]
    pub(crate) process: ProcessFlags,
}

/// `coffer certcontroller`.
#[derive(Debug, Clone, Args)]
#[command(mut_arg("leader_election_id", |flag| flag.default_value("crd-certs-controller")))]
pub(crate) struct Certcontroller {
    /// Name of the webhook's Service
    #[arg(long, value_name = "NAME", default_value = "external-secrets-webhook")]
    pub(crate) service_name: String,

    /// Namespace of the Service
    #[arg(long, value_name = "NAMESPACE", default_value = "default")]
    pub(crate) service_namespace: String,

    /// Name of the existing Secret that receives the certificates
    #[arg(long, value_name = "NAME", default_value = "external-secrets-webhook")]
    pub(crate) secret_name: String,

    /// Namespace of the Secret
    #[arg(long, value_name = "NAMESPACE", default_value = "default")]
    pub(crate) secret_namespace: String,

    /// CRDs whose conversion webhook receives the CA
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', default_values = [
        "externalsecrets.external-secrets.io",
        "clustersecretstores.external-secrets.io",
        "secretstores.external-secrets.io",
    ])]
    pub(crate) crd_names: Vec<String>,

    /// Interval between checks while nothing changes
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = go_duration)]
    pub(crate) crd_requeue_interval: Duration,

    /// Address of /healthz and /readyz; 0 disables them
    #[arg(long, value_name = "ADDR", default_value = ":8081")]
    pub(crate) healthz_addr: ListenAddress,

    #[command(flatten)]
    pub(crate) election: ElectionFlags,

    #[command(flatten)]
    pub(crate) process: ProcessFlags,
}
