//! The flags of `coffer restarter`, most of which the operator has too.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Arg, Args, ValueEnum};
use coffer_lang::label_selector::LabelSelector;

use crate::flags::go::{GoBool, ListenAddress};
use crate::flags::go_duration;
use crate::process::flags::{ElectionFlags, ProcessFlags, trusted_namespace};

/// `coffer restarter`.
#[derive(Debug, Clone, Args)]
#[command(mut_arg("leader_election_id", |flag| flag.default_value("coffer-restarter")))]
#[command(after_help = "It does what coffer operator --enable-restarts adds. Run only one of the two.")]
pub(crate) struct Restarter {
    #[command(flatten)]
    pub(crate) restarts: RestartFlags,

    /// Namespaces whose values are compared with each other's. '*' trusts all; by default, none are compared
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = trusted_namespace)]
    pub(crate) trusted_namespaces: Vec<String>,

    /// Address of /healthz and /readyz; 0 disables them
    #[arg(long, value_name = "ADDR", default_value = ":8081")]
    pub(crate) healthz_addr: ListenAddress,

    #[command(flatten)]
    pub(crate) election: ElectionFlags,

    #[command(flatten)]
    pub(crate) process: ProcessFlags,
}

/// The automatic restarts of the operator and the restarter.
#[derive(Debug, Clone, Args)]
pub(crate) struct RestartFlags {
    /// Also restart stale workloads without Reloader's annotations
    #[arg(long, go_bool = false)]
    #[arg(help_heading = "What causes a restart")]
    pub(crate) restart_unannotated: bool,

    /// Time for which changes in a namespace are collected before a restart
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = go_duration)]
    #[arg(help_heading = "Pace of restarts")]
    pub(crate) restart_delay: Duration,

    /// Minimum time between any two restarts
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = go_duration)]
    #[arg(help_heading = "Pace of restarts")]
    pub(crate) restart_interval: Duration,

    /// Minimum time between two restarts of one workload
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = go_duration)]
    #[arg(help_heading = "Pace of restarts")]
    pub(crate) restart_cooldown: Duration,

    /// Also restart for changes of ConfigMaps
    #[arg(long, go_bool = false)]
    #[arg(help_heading = "What causes a restart")]
    pub(crate) restart_config_maps: bool,

    /// Also restart for new versions in the mounts of the Secrets Store CSI driver
    #[arg(long, go_bool = false)]
    #[arg(help_heading = "What causes a restart")]
    pub(crate) restart_csi: bool,

    /// Evict pods one by one where a rolling restart would not replace them
    #[arg(long, go_bool = false)]
    #[arg(help_heading = "Pace of restarts")]
    pub(crate) restart_evict: bool,

    /// Workloads of one change that may roll at once; 0 for all
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    #[arg(help_heading = "Pace of restarts")]
    pub(crate) restart_max_parallel: usize,

    /// Time for which the first pod with a new value has to stay ready
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = go_duration)]
    #[arg(help_heading = "Pace of restarts")]
    pub(crate) restart_probation: Duration,

    /// Restart only in the namespaces with these labels
    #[arg(long, value_name = "SELECTOR", value_parser = LabelSelector::parse)]
    #[arg(help_heading = "What causes a restart")]
    pub(crate) restart_namespace_selector: Option<LabelSelector>,

    /// Restart nothing in these namespaces
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    #[arg(help_heading = "What causes a restart")]
    pub(crate) restart_ignore_namespaces: Vec<String>,

    /// Restart only for the Secrets and ConfigMaps with these labels
    #[arg(long, value_name = "SELECTOR", value_parser = LabelSelector::parse)]
    #[arg(help_heading = "What causes a restart")]
    pub(crate) restart_resource_selector: Option<LabelSelector>,

    /// File with the URL of a webhook that receives each step; changes apply without a restart
    #[arg(long, value_name = "FILE")]
    #[arg(help_heading = "Restart alerts")]
    pub(crate) restart_alert_url_file: Option<PathBuf>,

    /// Body of the webhook's requests
    #[arg(long, value_name = "FORMAT", default_value = "chat", requires = "restart_alert_url_file")]
    #[arg(help_heading = "Restart alerts")]
    pub(crate) restart_alert_format: AlertFormat,
}

/// The body of an alert: one line of text for Slack, Teams or Google Chat, or the fields of the notice.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum AlertFormat {
    Chat,
    Json,
}

/// Makes one of the operator's [`RestartFlags`] an error without a flag that causes restarts.
pub(crate) fn require_opt_in(flag: Arg) -> Arg {
    /// These flags stay valid on their own, because an earlier release has accepted that.
    const EXEMPT: [&str; 3] = ["restart_delay", "restart_interval", "restart_cooldown"];
    const FOR_ROTATIONS: [&str; 3] = ["restart_evict", "restart_max_parallel", "restart_probation"];
    match flag.get_id().as_str() {
        id if FOR_ROTATIONS.contains(&id) => flag.requires("restarting"),
        id if id.starts_with("restart_") && !EXEMPT.contains(&id) => flag.requires("enable_restarts"),
        _ => flag,
    }
}
