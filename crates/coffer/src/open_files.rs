//! The limit on open files, which is also the limit on connections.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::cli::Command;

/// Raises the soft limit to the hard one, as every Go program does. systemd's default is only 1,024.
///
/// The commands that start a user's program keep their limit, because that program inherits it, and one that uses
/// `select` fails with more than 1,024 descriptors.
pub(crate) fn raise_limit(command: &Command) {
    if matches!(command, Command::Run(_) | Command::Watch(_)) {
        return;
    }

    let limit = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }) {
        tracing::debug!(%error, "cannot raise the limit on open files");
    }
}
