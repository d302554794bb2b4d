//! The flags of `coffer audit` and `coffer inspect`.

use std::path::PathBuf;

use clap::Args;

use crate::flags::storage::{ETCDCTL, StoreFlags};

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
