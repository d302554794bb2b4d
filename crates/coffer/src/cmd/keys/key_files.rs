//! The files from which `coffer keys export`, `recover` and `coffer audit` take keys.

use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};

use coffer_keys::rotation::Error;
use coffer_keys::rotation::export::{Collection, Identities};

use super::root;
use crate::exit::Failure;

pub(super) struct KeyFiles<'a> {
    pub(super) configs: &'a [PathBuf],
    /// Configurations whose histories and backups are read too.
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
        each(self.configs, |file| collection.add_config(file))?;
        each(self.nodes, |file| collection.add_node(file))?;
        each(self.histories, |file| collection.add_history(file))?;
        each(self.exports, |file| collection.add_export(file, self.identities))?;
        Ok(collection)
    }
}

pub(in crate::cmd) fn identities(files: &[PathBuf]) -> Result<Identities, Failure> {
    let mut identities = Identities::default();
    each(files, |file| identities.add_file(file))?;
    Ok(identities)
}

pub(in crate::cmd) fn no_escrow(prefix: &str) -> Failure {
    Failure::problem(format!("the backup has no escrow for the prefix {prefix}"))
}

pub(super) fn is_stdout(out: &Path) -> bool {
    out.as_os_str() == "-"
}

fn each(files: &[PathBuf], mut add: impl FnMut(&Path) -> Result<(), Error>) -> Result<(), Failure> {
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
