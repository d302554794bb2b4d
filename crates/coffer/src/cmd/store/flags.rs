//! The flags of `coffer store`.

use clap::{Args, Subcommand};

/// The subcommands of `coffer store`.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum StoreCommand {
    /// Test a store's spec, credentials, connection, TLS and login, and name the step that fails
    Check(Check),
}

/// `coffer store check`.
#[derive(Debug, Clone, Args)]
#[command(
    after_help = "The check runs on this machine, and reads the store's credentials with your permissions.\n\n\
    Exit codes: 0 every store works, 1 a step failed, 3 a store cannot be read, 4 a step is unknown."
)]
pub(crate) struct Check {
    /// The store, such as vault, secretstore/vault or css/vault. Without a kind, a SecretStore takes precedence
    #[arg(value_name = "[KIND/]NAME", required_unless_present = "all_namespaces", num_args = 1..=2)]
    pub(crate) store: Vec<String>,

    /// Print one row for each SecretStore and ClusterSecretStore of the cluster
    #[arg(short = 'A', long, conflicts_with_all = ["store", "ambient_credentials"])]
    pub(crate) all_namespaces: bool,

    /// Let a store without credentials of its own use your cloud credentials. Only for stores that you trust
    #[arg(long)]
    pub(crate) ambient_credentials: bool,
}
