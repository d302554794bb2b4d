//! The flags of `coffer demo`.

use std::path::PathBuf;

use clap::Args;

/// `coffer demo`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Demo {
    /// Exit after the demo, with code 0 if every step succeeded
    #[arg(long)]
    pub(crate) once: bool,

    /// Show disaster recovery instead: two sites, a key rotation and a failover
    #[arg(long, conflicts_with = "vault_addr")]
    pub(crate) dr: bool,

    /// Data directory, which must be empty or absent; defaults to a temporary one
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,

    /// Rotate a password in this OpenBao or Vault instead of a built-in token
    #[arg(long, value_name = "URL", requires = "vault_token_file")]
    pub(crate) vault_addr: Option<String>,

    /// File with the OpenBao or Vault token
    #[arg(long, value_name = "FILE", requires = "vault_addr")]
    pub(crate) vault_token_file: Option<PathBuf>,
}
