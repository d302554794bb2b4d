//! The flags of `coffer monitor`.

use std::time::Duration;

use clap::Args;
use coffer_trace::monitor::Settings;

use super::go_flags::ListenAddress;
use super::operator::ProcessFlags;
use super::{InferenceFlags, go_duration};

/// `coffer monitor`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "The verdicts are those of coffer trace -A. The monitor only lists and watches.")]
pub(crate) struct Monitor {
    /// Request only the metadata of Secrets; expiry, edited values and missing keys are then not checked
    #[arg(long)]
    pub(crate) metadata_only: bool,

    #[command(flatten)]
    pub(crate) inference: InferenceFlags,

    /// Report certificates that expire within this time
    #[arg(long, value_name = "DURATION", default_value = "720h", value_parser = go_duration)]
    #[arg(conflicts_with = "metadata_only")]
    pub(crate) expires_within: Duration,

    /// Maximum number of Secrets with their own series; only those that need attention have any
    #[arg(long, value_name = "N", default_value_t = Settings::default().max_secrets)]
    pub(crate) max_secrets: usize,

    /// Maximum number of namespaces with their own series; the rest are summed as _other
    #[arg(long, value_name = "N", default_value_t = Settings::default().max_namespaces)]
    pub(crate) max_namespaces: usize,

    /// Address of /healthz and /readyz; 0 disables them
    #[arg(long, value_name = "ADDR", default_value = ":8081")]
    pub(crate) healthz_addr: ListenAddress,

    #[command(flatten)]
    pub(crate) process: ProcessFlags,
}
