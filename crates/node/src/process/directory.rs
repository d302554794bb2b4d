//! A private directory on a tmpfs that lives as long as one `coffer run`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use coffer_types::random::{Random, uuid};
use coffer_types::time::Timestamp;

use super::Values;
use crate::files::{RealFiles, wipe_and_remove};
use crate::volume::atomic_writer::{AtomicWriter, Written};
use crate::volume::mounter::Mounter;

const PREFIX: &str = "coffer-run-";

/// Holds one volume per mounted object. Dropping it wipes and removes the files.
pub struct Directory {
    path: PathBuf,
    /// Shows other runs that the directory is in use.
    _lock: File,
    /// Each volume's previous version, which readers may still be opening.
    retired: BTreeMap<String, String>,
    writes: u32,
}

impl Directory {
    /// Creates it in the first writable tmpfs among `candidates`, and removes what killed runs left there.
    pub fn create(
        candidates: &[PathBuf],
        mounter: &dyn Mounter,
        random: &dyn Random,
    ) -> Result<Self, String> {
        let name = format!("{PREFIX}{}", uuid(random).map_err(|error| error.to_string())?);
        let mut parents = candidates.iter().filter(|parent| mounter.in_memory(parent).unwrap_or(false));
        parents
            .find_map(|parent| Self::create_in(parent, &name).ok())
            .ok_or_else(|| format!("none of {candidates:?} is a writable directory on a tmpfs"))
    }

    fn create_in(parent: &Path, name: &str) -> io::Result<Self> {
        for entry in fs::read_dir(parent)?
            .flatten()
            .filter(|entry| entry.file_name().to_string_lossy().starts_with(PREFIX))
        {
            let own = entry
                .metadata()
                .is_ok_and(|found| found.is_dir() && found.uid() == rustix::process::geteuid().as_raw());
            if own && File::open(entry.path()).is_ok_and(|directory| directory.try_lock().is_ok()) {
                let _ = wipe_and_remove(&entry.path());
            }
        }
        // It gets its name only once it is locked.
        let (new, path) = (parent.join(format!(".{name}")), parent.join(name));
        fs::DirBuilder::new().mode(0o700).create(&new)?;
        let lock = File::open(&new)?;
        lock.lock()?;
        fs::rename(new, &path)?;
        Ok(Self { path, _lock: lock, retired: BTreeMap::new(), writes: 0 })
    }

    /// The files are at `NAME/KEY` below it.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Updates each volume atomically. An old version stays until the second call after.
    pub fn write(&mut self, values: &Values, now: Timestamp) -> Result<(), String> {
        self.writes = self.writes.wrapping_add(1);
        for (name, payload) in &values.volumes {
            let directory = &self.path.join(name);
            fs::create_dir_all(directory).map_err(|error| error.to_string())?;
            let retired = &self.retired.remove(name).into_iter().collect();
            let written = AtomicWriter { files: &RealFiles, directory, group: None, retired }.write(
                payload,
                now,
                self.writes,
            );
            if let Written::Flipped { retired: Some(old) } = written.map_err(|error| error.to_string())? {
                self.retired.insert(name.clone(), old);
            }
        }
        Ok(())
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        if let Err(error) = wipe_and_remove(&self.path) {
            tracing::warn!(%error, "cannot remove {}", self.path.display());
        }
    }
}
