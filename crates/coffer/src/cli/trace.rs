//! The flags of `coffer trace`.

use clap::Args;

/// `coffer trace`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Trace {
    /// The Secret
    #[arg(value_name = "secret/NAME")]
    pub(crate) secret: String,

    /// Its name, when it was typed as kubectl also takes it: secret NAME
    #[arg(hide = true)]
    pub(crate) name: Option<String>,
}
