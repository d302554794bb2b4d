//! The flags of `coffer audit` and `coffer inspect`.

use std::path::PathBuf;

use clap::builder::Resettable;
use clap::{Arg, Args};

use super::EtcdFlags;

/// The store that is looked at. Nothing is written to it, and one that does not exist is not made.
#[derive(Debug, Clone, Args)]
#[command(group = clap::ArgGroup::new("store").args(["etcd_servers", "snapshot", "data_dir", "api_server"]))]
#[command(mut_arg("etcd_prefix", |argument| argument.conflicts_with("api_server")))]
#[command(mut_args(for_etcd))]
pub(crate) struct StoreFlags {
    #[command(flatten)]
    pub(crate) etcd: EtcdFlags,

    /// Snapshot of etcd or Coffer, member/snap/db, or kine's state.db, which may be compressed or
    /// archived; - for standard input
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

/// Adapts etcd's TLS flags for a command that reads a store. They conflict with the other sources, and do not require
/// other flags, because those may come from the `ETCDCTL_*` variables.
fn for_etcd(argument: Arg) -> Arg {
    if !["etcd_cafile", "etcd_certfile", "etcd_keyfile"].contains(&argument.get_id().as_str()) {
        return argument;
    }
    argument.requires(Resettable::<clap::Id>::Reset).conflicts_with_all([
        "snapshot",
        "data_dir",
        "api_server",
    ])
}

const ETCDCTL: &str =
    "ETCDCTL_ENDPOINTS, ETCDCTL_CACERT, ETCDCTL_CERT and ETCDCTL_KEY are the defaults of the etcd flags.";

/// `coffer audit`.
#[derive(Debug, Clone, Args)]
#[command(after_help = ETCDCTL)]
pub(crate) struct Audit {
    #[command(flatten)]
    pub(crate) store: StoreFlags,

    /// EncryptionConfiguration whose keys are used to decrypt every value. Repeat it for API servers
    /// that share the store
    #[arg(long, alias = "encryption-provider-config", value_name = "FILE", conflicts_with = "api_server")]
    pub(crate) config: Vec<PathBuf>,

    /// File of age-keygen that decrypts the snapshot's escrow, which replaces --config; - for standard input;
    /// repeatable
    #[arg(long, value_name = "FILE", requires = "snapshot")]
    #[arg(conflicts_with_all = ["config", "etcd_servers", "data_dir", "api_server"])]
    pub(crate) identity: Vec<PathBuf>,

    /// Do not check the hash at the end of the snapshot
    #[arg(long, requires = "snapshot")]
    pub(crate) skip_hash_check: bool,
}

/// `coffer inspect`.
#[derive(Debug, Clone, Args)]
#[command(after_help = ETCDCTL)]
pub(crate) struct Inspect {
    /// Key in etcd, such as /registry/secrets/NAMESPACE/NAME
    #[arg(value_name = "KEY")]
    pub(crate) key: Option<String>,

    #[command(flatten)]
    pub(crate) store: StoreFlags,

    /// File with the output of `etcdctl get` or the raw value, instead of a store; - for standard input
    #[arg(long, value_name = "FILE", group = "store")]
    pub(crate) file: Option<PathBuf>,

    /// EncryptionConfiguration whose keys are used to decrypt the value
    #[arg(long, alias = "encryption-provider-config", value_name = "FILE", conflicts_with = "api_server")]
    pub(crate) config: Option<PathBuf>,

    /// Print the object itself, secret values included
    #[arg(long, conflicts_with = "api_server")]
    pub(crate) reveal: bool,
}
