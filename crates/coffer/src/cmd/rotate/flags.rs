//! The flags of `coffer rotate` and `coffer refresh`, and those that enable rotations in the operator.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use coffer_lang::label_selector::LabelSelector;
use coffer_trace::{Acknowledgement, ReferenceTable};

use crate::config_files;
use crate::flags::go_duration;

/// `coffer rotate`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "The operator does the work, so the rotation goes on if this command ends.\n\
    It revokes what AccessKey, DatabaseLogin and HttpCredential have issued,\n\
    leases of VaultDynamicSecret, Grafana tokens and GitLab deploy tokens. For a value in a\n\
    store, change it there first, and revoke the old one yourself after --wait has succeeded.\n\n\
    Exit codes: 0 the new value is delivered, with --wait nobody holds an earlier one, and with --status\n\
    the Rotation is ready; 1 the rotation has stalled or is unfinished; 4 there was no new value, or\n\
    --status has found no operator; 124 timed out.")]
pub(crate) struct Rotate {
    /// The ExternalSecret, or secret/NAME for the one that writes this Secret
    #[arg(value_name = "es/NAME", required_unless_present = "status", num_args = 1..=2)]
    pub(crate) target: Vec<String>,

    /// With --status and without a name, list the rotations of all namespaces
    #[arg(short = 'A', long, requires = "status", conflicts_with = "target")]
    pub(crate) all_namespaces: bool,

    /// Wait until nobody holds an earlier value, and Coffer has revoked what it can
    #[arg(long, conflicts_with = "dry_run")]
    pub(crate) wait: bool,

    /// Time limit of this command
    #[arg(long, value_name = "DURATION", default_value = "30m", value_parser = go_duration)]
    pub(crate) timeout: Duration,

    /// Print what would happen and change nothing; fails if the rotation could not start
    #[arg(long)]
    pub(crate) dry_run: bool,

    /// Restore the previous value while it is still valid
    #[arg(long, group = "mode")]
    pub(crate) undo: bool,

    /// The generation that --undo restores; --status lists them
    #[arg(long, value_name = "NUMBER", requires = "undo", conflicts_with_all = ["status", "emergency"])]
    pub(crate) to_generation: Option<u64>,

    /// Revoke the earlier credentials as soon as the new one is delivered, whoever holds them
    #[arg(long, group = "mode")]
    pub(crate) emergency: bool,

    /// Show the latest rotation and the history, or without a name, list the rotations
    #[arg(long, group = "mode", conflicts_with = "dry_run")]
    pub(crate) status: bool,

    /// With --status, wait for a later generation than this, and fail if none is on its way
    #[arg(long, value_name = "NUMBER", requires = "status", conflicts_with_all = ["undo", "emergency", "dry_run"])]
    pub(crate) after_generation: Option<u64>,

    /// Disable a login or a key that has no record in this cluster; --status lists them
    #[arg(long, value_name = "NAME", group = "mode")]
    #[arg(conflicts_with_all = ["wait", "dry_run", "to_generation", "after_generation"])]
    pub(crate) revoke_leftover: Option<String>,

    /// Disable that login although another cluster may still be using it
    #[arg(long, requires = "revoke_leftover", conflicts_with_all = ["status", "undo", "emergency"])]
    pub(crate) force: bool,
}

/// `coffer refresh`.
#[derive(Debug, Clone, Args)]
#[command(
    after_help = "It works with the External Secrets Operator too. A refresh replaces generated values.\n\n\
    Exit codes: 0 it has synced, 1 it cannot be refreshed, 124 it has not synced in time."
)]
pub(crate) struct Refresh {
    /// The ExternalSecret, or secret/NAME for the one that writes this Secret
    #[arg(value_name = "es/NAME", required = true, num_args = 1..=2)]
    pub(crate) target: Vec<String>,

    /// How long to wait for the sync
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = go_duration)]
    pub(crate) timeout: Duration,
}

/// Rotations in `coffer operator` and `coffer up`.
#[derive(Debug, Clone, Args)]
pub(crate) struct RetireFlags {
    /// Namespaces in which coffer.dev/retire restarts holders and revokes credentials; * for all
    #[arg(long, value_name = "NAMESPACE", value_delimiter = ',')]
    pub(crate) rotation_namespaces: Vec<String>,

    /// Also rotate in the namespaces with these labels, including those that are created later
    #[arg(long, value_name = "SELECTOR", value_parser = namespace_selector)]
    #[arg(conflicts_with = "rotation_limit_search")]
    pub(crate) rotation_namespace_selector: Option<LabelSelector>,

    /// Time between the two searches that have to find no holder of an earlier value
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = go_duration)]
    pub(crate) rotation_settling_time: Duration,

    /// The kubelets' syncFrequency; revocations and restarts assume that mounted files lag by up to twice this time
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = go_duration)]
    pub(crate) rotation_kubelet_sync_period: Duration,

    /// Search only --rotation-namespaces; a holder or copy elsewhere then loses its credential unnoticed
    #[arg(long, requires = "rotation_namespaces")]
    pub(crate) rotation_limit_search: bool,

    /// Holders that no rotation waits for: a whole `KIND[.GROUP]`, or `[NAMESPACE:]KIND/NAME`
    #[arg(long, value_name = "KIND", value_delimiter = ',', value_parser = acknowledgement)]
    pub(crate) rotation_acknowledged_holders: Vec<Acknowledgement>,

    /// A YAML file with more references and kinds to skip, in the format of trace --reference-table
    #[arg(long, value_name = "FILE", value_parser = reference_table)]
    pub(crate) rotation_reference_table: Option<Arc<ReferenceTable>>,

    /// Time between two logins with each current credential that has a check; 0 for none
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = go_duration)]
    pub(crate) login_check_interval: Duration,
}

/// Parses a label selector. An empty one is rejected: it would match every namespace, and is likely an unset variable.
fn namespace_selector(text: &str) -> Result<LabelSelector, String> {
    let selector = LabelSelector::parse(text).map_err(|error| error.to_string())?;
    if selector.is_everything() {
        return Err("expected a label; --rotation-namespaces='*' selects all namespaces".to_owned());
    }
    Ok(selector)
}

fn reference_table(file: &str) -> Result<Arc<ReferenceTable>, String> {
    let bytes = config_files::read(Path::new(file)).map_err(|error| error.to_string())?;
    let mut table = ReferenceTable::built_in();
    Arc::make_mut(&mut table).extend(&bytes).map_err(|error| error.to_string())?;
    Ok(table)
}

fn acknowledgement(text: &str) -> Result<Acknowledgement, &'static str> {
    let is_kind = text.chars().all(|it| it.is_ascii_alphanumeric() || ".-".contains(it));
    let parsed = if is_kind { format!("*:{text}/*").parse() } else { text.parse() };
    parsed.map_err(|_| "expected KIND[.GROUP] or [NAMESPACE:]KIND/NAME")
}
