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
pub struct HiddenMounts(pub(super) PathBuf);

/// Whether the container runtime sees a tmpfs that the node has mounted.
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
    let listener = tokio::net::UnixStream::connect(socket).await?.peer_cred()?;

    // The kernel reports 0 for a process in another PID namespace.
    let Some(pid) = listener.pid().filter(|pid| *pid != 0) else {
        // The node is in a container, so only propagation can carry a mount to the runtime.
        if !MountTable::own()?.is_shared(path.parent().unwrap_or(&path)) {
            return Ok(Visibility::Hidden);
        }
        return Ok(Visibility::Unknown("the runtime is in another PID namespace".to_owned()));
    };

    let is_visible = process_sees(&Path::new("/proc").join(pid.to_string()), &path)?;
    Ok(if is_visible { Visibility::Visible } else { Visibility::Hidden })
}

/// Whether the process that has this directory in `/proc` finds the node's mount at the canonical `path`.
fn process_sees(process: &Path, path: &Path) -> io::Result<bool> {
    let root = process.join("root");
    if root.metadata().is_err() {
        // Without CAP_SYS_PTRACE only the table is readable, which does not show whether another mount hides ours.
        return Ok(MountTable::of(process)?.points_below(path).iter().any(|point| point == path));
    }

    let own = DirectoryId::of(path)?;
    match DirectoryId::of(&root.join(path.strip_prefix("/").unwrap_or(path))) {
        Ok(seen) => Ok(seen == own),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}
