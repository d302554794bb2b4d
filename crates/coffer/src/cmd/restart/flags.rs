//! The flags of `coffer restart` and of automatic restarts.

use std::time::Duration;

use clap::Args;
use coffer_lang::label_selector::LabelSelector;

use crate::cmd::trace::flags::ConsumerFlags;
use crate::flags::go_duration;

/// `coffer restart`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "Exit codes: 0 every stale workload is restarting or, with --wait, available,\n\
    1 one could not be restarted or the rollout is unfinished, 4 a workload's state is undetermined.\n\
    With --status: 1 a change has stalled, 4 nothing has continued one for five minutes.")]
pub(crate) struct Restart {
    /// Secrets, ConfigMaps, or the ExternalSecrets that write them; with -A or -l, every Secret by default
    #[arg(value_name = "secret/NAME", required_unless_present_any = ["all_namespaces", "selector", "status"])]
    pub(crate) targets: Vec<String>,

    /// List the changes that are under way, and restart nothing
    #[arg(long, conflicts_with_all = ["selector", "exclude", "evict", "max_parallel", "probation", "wait", "timeout", "dry_run", "verify", "files_read_once"])]
    pub(crate) status: bool,

    /// Cover all namespaces, as one rollout
    #[arg(short = 'A', long)]
    #[arg(help_heading = "Choosing workloads")]
    pub(crate) all_namespaces: bool,

    /// Restart only the workloads with these labels
    #[arg(short = 'l', long, value_parser = LabelSelector::parse)]
    #[arg(help_heading = "Choosing workloads")]
    pub(crate) selector: Option<LabelSelector>,

    /// Leave this workload alone, and ignore its failure; can be repeated
    #[arg(long, value_name = "KIND/NAME", value_delimiter = ',')]
    #[arg(help_heading = "Choosing workloads")]
    pub(crate) exclude: Vec<String>,

    /// Evict pods one by one where a rolling restart would not replace them
    #[arg(long)]
    #[arg(help_heading = "Order and pace")]
    pub(crate) evict: bool,

    /// Workloads that may roll at once; 0 for all
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    #[arg(help_heading = "Order and pace")]
    pub(crate) max_parallel: usize,

    /// Time for which the first pod with a new value has to stay ready
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = go_duration)]
    #[arg(help_heading = "Order and pace")]
    pub(crate) probation: Duration,

    /// Also wait until the last workload is available
    #[arg(long, conflicts_with = "dry_run")]
    #[arg(help_heading = "Order and pace")]
    pub(crate) wait: bool,

    /// Time limit of the whole rollout; by default, only each workload has a deadline
    #[arg(long, value_name = "DURATION", value_parser = go_duration)]
    #[arg(help_heading = "Order and pace")]
    pub(crate) timeout: Option<Duration>,

    /// Print the decisions without restarting anything
    #[arg(long)]
    pub(crate) dry_run: bool,

    #[command(flatten)]
    pub(crate) consumers: ConsumerFlags,
}
