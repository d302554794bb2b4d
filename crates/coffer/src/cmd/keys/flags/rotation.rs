//! The flags of the `coffer keys` commands that rotate keys.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use coffer_keys::rotation::ROOT_SECRET;

use crate::flags::go::ListenAddress;
use crate::flags::go_duration;
use crate::flags::storage::EtcdFlags;

/// The manager's timing, in `coffer keys run` and `coffer up`.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct RotationFlags {
    /// Longest time between two checks by the key manager
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = interval)]
    pub(crate) poll_interval: Duration,

    /// Time for which a change between Active and Standby must last before the key manager restarts
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = go_duration)]
    pub(crate) role_flip_delay: Duration,
}

impl Default for RotationFlags {
    fn default() -> Self {
        Self { poll_interval: Duration::from_secs(5), role_flip_delay: Duration::from_secs(60) }
    }
}

fn interval(text: &str) -> Result<Duration, String> {
    let allowed = Duration::from_millis(10)..=Duration::from_secs(60);
    Some(go_duration(text)?)
        .filter(|value| allowed.contains(value))
        .ok_or_else(|| "must be from 10ms to 1m".into())
}

/// The escrow, in `coffer keys agent` and `coffer up`.
#[derive(Debug, Clone, Args)]
pub(crate) struct EscrowFlags {
    /// Keep the encryption configuration in etcd, encrypted to these age public keys, so that their identities
    /// open each later backup. The node keeps the setting; none ends it
    #[arg(long, value_name = "KEY,…", value_delimiter = ',')]
    pub(crate) escrow_recipient: Vec<String>,
}

/// `coffer keys run`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Run {
    #[command(flatten)]
    pub(crate) etcd: EtcdFlags,

    #[command(flatten)]
    pub(crate) timing: RotationFlags,

    /// Address of /healthz, /readyz and /metrics; 0 disables them
    #[arg(long, value_name = "ADDR", default_value = "0")]
    pub(crate) listen: ListenAddress,
}

/// `coffer keys agent`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Agent {
    /// Name or IP address of this control-plane node; defaults to the host name
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) node_name: Option<String>,

    /// The API server's --encryption-provider-config
    #[arg(long, value_name = "FILE", default_value = "/etc/kubernetes/encryption-provider.conf")]
    pub(crate) config: PathBuf,

    /// URL of this node's own API server; required if the kubeconfig names a load balancer or Service
    #[arg(long, value_name = "URL")]
    pub(crate) apiserver_url: Option<String>,

    #[command(flatten)]
    pub(crate) escrow: EscrowFlags,

    /// Only read the file and escrow it, as for a distribution that owns it. Nothing is written on the node,
    /// so --escrow-recipient is needed at each start
    #[arg(long, requires = "escrow_recipient", conflicts_with = "apiserver_url")]
    pub(crate) escrow_only: bool,

    /// Longest time between two checks
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = interval)]
    pub(crate) poll_interval: Duration,

    /// Report RestartFailed if the API server has not loaded a new file after this time
    #[arg(long, value_name = "DURATION", default_value = "3m", value_parser = go_duration)]
    pub(crate) reload_timeout: Duration,

    /// Address of /healthz, /readyz and /metrics; 0 disables them
    #[arg(long, value_name = "ADDR", default_value = "0")]
    pub(crate) listen: ListenAddress,
}

