//! The errors of opening an embedded store. Each names the file or directory concerned.

use std::io;
use std::path::PathBuf;

/// Why a data directory could not be opened, or a snapshot could not be restored into it.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process has locked the data directory.
    #[error(
        "the data directory {path} is in use by {}; stop that process or choose another directory",
        holder.map_or_else(|| "another process".to_owned(), |process| format!("process {process}"))
    )]
    Locked {
        /// The data directory.
        path: PathBuf,
        /// The ID of the process that holds the lock, if the lock file records it.
        holder: Option<u32>,
    },
    /// The path, or one of its parents, is not a directory.
    #[error("{path} is not a directory; choose another data directory")]
    NotADirectory {
        /// The requested data directory.
        path: PathBuf,
    },
    /// The process lacks write permission, or the file system is read-only.
    #[error("cannot write to {path}: {source}; give this user write access or choose another data directory")]
    NotWritable {
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The disk is full.
    #[error("no space left for {path}: {source}; free some space and start again")]
    NoSpace {
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The file is not a store, or was damaged.
    #[error(
        "{path} is not a readable store: {reason}; move its directory away, then run: coffer snapshot restore"
    )]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// The directory has been used, but its data file is gone.
    #[error(
        "{path} is missing although its directory has been used; run `coffer snapshot restore`, or remove the \
         directory to start empty"
    )]
    Missing {
        /// The data file.
        path: PathBuf,
    },
    /// The data file lacks writes that were acknowledged.
    #[error(
        "the store ends at revision {found}, but revision {acknowledged} was acknowledged: it is damaged or an \
         older copy; restore a snapshot, or remove {marker} to accept the loss"
    )]
    LostWrites {
        /// The file that records the acknowledged revision.
        marker: PathBuf,
        /// The revision of the data file.
        found: i64,
        /// The last acknowledged revision.
        acknowledged: i64,
    },
    /// A restore would overwrite a store.
    #[error("{path} already exists; move it away, or restore into another directory")]
    Exists {
        /// The data file.
        path: PathBuf,
    },
    /// A later version of the program wrote the file.
    #[error("{path} has format {found}, and this version reads up to {known}; use the version that wrote it")]
    NewerFormat {
        /// The file.
        path: PathBuf,
        /// Its format.
        found: u64,
        /// The newest format known here.
        known: u64,
    },
    /// Any other I/O error.
    #[error("cannot open {path}: {source}")]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
}

impl OpenError {
    /// Classifies an I/O error on `path`.
    pub(crate) fn io(path: impl Into<PathBuf>, source: io::Error) -> Self {
        let path = path.into();
        match source.kind() {
            io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
                Self::NotWritable { path, source }
            }
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::NoSpace { path, source },
            io::ErrorKind::NotADirectory | io::ErrorKind::AlreadyExists => Self::NotADirectory { path },
            _ => Self::Io { path, source },
        }
    }
}
