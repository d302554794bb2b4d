//! The flags of `coffer snapshot` and `coffer defrag`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

/// Selects an embedded store.
#[derive(Debug, Args)]
pub(crate) struct Target {
    /// Data directory of a running or stopped server; defaults to the server of the kubeconfig
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
}

/// `coffer snapshot`.
#[derive(Debug, Subcommand)]
pub(crate) enum Snapshot {
    /// Save a consistent snapshot while writes continue. It has encryption keys only in an escrow
    Save {
        /// File to write; - for standard output
        file: PathBuf,

        #[command(flatten)]
        target: Target,
    },
    /// Create a store from a snapshot. An existing store is never overwritten
    Restore {
        /// Snapshot, which may be compressed; - for standard input
        file: PathBuf,

        /// Data directory for coffer up or coffer apiserver
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,

        /// Amount added to the revision, so that clients notice the restore and list again
        #[arg(long, value_name = "N", default_value_t = 1_000_000_000)]
        bump_revision: u32,
    },
}