/// `coffer keys init`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Init {
    /// Resources to encrypt [initially: secrets,configmaps]
    #[arg(long, value_name = "RESOURCE,…", value_delimiter = ',')]
    pub(crate) resources: Option<Vec<String>>,

    /// Time between rotations, at least 1h; 0s for no schedule [initially: 168h]
    #[arg(long, value_name = "DURATION")]
    pub(crate) rotation_interval: Option<String>,

    /// Number of newest keys to keep even when unused [initially: 8]
    #[arg(long, value_name = "N")]
    pub(crate) keep: Option<std::num::NonZeroU32>,

    /// Maximum rewrites per second [initially: 20]
    #[arg(long, value_name = "N")]
    pub(crate) rate: Option<std::num::NonZeroU32>,

    /// Time between the two audits that must find a key unused [initially: 1m]
    #[arg(long, value_name = "DURATION")]
    pub(crate) prune_delay: Option<String>,

    /// Agents that must report [initially: the control-plane Nodes]
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    pub(crate) nodes: Option<Vec<String>>,

    /// Derive keys for this replication group instead of generating random ones
    #[arg(long, value_name = "GROUP")]
    pub(crate) group: Option<String>,

    /// Lineage of derived keys; change it together with the root [initially: default]
    #[arg(long, value_name = "DIMENSION")]
    pub(crate) dimension: Option<String>,

    /// Root Secret in kube-system [initially: etcd-derivation-root]
    #[arg(long, value_name = "NAME")]
    pub(crate) root_secret: Option<String>,

    /// Approve derived keys after a delay, by hand, or when the Standby is ready [initially: ready once a Standby has
    /// reported, and timed until then]
    #[arg(long, value_name = "POLICY", value_parser = ["timed", "manual", "ready"])]
    pub(crate) approval: Option<String>,

    /// Delay of timed approval [initially: 30m]
    #[arg(long, value_name = "DURATION")]
    pub(crate) approval_delay: Option<String>,

    /// Create no keys, and migrate whenever the servers' KMS v2 plugin has a new key ID
    #[arg(long, conflicts_with_all = ["resources", "rotation_interval", "keep", "group"])]
    pub(crate) follow_kms: bool,

    /// A node's EncryptionConfiguration, to show the change of each rule; it is only read
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,

    /// Create random keys without escrow; you must then save the encryption file after each rotation
    #[arg(long)]
    pub(crate) no_escrow: bool,

    /// Print the changes, the CRDs and the EtcdEncryptionConfig instead of applying them
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// Waiting for the manager.
#[derive(Debug, Clone, Args)]
pub(crate) struct Wait {
    /// Show the progress until the manager is idle
    #[arg(long)]
    pub(crate) wait: bool,

    /// Stop waiting after this time, with exit code 124; the manager continues
    #[arg(long, value_name = "DURATION", requires = "wait", value_parser = go_duration)]
    pub(crate) timeout: Option<Duration>,
}

/// The flags of every command that changes the write key.
#[derive(Debug, Clone, Args)]
pub(crate) struct Change {
    #[command(flatten)]
    pub(crate) wait: Wait,

    /// Show the plan and change nothing
    #[arg(long, conflicts_with = "wait")]
    pub(crate) dry_run: bool,
}

/// `coffer keys rotate`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Rotate {
    /// Use a new key without waiting for approval or for an unfinished migration
    #[arg(long)]
    pub(crate) emergency: bool,

    /// Create a random key without escrow; you must then save the encryption file again
    #[arg(long)]
    pub(crate) no_escrow: bool,

    #[command(flatten)]
    pub(crate) change: Change,
}

/// `coffer keys approve`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Approve {
    /// Fail unless this is the pending revision
    #[arg(long, value_name = "N")]
    pub(crate) revision: Option<u64>,

    #[command(flatten)]
    pub(crate) change: Change,
}

/// `coffer keys rollback`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Rollback {
    /// Revision to write with; defaults to cancelling the pending rotation, or else to the previous key
    #[arg(long, value_name = "N")]
    pub(crate) to: Option<u64>,

    #[command(flatten)]
    pub(crate) change: Change,
}

/// `coffer keys pause` and `resume`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Pause {
    /// Show the status and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// `coffer keys doctor`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Doctor {
    /// Also check the pair with this Standby; --kubeconfig names the Active
    #[arg(long, value_name = "FILE")]
    pub(crate) standby_kubeconfig: Option<PathBuf>,

    /// Context of the Standby, in --standby-kubeconfig or else in the Active's kubeconfig
    #[arg(long, value_name = "NAME")]
    pub(crate) standby_context: Option<String>,
}

/// `coffer keys export`.
#[derive(Debug, Clone, Args)]
#[command(group = clap::ArgGroup::new("protection").args(["recipient", "plain"]))]
pub(crate) struct Export {
    /// New file for the export; - for standard output
    #[arg(long, value_name = "FILE", required_unless_present = "dry_run", requires = "protection")]
    pub(crate) out: Option<PathBuf>,

    /// Encrypt to this age public key; repeat the flag for several
    #[arg(long, value_name = "KEY")]
    pub(crate) recipient: Vec<String>,

    /// Do not encrypt the file
    #[arg(long)]
    pub(crate) plain: bool,

