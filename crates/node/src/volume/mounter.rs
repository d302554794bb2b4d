//! Mounting behind a trait, so that tests need no privileges.

use std::io;
use std::path::{Path, PathBuf};

use super::holders::{Holder, holders_in};
use super::mount_table::MountTable;

/// `TMPFS_MAGIC` of statfs(2).
const TMPFS_MAGIC: u64 = 0x0102_1994;
/// `RAMFS_MAGIC` of statfs(2).
const RAMFS_MAGIC: u64 = 0x8584_58f6;

/// The mount operations that the node needs.
pub trait Mounter: Send + Sync {
    /// Mounts a tmpfs of at most `size` bytes at `path`.
    fn mount_tmpfs(&self, path: &Path, size: u64) -> io::Result<()>;
    /// Unmounts `path`. It fails with [`io::ErrorKind::ResourceBusy`] while a process uses the mount.
    fn unmount(&self, path: &Path) -> io::Result<()>;
    /// Unmounts `path` lazily: the mount disappears at once, and is freed when no process uses it any more.
    fn detach(&self, path: &Path) -> io::Result<()>;
    /// The processes that use a mount, as far as they can be found.
    fn holders(&self, path: &Path) -> Vec<Holder>;
    /// Whether `path` is on a tmpfs or ramfs.
    fn in_memory(&self, path: &Path) -> io::Result<bool>;
    /// Whether something is mounted exactly at `path`.
    fn is_mount_point(&self, path: &Path) -> io::Result<bool>;
    /// The mount points at and below `path`, including those that another mount hides.
    fn mount_points_below(&self, _path: &Path) -> io::Result<Vec<PathBuf>> {
        Ok(Vec::new())
    }
    /// Mounts the file or directory `source` at `target`.
    fn bind(&self, _source: &Path, _target: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Removes the `noexec` option from the tmpfs at `path`, so that programs on it can run.
    fn allow_execution(&self, _path: &Path) -> io::Result<()> {
        Ok(())
    }
}

/// The [`Mounter`] that calls the kernel.
#[derive(Debug, Clone, Copy, Default)]
pub struct RealMounter;

impl Mounter for RealMounter {
    fn mount_points_below(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        // The table has canonical paths. The end of `path` may be hidden, or closed to this user.
        let path = std::path::absolute(path)?;
        let resolve = |above: &Path| Some(above.canonicalize().ok()?.join(path.strip_prefix(above).ok()?));
        let canonical = path.ancestors().find_map(resolve).unwrap_or_else(|| path.clone());

        match MountTable::own() {
            Ok(table) => Ok(table.points_below(&canonical)),
            // A machine without /proc runs no containers.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    fn bind(&self, source: &Path, target: &Path) -> io::Result<()> {
        Ok(rustix::mount::mount_bind(source, target)?)
    }

    fn allow_execution(&self, path: &Path) -> io::Result<()> {
        use rustix::mount::{MountFlags, mount_remount};
        Ok(mount_remount(path, MountFlags::BIND | MountFlags::NOSUID | MountFlags::NODEV, "")?)
    }

    fn mount_tmpfs(&self, path: &Path, size: u64) -> io::Result<()> {
        use rustix::mount::{MountFlags, mount};
        let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
        let mount_with = |options: String| {
            let options = std::ffi::CString::new(options).map_err(io::Error::other)?;
            mount("tmpfs", path, "tmpfs", flags, Some(options.as_c_str())).map_err(io::Error::from)
        };
        // Kernels before Linux 6.4 reject `noswap`.
        mount_with(format!("size={size},mode=0750,noswap"))
            .or_else(|_| mount_with(format!("size={size},mode=0750")))
    }

    fn unmount(&self, path: &Path) -> io::Result<()> {
        use rustix::mount::{UnmountFlags, unmount};
        unmount(path, UnmountFlags::empty()).map_err(io::Error::from)
    }

    fn detach(&self, path: &Path) -> io::Result<()> {
        use rustix::mount::{UnmountFlags, unmount};
        unmount(path, UnmountFlags::DETACH).map_err(io::Error::from)
    }

    fn holders(&self, path: &Path) -> Vec<Holder> {
        use std::os::unix::fs::MetadataExt;
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let device = std::fs::symlink_metadata(&path)
            .ok()
            .map(|metadata| (rustix::fs::major(metadata.dev()), rustix::fs::minor(metadata.dev())));
        holders_in(Path::new("/proc"), &path, device)
    }

    fn in_memory(&self, path: &Path) -> io::Result<bool> {
        let kind = u64::try_from(rustix::fs::statfs(path)?.f_type).unwrap_or_default();
        Ok(matches!(kind, TMPFS_MAGIC | RAMFS_MAGIC))
    }

    fn is_mount_point(&self, path: &Path) -> io::Result<bool> {
        use std::os::unix::fs::MetadataExt;
        let here = std::fs::symlink_metadata(path)?;
        let above = std::fs::symlink_metadata(path.parent().unwrap_or(Path::new("/")))?;
        Ok(here.dev() != above.dev())
    }
}
