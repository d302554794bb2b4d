//! The files from which `coffer keys export` and `recover` take keys.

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
    pub(super) identities: &'a [PathBuf],
}

impl KeyFiles<'_> {
    pub(super) fn read(&self) -> Result<Collection, Failure> {
        let (mut collection, mut identities) = (Collection::default(), Identities::default());
        for file in self.roots {
            collection.add_root(root::read_file(file)?);
        }
        each(self.identities, |file| identities.add_file(file))?;
        each(self.configs, |file| collection.add_config(file))?;
        each(self.nodes, |file| collection.add_node(file))?;
        each(self.histories, |file| collection.add_history(file))?;
        each(self.exports, |file| collection.add_export(file, &identities))?;
        Ok(collection)
    }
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
        Ok(_) => Err(Failure::usage(format!("{} exists and may contain keys", out.display()))
            .next("specify a new file with --out")),
        Err(_) => Ok(()),
    }
}
