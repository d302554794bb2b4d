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

/// The private directory of one `coffer run`, with a subdirectory for each Secret or ConfigMap that it delivers as
/// files. Dropping it wipes and removes the files.
pub struct Directory {
    path: PathBuf,
    /// The lock on the directory, which shows other runs that it is in use.
    _lock: File,
    /// The directory name of each volume's previous version, by volume. It is kept because readers may still be opening
    /// its files.
    retired: BTreeMap<String, String>,
    /// The number of writes so far, which makes the names of the versions unique.
    writes: u32,
}

impl Directory {
    /// Creates the directory in the first writable tmpfs among `candidates`, and removes the directories that killed
    /// runs left there.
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
        remove_abandoned(parent)?;

        // The directory gets its final name only once it is locked, so that no other run considers it abandoned.
        let new = parent.join(format!(".{name}"));
        let path = parent.join(name);
        fs::DirBuilder::new().mode(0o700).create(&new)?;
        let lock = File::open(&new)?;
        lock.lock()?;
        fs::rename(new, &path)?;
        Ok(Self { path, _lock: lock, retired: BTreeMap::new(), writes: 0 })
    }

    /// The directory's path. Each mounted value is the file `NAME/KEY` below it.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Updates each volume atomically. The files of a replaced version stay for their readers until the second call
    /// after this one.
    pub fn write(&mut self, values: &Values, now: Timestamp) -> Result<(), String> {
        self.writes = self.writes.wrapping_add(1);
        for (name, payload) in &values.volumes {
            let directory = &self.path.join(name);
            fs::create_dir_all(directory).map_err(|error| error.to_string())?;
            let retired = &self.retired.remove(name).into_iter().collect();
            let writer = AtomicWriter { files: &RealFiles, directory, group: None, retired };
            let written = writer.write(payload, now, self.writes);
            if let Written::Flipped { retired: Some(old) } = written.map_err(|error| error.to_string())? {
                self.retired.insert(name.clone(), old);
            }
        }
        Ok(())
    }
}

/// Wipes this user's directories in `parent` that no run has locked, which killed runs leave behind.
fn remove_abandoned(parent: &Path) -> io::Result<()> {
    let entries = fs::read_dir(parent)?.flatten();
    for entry in entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(PREFIX)) {
        let is_own = entry
            .metadata()
            .is_ok_and(|found| found.is_dir() && found.uid() == rustix::process::geteuid().as_raw());
        if is_own && File::open(entry.path()).is_ok_and(|directory| directory.try_lock().is_ok()) {
            let _ = wipe_and_remove(&entry.path());
        }
    }
    Ok(())
}

impl Drop for Directory {
    fn drop(&mut self) {
        if let Err(error) = wipe_and_remove(&self.path) {
            tracing::warn!(%error, "cannot remove {}", self.path.display());
        }
    }
}
