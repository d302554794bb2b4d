//! The files from which `coffer keys export`, `recover` and `coffer audit` take keys.

use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};

use coffer_keys::backup::Backup;
use coffer_keys::escrow::{Collection, Escrows, Identities};
use coffer_keys::rotation::Error;
use coffer_types::terminal::escaped;

use super::root;
use crate::exit::Failure;

/// The paths of the files to read keys from, by their format.
pub(super) struct KeyFiles<'a> {
    pub(super) configs: &'a [PathBuf],
    /// The EncryptionConfigurations of nodes. The key histories and backups next to each are read too.
    pub(super) nodes: &'a [PathBuf],
    pub(super) histories: &'a [PathBuf],
    pub(super) roots: &'a [PathBuf],
    pub(super) exports: &'a [PathBuf],
    pub(super) identities: &'a Identities,
}

impl KeyFiles<'_> {
    pub(super) fn read(&self) -> Result<Collection, Failure> {
        let mut collection = Collection::default();
        for file in self.roots {
            collection.add_root(root::read_file(file)?);
        }
        add_each(self.configs, |file| collection.add_config(file))?;
        add_each(self.nodes, |file| collection.add_node(file))?;
        add_each(self.histories, |file| collection.add_history(file))?;
        add_each(self.exports, |file| collection.add_export(file, self.identities))?;
        Ok(collection)
    }
}

/// Reads the files with the private age keys that decrypt an escrow or an export; `-` is standard input. `backups` are
/// the command's other files that may be `-`.
pub(in crate::cmd) fn identities(
    files: &[PathBuf],
    backups: &[Option<&Path>],
) -> Result<Identities, Failure> {
    let is_stdin = |file: &Path| file.as_os_str() == "-";
    let (piped, named): (Vec<PathBuf>, Vec<PathBuf>) = files.iter().cloned().partition(|file| is_stdin(file));
    let mut identities = Identities::default();
    add_each(&named, |file| identities.add_file(file))?;

    if !piped.is_empty() {
        if backups.iter().copied().flatten().any(is_stdin) {
            return Err(Failure::usage("the identity and a backup cannot both come from standard input")
                .next("specify a file for one of them"));
        }
        identities.add_input(&mut std::io::stdin()).map_err(Failure::problem)?;
    }
    Ok(identities)
}

/// Builds the failure for a backup that has no escrow, the encrypted copy of its keys, under `prefix`. `advice` applies
/// if the prefix is right.
pub(in crate::cmd) fn no_escrow(backup: &Backup, prefix: &str, advice: &str) -> Failure {
    let failure = Failure::problem(format!("the backup has no escrow for the prefix {prefix}"));
    failure.next(other_prefix(backup, prefix).as_deref().unwrap_or(advice))
}

/// Returns the advice to change `--etcd-prefix` if the backup's escrows are all under other prefixes than `prefix`.
pub(super) fn other_prefix(backup: &Backup, prefix: &str) -> Option<String> {
    let escrows = Escrows::read(backup).ok()?;
    let found = escrows.prefixes();
    let is_given = |other: &&str| other.trim_matches('/') == prefix.trim_matches('/');
    let is_elsewhere = !found.is_empty() && !found.iter().any(is_given);
    is_elsewhere.then(|| {
        escaped(&format!(
            "its cluster is stored under {}; specify that with --etcd-prefix",
            found.join(" or ")
        ))
    })
}

pub(super) fn is_stdout(out: &Path) -> bool {
    out.as_os_str() == "-"
}

/// Calls `add` for each file. An error gets exit code 3 if the file is unreadable, and otherwise 1.
fn add_each(files: &[PathBuf], mut add: impl FnMut(&Path) -> Result<(), Error>) -> Result<(), Failure> {
    files.iter().try_for_each(|file| {
        add(file).map_err(|error| match file.is_file() && std::fs::File::open(file).is_ok() {
            true => Failure::problem(error),
            false => Failure::unreachable(error),
        })
    })
}

/// Fails early for an output file that the final, exclusive creation would reject.
pub(super) fn require_new(out: &Path) -> Result<(), Failure> {
    match out.symlink_metadata() {
        _ if is_stdout(out) && std::io::stdout().is_terminal() => {
            Err(Failure::usage("--out -: standard output is a terminal")
                .next("redirect it, or specify a file"))
        }
        _ if is_stdout(out) => Ok(()),
        Ok(_) => Err(Failure::usage(format!("{} exists and may contain keys", out.display()))
            .next("specify a new file with --out")),
        Err(_) => Ok(()),
    }
}
