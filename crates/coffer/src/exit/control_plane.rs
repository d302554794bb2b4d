//! The exit code and the advice for each error of the control plane.

use coffer_control_plane::{Error, ErrorKind, InputFile};

use crate::exit::Failure;

impl From<Error> for Failure {
    /// Gives an error from the start of the API server or its store an exit code, and advice for the user.
    fn from(error: Error) -> Self {
        let (problem, usage, unreachable) = (Self::problem, Self::usage, Self::unreachable);
        match error.kind() {
            ErrorKind::Unreadable(file) => match flag(file) {
                Some(flag) => unreachable(error).next(format!("specify a readable file with {flag}")),
                None => unreachable(error),
            },
            ErrorKind::InvalidPrefix => Self::usage(format!("--etcd-prefix: {error}")),
            ErrorKind::InvalidCertificate => {
                problem(error).next("it must be PEM: the chain, leaf first, and its private key")
            }
            ErrorKind::NotReady => {
                Self::timed_out(error).next("see its log; run this command with -v for details")
            }
            ErrorKind::DataDirBlocked => {
                problem(error).next("a file is in the way: choose another directory with --data-dir")
            }
            ErrorKind::DataDirNotCreated => {
                problem(error).next("give this user write access, or choose another with --data-dir")
            }
            ErrorKind::SubdirectoryNotCreated => {
                problem(error).next("give this user write access, or choose another directory with --data-dir")
            }
            ErrorKind::DataUnreadable => {
                problem(error).next("give this user read access, or choose another directory with --data-dir")
            }
            ErrorKind::DataUnwritable => problem(error).next(
                "give this user write access and free some space, or choose another directory with --data-dir",
            ),
            ErrorKind::StoreMissing => problem(error).next(
                "run `coffer snapshot restore`, or specify --etcd-servers if the data is in etcd; to start empty, \
                 choose another --data-dir",
            ),
            ErrorKind::DirectoryOfApiserver => usage(error).next(
                "serve it with coffer apiserver, or restore a snapshot of it into a new --data-dir for coffer up",
            ),
            ErrorKind::KeysMissing => problem(error).next(
                "restore the file from a backup, because the Secrets cannot be read without it; for a store in \
                 plaintext, write it with a key and then the provider identity",
            ),
            ErrorKind::InvalidEtcd => {
                usage(error).next("write it as: --etcd-servers http://HOST:2379,https://HOST:2379")
            }
            ErrorKind::EtcdDown => {
                unreachable(error).next("start etcd, or specify its client URLs with --etcd-servers")
            }
            ErrorKind::EtcdUntrusted => unreachable(error).next(
                "specify etcd's CA with --etcd-cafile, and a client certificate with --etcd-certfile and \
                 --etcd-keyfile",
            ),
            ErrorKind::EtcdConnection => unreachable(error).next(
                "check the URL's scheme; if etcd requires a client certificate, specify --etcd-certfile and \
                 --etcd-keyfile",
            ),
            ErrorKind::InvalidOverride => usage(error).next(CORRECT_OVERRIDE),
            ErrorKind::OverrideUnreachable => unreachable(error).next(CORRECT_OVERRIDE),
            ErrorKind::StoreRequest => unreachable(error),
            ErrorKind::InvalidEncryption => problem(error).next("check it with: coffer config check FILE"),
            ErrorKind::PluginUnhealthy => {
                unreachable(error).next("start the plugin or fix the cause that it reports, and keep its provider in the file: stored values need it")
            }
            ErrorKind::ForeignSecrets => problem(error)
                .next("restore the keys that they were written under from a backup; for Secrets in plaintext, list the \
                 provider identity after a key"),
            ErrorKind::NotConfigured => problem(error).next(
                "specify their keys with --encryption-provider-config, or restore encryption.yaml to the data directory",
            ),
            // The advice for `Security` depends on the command, which knows where the keys came from.
            _ => problem(error),
        }
    }
}

const CORRECT_OVERRIDE: &str = "start that etcd, or correct its URLs in --etcd-servers-overrides";

/// Returns the flag that names `file`, if there is one.
fn flag(file: InputFile) -> Option<&'static str> {
    match file {
        InputFile::EtcdCa => Some("--etcd-cafile"),
        InputFile::EtcdCertificate => Some("--etcd-certfile"),
        InputFile::EtcdKey => Some("--etcd-keyfile"),
        InputFile::ServerKeys => Some("--encryption-provider-config"),
        InputFile::ReaderKeys => Some("--config"),
    }
}

#[cfg(test)]
mod tests {
    use coffer_control_plane::DataDir;

    use super::*;
    use crate::exit::Exit;

    #[test]
    fn a_blocked_data_directory_names_its_flag() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let failure = Failure::from(DataDir::open(&file.path().join("d")).err().expect("not a directory"));
        assert_eq!(failure.exit, Exit::Problem);
        assert_eq!(failure.next, "a file is in the way: choose another directory with --data-dir");
    }
}
