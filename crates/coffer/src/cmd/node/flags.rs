//! The flags of `coffer node`.

use std::net::{IpAddr, SocketAddr};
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

    /// KubeletConfiguration file
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,

    #[command(flatten)]
    pub(crate) runtime: RuntimeFlags,

    /// Address of a node that runs containers; defaults to that of the default route
    #[arg(long, value_name = "IP")]
    pub(crate) node_ip: Option<IpAddr>,

    /// Port for kubectl logs and exec; defaults to 10250, and 0 selects a free port
    #[arg(long, value_name = "PORT")]
    pub(crate) port: Option<u16>,

    /// Serve /metrics over plain HTTP at this address
    #[arg(long, value_name = "ADDR")]
    pub(crate) metrics_addr: Option<SocketAddr>,
}

/// The container runtime of `coffer node` and `coffer up`.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct RuntimeFlags {
    /// Run containers through this CRI socket (needs root); by default the node only writes files
    #[arg(long, value_name = "unix:///PATH")]
    pub(crate) container_runtime_endpoint: Option<String>,

    /// CredentialProviderConfig file, or a directory of them
    #[arg(long, value_name = "PATH", requires = "image_credential_provider_bin_dir")]
    pub(crate) image_credential_provider_config: Option<PathBuf>,

    /// Directory of credential provider plugins
    #[arg(long, value_name = "DIR", requires = "image_credential_provider_config")]
    pub(crate) image_credential_provider_bin_dir: Option<PathBuf>,
}
