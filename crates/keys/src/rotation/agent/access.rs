//! Preserves the owner and the permissions of a node's file when it is replaced. This is supported only on Linux.

use std::fs::{File, Metadata};
use std::io;
use std::path::Path;

/// The last change of a file or its attributes, in Unix time.
pub(super) fn changed_at(file: &Metadata) -> i64 {
    #[cfg(unix)]
    return std::os::unix::fs::MetadataExt::ctime(file);
    #[cfg(windows)]
    file.modified()
        .ok()
        .and_then(|time| coffer_types::time::Timestamp::try_from(time).ok())
        .map_or(0, |time| time.as_second())
}

/// Gives `file` the owner of `old`. If `file` will replace the file at `replaced`, it also gets that file's mode
/// and extended attributes. Otherwise it is a backup, and gets mode 0600.
#[cfg(target_os = "linux")]
pub(super) fn copy(old: &Metadata, replaced: Option<&Path>, file: &File) -> io::Result<()> {
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};

    let mode = if replaced.is_some() { old.mode() } else { 0o600 };

    // The API server may read the file as its owner or through its group. A group that the mode does not
    // distinguish from others need not be kept, and an unprivileged owner may be unable to keep it.
    let created = file.metadata()?;
    if created.uid() != old.uid() || created.gid() != old.gid() {
        let result = fchown(file, Some(old.uid()), Some(old.gid()));
        let group_has_own_access = (mode >> 3) & 0o7 != mode & 0o7;
        if created.uid() != old.uid() || group_has_own_access {
            result.map_err(|error| {
                let message = format!(
                    "cannot keep its owner {} and group {}: {error}; run the agent as that user and group, \
                     or with --escrow-only if another program owns the file",
                    old.uid(),
                    old.gid()
                );
                io::Error::new(error.kind(), message)
            })?;
        }
    }

    // The attributes come before the mode, because with an access control list the group bits set its mask.
    if let Some(path) = replaced {
        super::attributes::copy(path, file)?;
    }
    if file.metadata()?.mode() & 0o777 != mode & 0o777 {
        file.set_permissions(std::fs::Permissions::from_mode(mode & 0o777))?;
    }
    Ok(())
}

#[cfg(not(target_os = "linux"))]
pub(super) fn copy(_: &Metadata, _: Option<&Path>, _: &File) -> io::Result<()> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "that needs Linux"))
}
