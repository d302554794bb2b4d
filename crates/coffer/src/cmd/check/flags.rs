//! The flags of `coffer check`.

use std::path::PathBuf;

use clap::Args;

/// `coffer check`.
#[derive(Debug, Clone, Args)]
#[command(
    after_help = "Tests the CRDs, the operator, the webhook, the namespaces that rotate, the stores and the\n\
    ExternalSecrets, in that order. It reads no Secret and changes nothing.\n\n\
    With -f it validates manifests instead, and needs no cluster: their schemas, Coffer's\n\
    annotations, the templates, and the references among the files.\n\n\
    Exit codes: 0 no error, 1 an error, 3 the cluster or a file cannot be read, 4 a part is\n\
    unknown or the files have no manifest."
)]
pub(crate) struct Check {
    /// Validate the manifests in these files or folders; - is standard input
    #[arg(short = 'f', long = "filename", value_name = "FILE", num_args = 1..)]
    pub(crate) files: Vec<PathBuf>,

    /// With -f, exit with 1 also for a warning
    #[arg(long, requires = "files")]
    pub(crate) strict: bool,

    /// With -f, the left delimiter of template actions
    #[arg(long, value_name = "STRING", default_value = "{{", requires = "files")]
    pub(crate) template_left_delimiter: String,

    /// With -f, the right delimiter of template actions
    #[arg(long, value_name = "STRING", default_value = "}}", requires = "files")]
    pub(crate) template_right_delimiter: String,
}
