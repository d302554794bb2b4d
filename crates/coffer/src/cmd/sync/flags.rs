//! The flags of `coffer sync`.

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use coffer_keys::sync::{LOCAL_NAMESPACES, PlanId};

use crate::flags::go::ListenAddress;
use crate::flags::go_duration;

/// `coffer sync`.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum SyncCommand {
    /// Replicate the Active's etcd into the Standby's; --kubeconfig selects the Standby
    Run(Box<Run>),
    /// List what `sync run` would overwrite or delete only with --approve; writes nothing
    Plan(Box<Plan>),
    /// Compare both etcds; exit with 1 if the Standby differs or lacks a key
    Check(Box<Check>),
    /// Show whether a key is replicated and which rule decides, or list the rules
    Explain(Explain),
    /// Make the cluster of --kubeconfig the Standby of another, or fail back; safe to repeat
    Pair(Box<Pair>),
    /// Promote the Standby, which --kubeconfig selects; safe to repeat
    Failover(Box<Failover>),
}

/// `coffer sync pair`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Pair {
    #[command(flatten)]
    pub(crate) shared: ProcedureFlags,

    /// File with the root; if it does not exist, it receives the sites' root or a new one. Sites that share a KMS need none
    #[arg(long, value_name = "FILE", required_unless_present = "assume_same_keys")]
    pub(crate) root_file: Option<PathBuf>,

    /// Replication group of a new pair; defaults to the UID of the Active's kube-system
    #[arg(long, value_name = "GROUP")]
    pub(crate) group: Option<String>,

    /// Agents of an Active that does not derive keys yet; defaults to the control-plane Nodes
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', value_parser = NonEmptyStringValueParser::new())]
    pub(crate) source_nodes: Vec<String>,

    /// The same for the Standby
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', value_parser = NonEmptyStringValueParser::new())]
    pub(crate) target_nodes: Vec<String>,

    /// Confirm that this cluster becomes the Standby although it is in use; the refusal names it
    #[arg(long, value_name = "CLUSTER")]
    pub(crate) demote: Option<String>,
}

/// `coffer sync failover`.
#[derive(Debug, Clone, Args)]
#[command(
    mut_arg("source_etcd_servers", |flag| flag.required(false).required_unless_present("active_lost")),
    mut_arg("target_etcd_servers", |flag| flag.required(false).required_unless_present("active_lost"))
)]
pub(crate) struct Failover {
    #[command(flatten)]
    pub(crate) shared: ProcedureFlags,

    /// Promote without the Active, and lose the changes that were not replicated
    #[arg(long)]
    pub(crate) active_lost: bool,

    /// Treat the Active as lost even if it responds
    #[arg(long, requires = "active_lost")]
    pub(crate) force: bool,
}

/// The flags that `pair` and `failover` share.
#[derive(Debug, Clone, Args)]
pub(crate) struct ProcedureFlags {
    /// Kubeconfig of the Active
    #[arg(long, value_name = "FILE")]
    pub(crate) source_kubeconfig: PathBuf,

    #[command(flatten)]
    pub(crate) link: LinkFlags,

    /// Stop after this time, with exit code 124; repeat the command to continue
    #[arg(long, value_name = "DURATION", default_value = "30m", value_parser = go_duration)]
    pub(crate) timeout: Duration,

    /// List the remaining steps and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// `coffer sync run`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Run {
    #[command(flatten)]
    pub(crate) link: LinkFlags,

    /// Kubeconfig of the Active, to report the Standby's keys there; required for ready approval and with --assume-same-keys
    #[arg(long, value_name = "FILE", conflicts_with = "no_api_server")]
    pub(crate) source_kubeconfig: Option<PathBuf>,

    #[command(flatten)]
    pub(crate) copy: CopyFlags,

    /// Overwrite and delete the keys that the plan with this ID lists; an ID works once
    #[arg(long, value_name = "ID")]
    pub(crate) approve: Option<PlanId>,

    /// Start over if the source was replaced or restored, or the target was promoted
    #[arg(long)]
    pub(crate) accept_new_source: bool,

    /// Address of /metrics, /healthz, /readyz and /check, without authentication; 0 disables them
    #[arg(long, value_name = "ADDR", default_value = "0")]
    pub(crate) listen: ListenAddress,

    /// Interval between comparisons of both etcds; 0 disables them
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = go_duration)]
    pub(crate) check_interval: Duration,

    /// Interval between reads of the sites' keys and the source's revision
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = go_duration)]
    pub(crate) poll_interval: Duration,

    /// Operations per transaction, including the checkpoint; at most the target's --max-txn-ops
    #[arg(long, value_name = "N", default_value_t = 128, value_parser = clap::value_parser!(u16).range(2..))]
    pub(crate) max_txn_ops: u16,
}

