//! The flags of `coffer inspect`.

use std::path::PathBuf;

use clap::Args;

use crate::flags::storage::{ETCDCTL, StoreFlags};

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
