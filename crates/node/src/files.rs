//! The file system behind a trait, so that tests can simulate a crash at each step.

use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use coffer_types::SecretBytes;

/// The file operations with which the node writes volumes. Each method is one step, before which a test can simulate a
/// crash.
pub trait Files: Send + Sync {
    /// Creates a directory with exactly this mode, whatever the umask. Its parent must exist.
    fn make_dir(&self, path: &Path, mode: u32) -> io::Result<()>;
    /// Writes a file that does not exist yet, with exactly this mode.
    fn write_new(&self, path: &Path, content: &[u8], mode: u32) -> io::Result<()>;
    /// Creates a symbolic link at `path` that points to `target`.
    fn symlink(&self, target: &Path, path: &Path) -> io::Result<()>;
    /// Renames `from` to `to` atomically, replacing a file or link that is there.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file or a symbolic link.
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// Removes a directory and everything in it. A reader that has a file open keeps its content.
    fn remove_tree(&self, path: &Path) -> io::Result<()>;
    /// Returns the target of a symbolic link.
    fn read_link(&self, path: &Path) -> io::Result<PathBuf>;
    /// Whether the file at `path` holds exactly `content`.
    fn holds(&self, path: &Path, content: &[u8]) -> io::Result<bool>;
    /// Returns the sorted names in a directory, each with whether it is a directory. Links are not followed.
    fn list(&self, path: &Path) -> io::Result<Vec<(String, bool)>>;
    /// Reads the whole content of a file.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;
    /// Changes the owner of a file or of a link itself, never of the link's target.
    fn set_owner(&self, path: &Path, owner: u32) -> io::Result<()>;
    /// Changes the group of a file, directory or link (not its target), and adds the permissions that
    /// `fsGroup` requires.
    fn set_group(&self, path: &Path, group: u32, is_dir: bool) -> io::Result<()>;
}

/// The real file system.
#[derive(Debug, Clone, Copy, Default)]
pub struct RealFiles;

impl Files for RealFiles {
    fn make_dir(&self, path: &Path, mode: u32) -> io::Result<()> {
        std::fs::DirBuilder::new().mode(mode).create(path)?;
        // The umask may have removed bits.
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode))
    }

    fn write_new(&self, path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
        use std::io::Write;
        // The file is private until its content is complete and its mode is set.
        let mut file = std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
        file.write_all(content)?;
        file.set_permissions(std::fs::Permissions::from_mode(mode))
    }

    fn symlink(&self, target: &Path, path: &Path) -> io::Result<()> {
        std::os::unix::fs::symlink(target, path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        std::fs::rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        std::fs::remove_file(path)
    }

    fn remove_tree(&self, path: &Path) -> io::Result<()> {
        std::fs::remove_dir_all(path)
    }

    fn read_link(&self, path: &Path) -> io::Result<PathBuf> {
        std::fs::read_link(path)
    }

    fn holds(&self, path: &Path, content: &[u8]) -> io::Result<bool> {
        if std::fs::symlink_metadata(path)?.len() != content.len() as u64 {
            return Ok(false);
        }
        let found = SecretBytes::new(std::fs::read(path)?);
        Ok(found.expose() == content)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<(String, bool)>> {
        let mut names = Vec::new();
        for entry in std::fs::read_dir(path)? {
            let entry = entry?;
            let is_dir = entry.file_type()?.is_dir();
            names.push((entry.file_name().to_string_lossy().into_owned(), is_dir));
        }
        names.sort();
        Ok(names)
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        std::fs::read(path)
    }

    fn set_owner(&self, path: &Path, owner: u32) -> io::Result<()> {
        std::os::unix::fs::lchown(path, Some(owner), None)
    }

    fn set_group(&self, path: &Path, group: u32, is_dir: bool) -> io::Result<()> {
        std::os::unix::fs::lchown(path, None, Some(group))?;
        let metadata = std::fs::symlink_metadata(path)?;
        if metadata.is_symlink() {
            return Ok(());
        }

        // The volume is read-only, so the group may only read. Directories are also searchable and pass their group on.
        let group_bits = if is_dir { 0o2550 } else { 0o440 };
        let mode = metadata.permissions().mode() | group_bits;
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode & 0o7777))
    }
}

/// Runs file operations on a thread that may block.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work)
        .await
        .unwrap_or_else(|_| Err(io::Error::other("a file operation stopped")))
}

/// Treats a file that does not exist as removed.
pub(crate) fn tolerate_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// Replaces a JSON file in one step. Only the node's user can read the new file.
pub(crate) fn replace_json(files: &dyn Files, path: &Path, value: &impl serde::Serialize) -> io::Result<()> {
    let next = path.with_added_extension("next");
    tolerate_missing(files.remove_file(&next))?;
    files.write_new(&next, &serde_json::to_vec(value)?, 0o600)?;
    files.rename(&next, path)
}

/// Removes a directory after overwriting every file in it with zeros, which on a tmpfs clears the memory itself.
/// Use it only for files that nobody needs any more, because a reader that has one open loses its content.
pub(crate) fn wipe_and_remove(path: &Path) -> io::Result<()> {
    match wipe(path).and_then(|()| std::fs::remove_dir_all(path)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        done => done,
    }
}

/// Overwrites every file below a directory with zeros and truncates it. Links are not followed.
/// It continues after a file that cannot be wiped, and returns the first failure.
pub(crate) fn wipe(path: &Path) -> io::Result<()> {
    let mut first_failure = Ok(());
    for entry in std::fs::read_dir(path)? {
        let wiped = entry.and_then(|entry| {
            let kind = entry.file_type()?;
            if kind.is_dir() {
                wipe(&entry.path())
            } else if kind.is_file() {
                wipe_file(&entry.path())
            } else {
                Ok(())
            }
        });
        first_failure = first_failure.and(wiped);
    }
    first_failure
}

fn wipe_file(path: &Path) -> io::Result<()> {
    use std::io::Write;
    let metadata = std::fs::symlink_metadata(path)?;
    if metadata.permissions().mode() & 0o200 == 0 {
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600))?;
    }

    // If a link has replaced the file meanwhile, it must not be followed.
    let flags = rustix::fs::OFlags::NOFOLLOW.bits().cast_signed();
    let mut file = std::fs::OpenOptions::new().write(true).custom_flags(flags).open(path)?;

    let zeros = [0_u8; 4096];
    let mut left = metadata.len();
    while left > 0 {
        let step = left.min(zeros.len() as u64);
        file.write_all(&zeros[..usize::try_from(step).unwrap_or(zeros.len())])?;
        left -= step;
    }
    // Truncation also takes the content from a process that has the file open or mapped.
    file.set_len(0)
}
