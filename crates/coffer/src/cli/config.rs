//! The flags of `coffer config`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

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
