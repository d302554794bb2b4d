//! The flags of `coffer restart` and of automatic restarts.

use std::time::Duration;

use clap::Args;
use coffer_lang::label_selector::LabelSelector;

use super::go_flags::GoBool;
use super::{ConsumerFlags, go_duration};

/// `coffer restart`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "Exit codes: 0 every stale workload is restarting or, with --wait, available,\n\
    1 one could not be restarted or the rollout is unfinished, 4 a workload's state is undetermined.")]
pub(crate) struct Restart {
    /// Secrets, ConfigMaps, or the ExternalSecrets that write them; with -A or -l, every Secret by default
    #[arg(value_name = "secret/NAME", required_unless_present_any = ["all_namespaces", "selector"])]
    pub(crate) targets: Vec<String>,

    /// Restart in all namespaces, as one rollout
    #[arg(short = 'A', long)]
    pub(crate) all_namespaces: bool,

    /// Restart only the workloads with these labels
    #[arg(short = 'l', long, value_parser = LabelSelector::parse)]
    pub(crate) selector: Option<LabelSelector>,

    /// Leave this workload alone, and ignore its failure; can be repeated
    #[arg(long, value_name = "KIND/NAME", value_delimiter = ',')]
    pub(crate) exclude: Vec<String>,

    /// Evict pods one by one where a rolling restart would not replace them
    #[arg(long)]
    pub(crate) evict: bool,

    /// Workloads that may roll at once; 0 for all
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    pub(crate) max_parallel: usize,

    /// Also wait until the last workload is available
    #[arg(long, conflicts_with = "dry_run")]
    pub(crate) wait: bool,

    /// Time limit of the whole rollout; by default, only each workload has a deadline
    #[arg(long, value_name = "DURATION", value_parser = go_duration)]
    pub(crate) timeout: Option<Duration>,

    /// Print the decisions without restarting anything
    #[arg(long)]
    pub(crate) dry_run: bool,

    #[command(flatten)]
    pub(crate) consumers: ConsumerFlags,
}

/// The operator's automatic restarts.
#[derive(Debug, Clone, Args)]
pub(crate) struct RestartFlags {
    /// Restart workloads that have Reloader's annotations and hold a stale key
    #[arg(long, go_bool = false)]
    pub(crate) enable_restarts: bool,

    /// Also restart stale workloads without those annotations
    #[arg(long, go_bool = false, requires = "enable_restarts")]
    pub(crate) restart_unannotated: bool,

    /// Time for which changes in a namespace are collected before a restart
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = go_duration)]
    pub(crate) restart_delay: Duration,

    /// Minimum time between any two restarts
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = go_duration)]
    pub(crate) restart_interval: Duration,

    /// Minimum time between two restarts of one workload
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = go_duration)]
    pub(crate) restart_cooldown: Duration,

    /// Also restart for changes of ConfigMaps
    #[arg(long, go_bool = false)]
    pub(crate) restart_config_maps: bool,

    /// Evict pods one by one where a rolling restart would not replace them
    #[arg(long, go_bool = false)]
    pub(crate) restart_evict: bool,

    /// Workloads of one change that may roll at once; 0 for all
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    pub(crate) restart_max_parallel: usize,

    /// Restart only in the namespaces with these labels
    #[arg(long, value_name = "SELECTOR", value_parser = LabelSelector::parse)]
    pub(crate) restart_namespace_selector: Option<LabelSelector>,

    /// Restart nothing in these namespaces
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub(crate) restart_ignore_namespaces: Vec<String>,

    /// Restart only for the Secrets and ConfigMaps with these labels
    #[arg(long, value_name = "SELECTOR", value_parser = LabelSelector::parse)]
    pub(crate) restart_resource_selector: Option<LabelSelector>,
}
