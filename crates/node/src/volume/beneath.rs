//! Paths in a volume that a container can write to. The kernel resolves them inside the volume, and callers use
//! the descriptor, so that swapping in a symlink leads nowhere else (CVE-2017-1002101, CVE-2021-25741).

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use coffer_types::SecretBytes;
use rustix::fs::{Mode, OFlags, ResolveFlags};

/// How often the lookup of a path inside a volume is tried. A rename anywhere on the machine can interrupt one that
/// passes `..`.
const ATTEMPTS: usize = 16;

/// Opens `path` as an `O_PATH` descriptor, and fails if it leads out of the volume.
fn open(volume: &File, path: &Path) -> io::Result<File> {
    let rules = ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS;
    let mut attempts = (0..ATTEMPTS)
        .map(|_| rustix::fs::openat2(volume, path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), rules));
    match attempts.find(|opened| !matches!(opened, Err(rustix::io::Errno::AGAIN))) {
        Some(Err(rustix::io::Errno::XDEV)) | None => {
            Err(io::Error::other("the path leads out of the volume"))
        }
        Some(opened) => Ok(opened?.into()),
    }
}

/// Returns a path in `/proc` that names exactly the open file, even if its original path now leads elsewhere.
pub(crate) fn pinned(file: &File) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()))
}

/// Opens `path` inside `volume`, and creates missing directories with the volume's mode. It fails if a link leads out
/// of the volume.
pub(crate) fn open_or_create(volume: &Path, path: &Path) -> io::Result<File> {
    let volume = File::open(volume)?;
    let metadata = volume.metadata()?;

    let mut current = volume.try_clone()?;
    let mut walked = PathBuf::new();
    for name in path {
        walked.push(name);
        current = match open(&volume, &walked) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                rustix::fs::mkdirat(&current, name, Mode::from_raw_mode(metadata.mode()))?;
                let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
                let created = File::from(rustix::fs::openat(&current, name, flags, Mode::empty())?);
                created.set_permissions(metadata.permissions())?;
                created
            }
            opened => opened?,
        };
    }
    Ok(current)
}

/// Reads up to `limit` bytes of the regular file `path` inside `volume`. It fails if a link leads out of the volume.
pub(crate) fn read(volume: &Path, path: &Path, limit: u64) -> io::Result<SecretBytes> {
    let file = open(&File::open(volume)?, path)?;
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    let mut content = Vec::new();
    File::open(pinned(&file))?.take(limit).read_to_end(&mut content)?;
    Ok(content.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn symlinks_are_followed_only_inside_the_volume() {
        let outside = tempfile::tempdir().unwrap();
        let volume = outside.path().join("volume");
        std::fs::create_dir_all(volume.join("a")).unwrap();
        for (link, target) in
            [("inner", Path::new("a")), ("up", Path::new("..")), ("absolute", outside.path())]
        {
            std::os::unix::fs::symlink(target, volume.join(link)).unwrap();
            assert_eq!(open_or_create(&volume, &Path::new(link).join("new")).is_ok(), link == "inner");
        }
        assert!(volume.join("a/new").is_dir() && !outside.path().join("new").exists());
    }
}
