//! The flags that select and configure storage.

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::Resettable;
use clap::{Arg, Args};
use coffer_control_plane::store::{EtcdSettings, StorageSettings};
use coffer_server::api::{Media, Writing};
use coffer_store::clusters::Override;
use coffer_store::registry::REUSE_DURATION;

use super::go_duration;

/// Where etcd is.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct EtcdFlags {
    /// Comma-separated etcd client URLs
    #[arg(long, value_name = "URL,…", value_delimiter = ',')]
    pub(crate) etcd_servers: Vec<String>,

    /// Prefix of all keys in etcd
    #[arg(long, value_name = "PREFIX", default_value = "/registry")]
    pub(crate) etcd_prefix: String,

    /// Certificate authority of etcd
    #[arg(long, value_name = "FILE", requires = "etcd_servers")]
    pub(crate) etcd_cafile: Option<PathBuf>,

    /// Client certificate for etcd
    #[arg(long, value_name = "FILE", requires_all = ["etcd_servers", "etcd_keyfile"])]
    pub(crate) etcd_certfile: Option<PathBuf>,

    /// Key of the client certificate for etcd
    #[arg(long, value_name = "FILE", requires_all = ["etcd_servers", "etcd_certfile"])]
    pub(crate) etcd_keyfile: Option<PathBuf>,
}

/// How an API server uses its store.
#[derive(Debug, Clone, Args)]
pub(crate) struct StorageFlags {
    /// Per-resource etcd servers, such as /events#https://a:2379;https://b:2379
    #[arg(long, value_name = "GROUP/RESOURCE#URL;…,…", value_delimiter = ',', conflicts_with = "data_dir")]
    pub(crate) etcd_servers_overrides: Vec<Override>,

    /// Accepted for compatibility with kube-apiserver
    #[arg(long, value_name = "NAME", value_parser = ["etcd3"], conflicts_with = "data_dir")]
    storage_backend: Option<String>,

    /// Storage encoding of built-in kinds; application/json and application/yaml are slower. All encodings are readable
    #[arg(long, value_name = "TYPE", default_value = "application/vnd.kubernetes.protobuf", value_parser = storage_media)]
    pub(crate) storage_media_type: Media,

    /// Interval between compactions; 0 disables compaction by this server
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = go_duration)]
    pub(crate) etcd_compaction_interval: Duration,

    /// How long Events are kept
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = go_duration)]
    pub(crate) event_ttl: Duration,

    /// Maximum time for which new Events reuse an etcd lease
    #[arg(long, value_name = "SECONDS", default_value_t = REUSE_DURATION.as_secs())]
    pub(crate) lease_reuse_duration_seconds: u64,

    /// Timeout of the etcd health check
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = go_duration)]
    pub(crate) etcd_healthcheck_timeout: Duration,

    /// Timeout of the etcd-readiness check
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = go_duration)]
    pub(crate) etcd_readycheck_timeout: Duration,
}

fn storage_media(text: &str) -> Result<Media, &'static str> {
    match text {
        "application/json" => Ok(Media::Json),
        "application/vnd.kubernetes.protobuf" => Ok(Media::Protobuf),
        "application/yaml" => Ok(Media::Yaml),
        _ => Err("allowed values: application/json, application/vnd.kubernetes.protobuf, application/yaml"),
    }
}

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

pub(crate) const ETCDCTL: &str =
    "ETCDCTL_ENDPOINTS, ETCDCTL_CACERT, ETCDCTL_CERT and ETCDCTL_KEY are the defaults of the etcd flags.";

impl From<&EtcdFlags> for EtcdSettings {
    fn from(flags: &EtcdFlags) -> Self {
        let mut etcd = Self::default();
        etcd.servers.clone_from(&flags.etcd_servers);
        etcd.ca_file.clone_from(&flags.etcd_cafile);
        etcd.identity = flags.etcd_certfile.clone().zip(flags.etcd_keyfile.clone());
        etcd
    }
}

impl From<&StorageFlags> for StorageSettings {
    fn from(flags: &StorageFlags) -> Self {
        Self {
            writing: Writing { media: flags.storage_media_type, event_ttl: flags.event_ttl },
            compaction_interval: flags.etcd_compaction_interval,
            lease_reuse: Duration::from_secs(flags.lease_reuse_duration_seconds),
            health_timeout: flags.etcd_healthcheck_timeout,
            ready_timeout: flags.etcd_readycheck_timeout,
        }
    }
}
