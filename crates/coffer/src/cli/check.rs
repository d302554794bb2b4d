//! The flags of `coffer check`.

use clap::Args;

/// `coffer check`.
#[derive(Debug, Clone, Args)]
#[command(
    after_help = "Tests the CRDs, the operator, the webhook, the namespaces that rotate, the stores and the\n\
    ExternalSecrets, in that order. It reads no Secret and changes nothing.\n\n\
    Exit codes: 0 no error, 1 an error, 3 the cluster cannot be reached, 4 a part is unknown."
)]
pub(crate) struct Check {}
