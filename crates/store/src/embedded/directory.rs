//! The data directory of the embedded store: its permissions, its lock and its files.

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, Read, Write};
#[cfg(unix)]
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use super::error::OpenError;
use crate::kv::Revision;
use crate::platform::{DirBuilderExt, FileExt, OpenOptionsExt};

/// The name of the database file in the data directory.
pub const DATA_FILE: &str = "store.db";

/// A database file under construction. It is renamed to [`DATA_FILE`] when it is complete.
const NEW_FILE: &str = "store.db.new";

/// The file that reserves space for deletions on a full disk.
const RESERVE_FILE: &str = "store.reserve";

/// The last acknowledged revision. After a crash, the database cannot tell a damaged last commit from an
/// unfinished one, and discards both. This file is written after each commit and never synced, so it can lag
/// behind an intact database but never be ahead of it.
const REVISION_FILE: &str = "store.revision";

/// The lock file, which contains the ID of the process that holds the lock.
const LOCK_FILE: &str = "lock";

/// Only the owner may access the directory and its files.
const DIRECTORY_MODE: u32 = 0o700;
const FILE_MODE: u32 = 0o600;

/// A data directory, which this process has locked until the value is dropped.
#[derive(Debug)]
pub(crate) struct Directory {
    path: PathBuf,
    /// The open [`REVISION_FILE`].
    acknowledged: File,
    _lock: Lock,
}

/// Keeps other processes out of a directory until it is dropped. The operating system releases the lock when
/// the process ends, even if it is killed.
#[derive(Debug)]
pub struct Lock {
    file: File,
}

impl Drop for Lock {
    /// Closing is not enough: a child that another thread is starting shares the file until it runs its program.
    fn drop(&mut self) {
        let _closed_anyway = self.file.unlock();
    }
}

impl Lock {
    /// Takes the exclusive lock of an existing directory.
    ///
    /// # Errors
    /// [`OpenError::Locked`] if another process holds the lock, or the reason that the lock file cannot be
    /// used.
    pub fn take(directory: &Path) -> Result<Self, OpenError> {
        let path = directory.join(LOCK_FILE);
        let mut file = private_file(&path, false).map_err(|source| OpenError::io(&path, source))?;
        file.try_lock().map_err(|error| not_locked(directory, &file, error))?;
        // The process ID serves only another process's error message, so a failure to write it is ignored.
        let _ignored = file.set_len(0).and_then(|()| write!(file, "{}", std::process::id()));
        Ok(Self { file })
    }

    /// Takes a shared lock, which keeps servers out without writing anything. Returns `None` if there is no
    /// lock file, as in a copied directory.
    pub(crate) fn share(directory: &Path) -> Result<Option<Self>, OpenError> {
        let path = directory.join(LOCK_FILE);
        let file = match File::open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(source) => return Err(OpenError::Io { path, source }),
        };
        file.try_lock_shared().map_err(|error| not_locked(directory, &file, error))?;
        Ok(Some(Self { file }))
    }
}

fn not_locked(directory: &Path, mut file: &File, error: TryLockError) -> OpenError {
    match error {
        TryLockError::WouldBlock => {
            let mut text = String::new();
            let holder = file.read_to_string(&mut text).ok().and_then(|_| text.trim().parse().ok());
            OpenError::Locked { path: directory.to_owned(), holder }
        }
        TryLockError::Error(source) => OpenError::io(directory.join(LOCK_FILE), source),
    }
}

/// Fails if the data file, which ends at revision `found`, has lost writes: `directory` records that a later revision
/// was acknowledged to a client.
pub(crate) fn check_acknowledged(directory: &Path, found: Revision) -> Result<(), OpenError> {
    match acknowledged(directory) {
        Some(acknowledged) if found < acknowledged => {
            Err(OpenError::LostWrites { marker: directory.join(REVISION_FILE), found, acknowledged })
        }
        _ => Ok(()),
    }
}

fn acknowledged(directory: &Path) -> Option<Revision> {
    Some(Revision::from_be_bytes(fs::read(directory.join(REVISION_FILE)).ok()?.try_into().ok()?))
}

impl Directory {
    /// Creates the directory if it is missing, and locks it.
    pub(crate) fn open(path: &Path) -> Result<Self, OpenError> {
        DirBuilder::new()
            .recursive(true)
            .mode(DIRECTORY_MODE)
            .create(path)
            .map_err(|source| OpenError::io(path, source))?;
        // An existing directory may have been created with wider permissions.
        #[cfg(unix)]
        restrict_permissions(path, DIRECTORY_MODE)?;

        let lock = Lock::take(path)?;
        let marker = path.join(REVISION_FILE);
        let acknowledged = private_file(&marker, false).map_err(|source| OpenError::io(&marker, source))?;
        let directory = Self { path: path.to_owned(), acknowledged, _lock: lock };
        directory.discard_new();
        Ok(directory)
    }

