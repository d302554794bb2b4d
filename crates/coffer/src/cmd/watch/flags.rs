//! The flags of `coffer watch`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;

/// `coffer watch`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "Compares the content behind the path, as an application reads it. A volume is\n\
    updated by swapping a symlink, which a watch on the file itself would miss.\n\n\
    Reload nginx: coffer watch /etc/tls -- nginx -s reload\n\
    In a script:  coffer watch /etc/db/password | while read -r path; do reload; done")]
pub(crate) struct Watch {
    /// A mounted volume, or a file in one
    #[arg(required = true, value_name = "PATH")]
    pub(crate) paths: Vec<PathBuf>,

    /// Command to run after each change; by default the path is printed
    #[arg(last = true, value_name = "COMMAND")]
    pub(crate) command: Vec<OsString>,
}
