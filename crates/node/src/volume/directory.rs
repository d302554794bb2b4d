//! The directory of a written volume, which containers mount.

use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::{Deserialize, Serialize};

use super::atomic_writer::DATA;
use super::beneath;
use super::payload::{FileProjection, Payload};
use super::source::Source;

/// A volume's path on the pod's tmpfs.
#[derive(Clone)]
pub(crate) struct VolumeDirectory {
    pub(crate) path: PathBuf,
    /// An empty file that is created with the directory. Its absence shows that Coffer 0.1.1 or earlier created the
    /// directory.
    marker: PathBuf,
}

/// Distinguishes a directory from one that has replaced it at the same path.
/// The kernel reuses neither number while a container has the directory mounted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DirectoryId {
    pub(crate) device: u64,
    pub(crate) inode: u64,
}

impl DirectoryId {
    pub(crate) fn of(path: &Path) -> io::Result<Self> {
        let metadata = fs::metadata(path)?;
        Ok(Self { device: metadata.dev(), inode: metadata.ino() })
    }
}

impl VolumeDirectory {
    pub(crate) fn new(pod_directory: &Path, source: &Source) -> Self {
        Self {
            path: pod_directory.join("volumes").join(source.plugin).join(&source.name),
            marker: pod_directory.join("created").join(&source.name),
        }
    }

    /// Creates the directory unless it exists. Every user of a container can enter it, whatever the umask.
    pub(crate) fn create(&self) -> io::Result<()> {
        if !self.path.exists() {
            // The empty file comes first, so that a crash cannot leave a new directory that looks like one of Coffer
            // 0.1.1.
            fs::create_dir_all(self.marker.with_file_name(""))?;
            fs::write(&self.marker, "")?;
            fs::create_dir_all(&self.path)?;
        }
        fs::set_permissions(&self.path, fs::Permissions::from_mode(0o755))
    }

    /// Whether the directory was created by Coffer 0.1.1 or earlier, which recorded no [`DirectoryId`] on containers.
    pub(crate) fn is_inherited(&self) -> bool {
        self.path.exists() && !self.marker.exists()
    }

    /// Whether a version of the volume has been written and still exists.
    pub(crate) fn has_version(&self) -> bool {
        self.path.join(DATA).exists()
    }

    /// Reads the files of the current version.
    pub(crate) fn read(&self) -> io::Result<Payload> {
        let mut files = Payload::new();
        let mut directories = vec![PathBuf::new()];
        while let Some(directory) = directories.pop() {
            for entry in fs::read_dir(self.path.join(DATA).join(&directory))? {
                let entry = entry?;
                let path = directory.join(entry.file_name());
                let metadata = entry.metadata()?;
                if metadata.is_dir() {
                    directories.push(path);
                } else if metadata.is_file() {
                    let file = FileProjection {
                        content: beneath::read(&self.path, &Path::new(DATA).join(&path), metadata.len())?,
                        mode: metadata.mode() & 0o777,
                        owner: Some(metadata.uid()).filter(|uid| *uid != rustix::process::geteuid().as_raw()),
                    };
                    files.insert(path.to_string_lossy().into_owned(), file);
                }
            }
        }
        Ok(files)
    }
}