/// `coffer sync plan`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Plan {
    #[command(flatten)]
    pub(crate) link: LinkFlags,

    #[command(flatten)]
    pub(crate) copy: CopyFlags,

    /// Accepted as in `run`; a plan always shows the copy from a new source
    #[arg(long = "accept-new-source")]
    _accept_new_source: bool,
}

/// The extent of a full copy.
#[derive(Debug, Clone, Args)]
pub(crate) struct CopyFlags {
    /// In a full copy, delete replicated keys that the source does not have; needs --approve
    #[arg(long)]
    pub(crate) prune: bool,

    /// Stop applying the rules that the source had as a Standby; later runs keep this choice
    #[arg(long)]
    pub(crate) drop_inherited_rules: bool,
}

/// `coffer sync check`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Check {
    #[command(flatten)]
    pub(crate) link: LinkFlags,

    /// Repeat the comparison for up to this long, until the sites are consistent
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = go_duration)]
    pub(crate) wait: Duration,
}

/// `coffer sync explain`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Explain {
    /// An etcd key, such as /registry/secrets/shop/db
    pub(crate) key: Option<String>,

    #[command(flatten)]
    pub(crate) rules: RuleFlags,
}

/// The two etcds.
#[derive(Debug, Clone, Args)]
pub(crate) struct LinkFlags {
    /// Client URLs of the Active's etcd, which is only read
    #[arg(long, value_name = "URL,…", value_delimiter = ',', required = true)]
    pub(crate) source_etcd_servers: Vec<String>,

    /// Certificate authority of the source
    #[arg(long, value_name = "FILE")]
    pub(crate) source_etcd_cafile: Option<PathBuf>,

    /// Client certificate for the source
    #[arg(long, value_name = "FILE", requires = "source_etcd_keyfile")]
    pub(crate) source_etcd_certfile: Option<PathBuf>,

    /// Key of the client certificate for the source
    #[arg(long, value_name = "FILE", requires = "source_etcd_certfile")]
    pub(crate) source_etcd_keyfile: Option<PathBuf>,

    /// Client URLs of the Standby's etcd
    #[arg(long, value_name = "URL,…", value_delimiter = ',', required = true)]
    pub(crate) target_etcd_servers: Vec<String>,

    /// Certificate authority of the target
    #[arg(long, value_name = "FILE")]
    pub(crate) target_etcd_cafile: Option<PathBuf>,

    /// Client certificate for the target
    #[arg(long, value_name = "FILE", requires = "target_etcd_keyfile")]
    pub(crate) target_etcd_certfile: Option<PathBuf>,

    /// Key of the client certificate for the target
    #[arg(long, value_name = "FILE", requires = "target_etcd_certfile")]
    pub(crate) target_etcd_keyfile: Option<PathBuf>,

    /// Test each value against this EncryptionConfiguration of the Standby; for sites without `coffer keys run`
    #[arg(long, value_name = "FILE")]
    pub(crate) encryption_provider_config: Option<PathBuf>,

    /// Require no proof that the Standby can decrypt values; for sites that share a KMS
    #[arg(long, conflicts_with = "encryption_provider_config")]
    pub(crate) assume_same_keys: bool,

    #[command(flatten)]
    pub(crate) rules: RuleFlags,
}

/// The selection of keys.
#[derive(Debug, Clone, Args)]
pub(crate) struct RuleFlags {
    /// Prefix of all keys, in both etcds
    #[arg(long, value_name = "PREFIX", default_value = "/registry")]
    pub(crate) etcd_prefix: String,

    /// Default rules; a pair keeps the preset that it has recorded, and a new one gets standard
    #[arg(long, value_name = "NAME", value_parser = ["standard", "legacy"])]
    pub(crate) preset: Option<String>,

    #[arg(long, value_name = "NAME,…", help = format!(
        "Namespaces that are not replicated, besides those of Kubernetes and of the standard preset. \
         Only the legacy preset has a default list [default: {LOCAL_NAMESPACES}]"
    ))]
    pub(crate) local_namespaces: Option<String>,

    /// Directory of rule files, such as ignore-prefix-file.txt, in addition to the rule ConfigMaps
    #[arg(long, value_name = "DIR")]
    pub(crate) rules_dir: Option<PathBuf>,

    /// Work without the Standby's API server: no rule ConfigMaps, marker or leader election
    #[arg(long)]
    pub(crate) no_api_server: bool,
}
