//! The flags of `coffer node`.

use std::path::PathBuf;

use clap::Args;

/// `coffer node`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Node {
    /// Node name; defaults to the host name
    #[arg(long, value_name = "NAME")]
    pub(crate) hostname_override: Option<String>,

    /// Directory for pod volumes
    #[arg(long, value_name = "DIR", default_value = "/var/lib/coffer-node")]
    pub(crate) root_dir: PathBuf,
}
