//! The flags of `coffer trace`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use coffer_lang::label_selector::LabelSelector;
use coffer_trace::Acknowledgement;

use crate::flags::go_duration;
use crate::flags::storage::StoreFlags;

/// `coffer trace`.
#[derive(Debug, Clone, Args)]
#[command(group = clap::ArgGroup::new("overview").args(["all", "all_namespaces", "selector"]).multiple(true)
    .conflicts_with_all(["targets", "store", "skip_copies", "old_value_file"]))]
#[command(after_help = "Exit codes: 0 current, 1 stale or broken, 4 undetermined, 124 --wait timed out.")]
pub(crate) struct Trace {
    /// Secrets, configmap/NAME, or objects that write or use Secrets, such as es/NAME, pod/NAME or deployment/NAME
    #[arg(value_name = "secret/NAME", required_unless_present_any = ["all", "all_namespaces", "selector", "value_file"])]
    pub(crate) targets: Vec<String>,

    /// Check every Secret of the cluster
    #[arg(short = 'A', long)]
    pub(crate) all_namespaces: bool,

    /// Check every Secret of the namespace
    #[arg(long)]
    pub(crate) all: bool,

    /// Check every Secret with these labels
    #[arg(short = 'l', long, value_parser = selector)]
    pub(crate) selector: Option<String>,

    /// On a terminal, print a row for each Secret, as in a pipe
    #[arg(long, requires = "overview", conflicts_with = "targets")]
    pub(crate) show_all: bool,

    /// List the credentials that are older than this, such as 90d, as coffer credentials does
    #[arg(long, value_name = "AGE", value_parser = age, requires = "overview")]
    #[arg(conflicts_with_all = ["targets", "wait", "verify", "show_all", "value_file"])]
    pub(crate) older_than: Option<Duration>,

    #[command(flatten)]
    pub(crate) consumers: ConsumerFlags,

    /// List the Secrets, ConfigMaps and pod specs that contain the value in this file; - is standard input
    #[arg(long, value_name = "FILE", conflicts_with_all = ["targets", "all", "selector", "wait", "verify", "store", "skip_copies", "old_value_file", "acknowledge"])]
    #[arg(help_heading = "Copies and other holders")]
    pub(crate) value_file: Option<PathBuf>,

    /// Also search for copies of the earlier value in this file; - is standard input. Can be repeated
    #[arg(
        long,
        value_name = "FILE",
        conflicts_with = "skip_copies",
        help_heading = "Copies and other holders"
    )]
    pub(crate) old_value_file: Vec<PathBuf>,

    /// Do not search Secrets, ConfigMaps and pod specs for copies of the values
    #[arg(long, help_heading = "Copies and other holders")]
    pub(crate) skip_copies: bool,

    /// Leave this copy out of the verdict, even if it has an old value. Can be repeated
    #[arg(long, value_name = "[NAMESPACE:]KIND/NAME", conflicts_with_all = ["overview", "value_file"])]
    #[arg(help_heading = "Copies and other holders")]
    pub(crate) ignore_copy: Vec<Acknowledgement>,

    /// Let --wait pass this holder, which trace cannot check. The namespace and the name can be *. Can be repeated
    #[arg(long, value_name = "[NAMESPACE:]KIND/NAME", help_heading = "Copies and other holders")]
    pub(crate) acknowledge: Vec<Acknowledgement>,

    /// Add the special cases in this file to the search for references and copies. Can be repeated
    #[arg(long, value_name = "FILE", help_heading = "Copies and other holders")]
    pub(crate) reference_table: Vec<PathBuf>,

    /// Repeat until everything is current, including copies, and every holder that cannot be checked is acknowledged
    #[arg(long, help_heading = "Waiting")]
    pub(crate) wait: bool,

    /// Let --wait assume that programs read mounted files again, as coffer.dev/files-reread declares
    #[arg(long, requires = "wait", conflicts_with = "files_read_once", help_heading = "Waiting")]
    pub(crate) files_reread: bool,

    /// Time limit of --wait
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = go_duration, requires = "wait")]
    #[arg(help_heading = "Waiting")]
    pub(crate) timeout: Duration,

    #[command(flatten)]
    pub(crate) source: SourceFlags,

    #[command(flatten, next_help_heading = "Encryption at rest")]
    pub(crate) store: StoreFlags,

    /// EncryptionConfiguration whose keys are used to decrypt the stored copy
    #[arg(
        long,
        alias = "encryption-provider-config",
        value_name = "FILE",
        requires = "store",
        conflicts_with = "api_server"
    )]
    #[arg(help_heading = "Encryption at rest")]
    pub(crate) config: Option<PathBuf>,
}

/// How sources and certificates are checked.
#[derive(Debug, Clone, Args)]
pub(crate) struct SourceFlags {
    /// Do not read external stores; their values then do not affect the verdict
    #[arg(long, help_heading = "Sources and certificates")]
    pub(crate) skip_source: bool,

    /// Let stores without credentials of their own use your cloud credentials. Only for stores that you trust
    #[arg(long, conflicts_with = "skip_source", help_heading = "Sources and certificates")]
    pub(crate) ambient_credentials: bool,

    /// Report certificates that expire within this time
    #[arg(long, value_name = "DURATION", default_value = "720h", value_parser = go_duration)]
    #[arg(help_heading = "Sources and certificates")]
    pub(crate) expires_within: Duration,
}

/// How consumers are evaluated.
#[derive(Debug, Clone, Args)]
pub(crate) struct ConsumerFlags {
    /// Read the variables and files in each container through exec, and compare them in memory
    #[arg(long, help_heading = "Consumers")]
    pub(crate) verify: bool,

    #[command(flatten)]
    pub(crate) inference: InferenceFlags,
}

/// The assumptions about consumers that are not verified.
#[derive(Debug, Clone, Args)]
pub(crate) struct InferenceFlags {
    /// Assume that programs read mounted files only when they start, even with coffer.dev/files-reread
    #[arg(long, help_heading = "Consumers")]
    pub(crate) files_read_once: bool,

    /// The kubelets' syncFrequency; mounted files are presumed current after twice this time
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = go_duration)]
    #[arg(help_heading = "Consumers")]
    pub(crate) kubelet_sync_period: Duration,
}

pub(crate) fn age(text: &str) -> Result<Duration, &'static str> {
    go_duration(text).map_err(|_| "expected days or a duration, such as 90d or 12h")
}

pub(crate) fn selector(text: &str) -> Result<String, String> {
    LabelSelector::parse(text).map(|_| text.to_owned()).map_err(|error| error.to_string())
}