    /// A node's EncryptionConfiguration, with the history and backups next to it; repeatable
    /// [default: /etc/kubernetes/encryption-provider.conf, if it exists]
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Vec<PathBuf>,

    /// Another history file; repeatable
    #[arg(long, value_name = "FILE")]
    pub(crate) history: Vec<PathBuf>,

    /// File with a root; repeatable
    #[arg(long, value_name = "FILE")]
    pub(crate) root_file: Vec<PathBuf>,

    /// An earlier export, whose keys are included; repeatable
    #[arg(long, value_name = "FILE")]
    pub(crate) merge: Vec<PathBuf>,

    /// File of age-keygen that decrypts --merge; - for standard input; repeatable
    #[arg(long, value_name = "FILE", requires = "merge")]
    pub(crate) identity: Vec<PathBuf>,

    /// Do not fail because the key of this name is missing; repeatable
    #[arg(long, value_name = "NAME", conflicts_with = "offline")]
    pub(crate) allow_missing: Vec<String>,

    /// Export only the given files, without a cluster
    #[arg(long)]
    pub(crate) offline: bool,

    /// List the keys and write nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// `coffer keys recover`.
#[derive(Debug, Clone, Args)]
#[command(group = clap::ArgGroup::new("sources").required(true).multiple(true))]
pub(crate) struct Recover {
    /// The backup, in any format that coffer audit reads
    #[arg(long, value_name = "FILE")]
    pub(crate) snapshot: PathBuf,

    /// File of coffer keys export; repeat the flag for several
    #[arg(long, value_name = "FILE", group = "sources")]
    pub(crate) export: Vec<PathBuf>,

    /// File of age-keygen that decrypts the backup's escrow, or --export; - for standard input; repeatable
    #[arg(long, value_name = "FILE", group = "sources")]
    pub(crate) identity: Vec<PathBuf>,

    /// Use the escrow of this later backup
    #[arg(long, value_name = "FILE", requires = "identity")]
    pub(crate) escrow_from: Option<PathBuf>,

    /// File with a root; repeat the flag for several
    #[arg(long, value_name = "FILE", group = "sources")]
    pub(crate) root_file: Vec<PathBuf>,

    /// A node's history file, for random and adopted keys; repeat the flag for several
    #[arg(long, value_name = "FILE", group = "sources")]
    pub(crate) history: Vec<PathBuf>,

    /// An older EncryptionConfiguration, for adopted keys; repeat the flag for several
    #[arg(long, value_name = "FILE", group = "sources")]
    pub(crate) config: Vec<PathBuf>,

    /// Prefix of all keys in etcd
    #[arg(long, value_name = "PREFIX", default_value = "/registry")]
    pub(crate) etcd_prefix: String,

    /// New file for the recovered configuration; - for standard output
    #[arg(long, value_name = "FILE", required_unless_present = "dry_run")]
    pub(crate) out: Option<PathBuf>,

    /// Verify the recovery and write nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// `coffer keys root`.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum Root {
    /// Install a root file as the root Secret, generating the file if it does not exist
    ///
    /// Use the same file on both sites, and keep it outside the clusters.
    /// An existing file or Secret is never replaced.
    Create(RootCreate),
    /// Validate the root Secret, print its check value, and compare it with a file
    Check(RootCheck),
}

/// `coffer keys root create`.
#[derive(Debug, Clone, Args)]
pub(crate) struct RootCreate {
    /// File with the root: 32 bytes
    #[arg(long, value_name = "FILE")]
    pub(crate) root_file: PathBuf,

    /// Name of the Secret in kube-system
    #[arg(long, value_name = "NAME", default_value = ROOT_SECRET)]
    pub(crate) name: String,

    /// Report what would be created
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// `coffer keys root check`.
#[derive(Debug, Clone, Args)]
pub(crate) struct RootCheck {
    /// Fail unless the Secret equals this file
    #[arg(long, value_name = "FILE")]
    pub(crate) root_file: Option<PathBuf>,

    /// Name of the Secret in kube-system; defaults to the configured one
    #[arg(long, value_name = "NAME")]
    pub(crate) name: Option<String>,

    /// Replication group, on which the check value depends; defaults to the configured one
    #[arg(long, value_name = "GROUP")]
    pub(crate) group: Option<String>,

    /// Check only the file, without a cluster
    #[arg(long, requires_all = ["root_file", "group"], conflicts_with = "name")]
    pub(crate) offline: bool,
}
