//! The flags of `coffer up`.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;
use clap::builder::ArgPredicate;

use crate::cmd::apiserver::flags::AuditLogFlags;
use crate::cmd::keys::flags::rotation::RotationFlags;
use crate::flags::storage::EtcdFlags;

/// `coffer up`.
#[derive(Debug, Clone, Args)]
#[command(mut_arg("rotation_namespaces", |flag| {
    flag.default_value("*").default_value_if("rotation_namespace_selector", ArgPredicate::IsPresent, None)
}))]
pub(crate) struct Up {
    /// Directory for keys, certificates, the kubeconfig and the embedded store
    #[arg(long, value_name = "DIR", default_value = "coffer-data")]
    pub(crate) data_dir: PathBuf,

    /// Address of the API server; port 0 selects a free port
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:6443")]
    pub(crate) listen: SocketAddr,

    #[command(flatten)]
    pub(crate) retire: crate::cmd::rotate::flags::RetireFlags,

    #[command(flatten)]
    pub(crate) etcd: EtcdFlags,

    #[command(flatten)]
    pub(crate) runtime: crate::cmd::node::flags::RuntimeFlags,

    /// Name of the built-in node
    #[arg(long, value_name = "NAME", default_value = "coffer")]
    pub(crate) node_name: String,

    #[command(flatten)]
    pub(crate) rotation: RotationFlags,

    #[command(flatten)]
    pub(crate) escrow: crate::cmd::keys::flags::rotation::EscrowFlags,

    #[command(flatten)]
    pub(crate) audit_log: AuditLogFlags,
}
