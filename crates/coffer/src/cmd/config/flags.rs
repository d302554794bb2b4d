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
    /// Validate files and report kube-apiserver's errors with line and column, and unsafe settings
    Check {
        /// Encryption, admission, authentication, authorization, tracing or egress configurations, or audit policies
        #[arg(required = true, value_name = "FILE")]
        files: Vec<PathBuf>,

        /// Feature gates of the API server; KMSv1=true accepts KMS v1 plugins
        #[arg(long, value_name = "NAME=BOOL,…", value_delimiter = ',')]
        feature_gates: Vec<String>,

        /// Exit with 1 if there are warnings
        #[arg(long)]
        warnings_as_errors: bool,
    },
}
