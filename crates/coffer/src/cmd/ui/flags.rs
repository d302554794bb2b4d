//! The flags of `coffer ui`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use crate::cmd::trace::flags::{InferenceFlags, SourceFlags};
use crate::flags::go_duration;
use crate::flags::storage::EtcdFlags;

/// `coffer ui`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "Prints a link with a random token, and serves until Ctrl-C.")]
pub(crate) struct Ui {
    /// Loopback address to serve on; port 0 selects a free port
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:0", value_parser = loopback)]
    pub(crate) listen: SocketAddr,

    /// Shortest pause between two traces of an open Secret; the overview waits 2 times as long, and the
    /// audit 10 times
    #[arg(long, value_name = "DURATION", default_value = "3s", value_parser = interval)]
    pub(crate) refresh: Duration,

    /// Pause between two reads of an external store while the Secret and its ExternalSecret are unchanged
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = interval)]
    pub(crate) source_refresh: Duration,

    #[command(flatten)]
    pub(crate) source: SourceFlags,

    #[command(flatten)]
    pub(crate) inference: InferenceFlags,

    /// Kubeconfig of the other disaster-recovery site, whose keys are shown too
    #[arg(long, value_name = "FILE", help_heading = "Disaster recovery")]
    pub(crate) peer_kubeconfig: Option<PathBuf>,

    /// Kubeconfig context of that site
    #[arg(long, value_name = "NAME", help_heading = "Disaster recovery")]
    pub(crate) peer_context: Option<String>,

    #[command(flatten, next_help_heading = "Encryption at rest on kube-apiserver")]
    pub(crate) etcd: EtcdFlags,

    /// EncryptionConfiguration whose keys are used to decrypt the stored copies
    #[arg(long, alias = "encryption-provider-config", value_name = "FILE", requires = "etcd_servers")]
    pub(crate) config: Option<PathBuf>,
}

fn loopback(text: &str) -> Result<SocketAddr, String> {
    let address = text.parse().ok().filter(|address: &SocketAddr| address.ip().is_loopback());
    address.ok_or_else(|| "use a loopback address, such as 127.0.0.1:8001, and forward it with ssh -L".into())
}

fn interval(text: &str) -> Result<Duration, String> {
    let interval = Some(go_duration(text)?).filter(|interval| Duration::from_secs(1) <= *interval);
    interval.ok_or_else(|| "must be at least 1s".into())
}
