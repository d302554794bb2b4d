//! Checks that the container runtime sees the node's mounts.
//!
//! The runtime resolves the path of a volume in its own mount namespace. If the node's tmpfs is not there, it creates
//! an empty directory on the disk, gives that to the container, and reports no error.

use std::io;
use std::path::{Path, PathBuf};

use crate::volume::directory::DirectoryId;
use crate::volume::mount_table::MountTable;

/// The container runtime would not find the volumes that the node mounts.
#[derive(Debug, thiserror::Error)]
#[error("the container runtime cannot see the node's mounts in {}, so containers would get empty volumes", .0.display())]
#[non_exhaustive]
pub struct HiddenMounts(pub(super) PathBuf);

pub(super) enum Visibility {
    Visible,
    Hidden,
    /// The runtime's process cannot be inspected, for this reason.
    Unknown(String),
}

/// Whether the process that listens on `socket` sees the node's tmpfs at `mount_point`.
pub(super) async fn of(socket: &Path, mount_point: &Path) -> Visibility {
    inspect(socket, mount_point).await.unwrap_or_else(|error| Visibility::Unknown(error.to_string()))
}

async fn inspect(socket: &Path, mount_point: &Path) -> io::Result<Visibility> {
    let path = mount_point.canonicalize()?;
    let Some(runtime_root) = root_of_listener(socket).await? else {
        // The node or the runtime is in a container, so only propagation can carry a mount across.
        if !MountTable::own()?.is_shared(path.parent().unwrap_or(&path)) {
            return Ok(Visibility::Hidden);
        }
        return Ok(Visibility::Unknown("the runtime is in another PID namespace".to_owned()));
    };

    let own = DirectoryId::of(&path)?;
    match DirectoryId::of(&runtime_root.join(path.strip_prefix("/").unwrap_or(&path))) {
        Ok(seen) if seen == own => Ok(Visibility::Visible),
        Ok(_) => Ok(Visibility::Hidden),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Visibility::Hidden),
        Err(error) => Err(error),
    }
}

/// The root directory of the process that listens on `socket`; `None` if that is in another PID namespace.
async fn root_of_listener(socket: &Path) -> io::Result<Option<PathBuf>> {
    let listener = tokio::net::UnixStream::connect(socket).await?.peer_cred()?;
    let Some(pid) = listener.pid().filter(|pid| *pid != 0) else { return Ok(None) };

    let root = PathBuf::from(format!("/proc/{pid}/root"));
    // This fails if the process has ended, as one does that leaves its socket to a daemon.
    root.metadata()?;
    Ok(Some(root))
}
