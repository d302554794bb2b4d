//! The flags of `coffer credentials`.

use std::time::Duration;

use clap::Args;

use crate::cmd::trace::flags::{age, selector};

/// `coffer credentials`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "Changes nothing, and prints no value.\n\n\
    Exit codes with --older-than or --expires-within: 0 every credential passes, 1 one fails,\n\
    4 one cannot be read or dated.")]
pub(crate) struct Credentials {
    /// List the credentials of the whole cluster
    #[arg(short = 'A', long)]
    pub(crate) all_namespaces: bool,

    /// Read only the Secrets with these labels
    #[arg(short = 'l', long, value_parser = selector)]
    pub(crate) selector: Option<String>,

    /// Fail for the credentials that are older than this, such as 90d, and list only those
    #[arg(long, value_name = "AGE", value_parser = age)]
    pub(crate) older_than: Option<Duration>,

    /// Fail for the credentials that expire or are due within this time, such as 30d, and list only those
    #[arg(long, value_name = "DURATION", value_parser = age)]
    pub(crate) expires_within: Option<Duration>,

    /// Do not read the dates of versions from external stores; the age of their values is then unknown
    #[arg(long, requires = "older_than")]
    pub(crate) skip_source: bool,

    /// Let stores without credentials of their own use your cloud credentials. Only for stores that you trust
    #[arg(long, requires = "older_than", conflicts_with_all = ["skip_source", "all_namespaces"])]
    pub(crate) ambient_credentials: bool,
}
