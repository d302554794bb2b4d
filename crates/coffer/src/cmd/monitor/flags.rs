//! The flags of `coffer monitor`.

use std::time::Duration;

use clap::Args;
use coffer_trace::monitor::Settings;

use crate::cmd::trace::flags::InferenceFlags;
use crate::flags::go::ListenAddress;
use crate::flags::go_duration;
use crate::process::flags::ProcessFlags;

/// `coffer monitor`.
#[derive(Debug, Clone, Args)]
#[command(
    after_help = "The monitor only lists and watches. It compares values by fingerprints that stay in its memory."
)]
pub(crate) struct Monitor {
    /// Request only the metadata of Secrets; no value is then compared, and expiry and missing keys are not checked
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
    #[arg(help_heading = "Limits of the metrics")]
    pub(crate) max_secrets: usize,

    /// Maximum number of namespaces with their own series; the rest are summed as _other
    #[arg(long, value_name = "N", default_value_t = Settings::default().max_namespaces)]
    #[arg(help_heading = "Limits of the metrics")]
    pub(crate) max_namespaces: usize,

    /// Address of /healthz and /readyz; 0 disables them
    #[arg(long, value_name = "ADDR", default_value = ":8081")]
    pub(crate) healthz_addr: ListenAddress,

    #[command(flatten)]
    pub(crate) process: ProcessFlags,
}
