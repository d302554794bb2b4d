//! The flags of `coffer template`.

use std::path::PathBuf;

use clap::Args;

/// `coffer template`.
#[derive(Debug, Clone, Args)]
#[command(
    after_help = "The output contains secret values. By default they are readable; -o yaml and -o json\n\
    encode them in base64. One FILE may be - for standard input."
)]
pub(crate) struct Template {
    /// ExternalSecret or PushSecret manifests, or a bare Go template
    #[arg(short, long, value_name = "FILE")]
    pub(crate) filename: PathBuf,

    /// The fetched values, as a JSON or YAML map of strings; overrides --source-secret
    #[arg(long, value_name = "FILE")]
    pub(crate) data: Option<PathBuf>,

    /// A Secret manifest that holds the values
    #[arg(long, value_name = "FILE")]
    pub(crate) source_secret: Option<PathBuf>,

    /// ConfigMaps and Secrets that templateFrom refers to; may be repeated
    #[arg(long, value_name = "FILE")]
    pub(crate) template_from: Vec<PathBuf>,

    /// Treat the file as a bare template even if it looks like a manifest
    #[arg(long)]
    pub(crate) raw: bool,

    /// Left delimiter of template actions
    #[arg(long, value_name = "STRING", default_value = "{{")]
    pub(crate) template_left_delimiter: String,

    /// Right delimiter of template actions
    #[arg(long, value_name = "STRING", default_value = "}}")]
    pub(crate) template_right_delimiter: String,
}