    /// Records that `revision` is on stable storage, so that a later start can detect a data file that has lost it.
    pub(crate) fn record_acknowledged(&self, revision: Revision) {
        // A failure, as on a full disk, only leaves an older revision there.
        let _ = self.acknowledged.write_all_at(&revision.to_be_bytes(), 0);
    }

    /// Clears the acknowledged revision, because a restored store may be older.
    pub(crate) fn clear_acknowledged(&self) -> io::Result<()> {
        self.acknowledged.set_len(0)?;
        self.acknowledged.sync_all()
    }

    /// Fills a new file and renames it to the data file. On failure the data file is unchanged.
    /// The new name is durable only after [`Self::sync`].
    pub(crate) fn replace_data<T>(
        &self,
        fill: impl FnOnce(File) -> Result<T, OpenError>,
    ) -> Result<T, OpenError> {
        let new = self.path.join(NEW_FILE);
        let failed = |source| OpenError::io(&new, source);
        let filled = private_file(&new, true).map_err(failed).and_then(fill).and_then(|filled| {
            File::open(&new).and_then(|file| file.sync_all()).map_err(failed)?;
            fs::rename(&new, self.data_path()).map_err(failed)?;
            Ok(filled)
        });
        filled.inspect_err(|_| self.discard_new())
    }

    /// Removes an unfinished data file, which takes space and may contain old values.
    fn discard_new(&self) {
        let _absent = fs::remove_file(self.path.join(NEW_FILE));
    }

    /// Makes the names in the directory survive a power cut.
    pub(crate) fn sync(&self) -> Result<(), OpenError> {
        let synced = File::open(&self.path).and_then(|directory| directory.sync_all());
        synced.map_err(|source| OpenError::io(&self.path, source))
    }

    pub(crate) fn data_path(&self) -> PathBuf {
        self.path.join(DATA_FILE)
    }

    /// Opens or creates the file that reserves space for deletions.
    pub(crate) fn reserve_file(&self) -> Result<File, OpenError> {
        let path = self.path.join(RESERVE_FILE);
        private_file(&path, false).map_err(|source| OpenError::io(&path, source))
    }

    /// Opens the data file. If there is none, `initialise` fills a temporary file that then takes its name,
    /// so that the data file is never incomplete.
    pub(crate) fn data_file(
        &self,
        initialise: impl FnOnce(File) -> Result<(), OpenError>,
    ) -> Result<File, OpenError> {
        let path = self.data_path();
        if !path.try_exists().map_err(|source| OpenError::io(&path, source))? {
            // Both files are written only after the data file exists.
            let was_used = self.path.join(RESERVE_FILE).exists() || acknowledged(&self.path).is_some();
            if was_used {
                return Err(OpenError::Missing { path });
            }
            self.replace_data(initialise)?;
            self.sync()?;
        }

        let file = private_file(&path, false).map_err(|source| OpenError::io(&path, source))?;
        #[cfg(unix)]
        restrict_permissions(&path, FILE_MODE)?;
        Ok(file)
    }
}

/// Opens or creates a file that only its owner may access.
fn private_file(path: &Path, truncate: bool) -> io::Result<File> {
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(truncate)
        .mode(FILE_MODE)
        .open(path)?;

    // Maintenance by root must leave files that the server's user can open. Other users may not change owners.
    #[cfg(unix)]
    if let Ok(data) = fs::symlink_metadata(path.with_file_name(DATA_FILE))
        && fs::symlink_metadata(path).is_ok_and(|new| new.is_file() && new.len() == 0)
    {
        let _not_root = fchown(&file, Some(data.uid()), Some(data.gid()));
    }
    Ok(file)
}

/// Removes the permission bits that `mode` lacks, and adds none.
#[cfg(unix)]
fn restrict_permissions(path: &Path, mode: u32) -> Result<(), OpenError> {
    let present = fs::metadata(path).map_err(|source| OpenError::io(path, source))?.permissions().mode();
    if present & 0o777 & !mode == 0 {
        return Ok(());
    }
    fs::set_permissions(path, fs::Permissions::from_mode(present & mode))
        .map_err(|source| OpenError::io(path, source))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dropped_lock_is_free_although_a_child_still_shares_its_file() {
        let directory = tempfile::tempdir().unwrap();
        let lock = Lock::take(directory.path()).unwrap();
        let _inherited = lock.file.try_clone().unwrap();
        assert!(matches!(Lock::take(directory.path()), Err(OpenError::Locked { .. })));
        drop(lock);
        Lock::take(directory.path()).unwrap();
    }
}
