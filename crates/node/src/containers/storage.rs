//! A running pod's directories.
//!
//! | path below the root | medium | content |
//! |---|---|---|
//! | `pods/UID` | one tmpfs per pod | written volumes, subPath copies, mount points |
//! | `pods/UID/memory/VOLUME` | one tmpfs each | emptyDirs with `medium: Memory` |
//! | `scratch/UID/VOLUME` | disk | other emptyDirs |

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use crate::agent::{Agent, NodeConfig};
use crate::env::resources;
use crate::files::{blocking, tolerate_missing, wipe};
use crate::machine;
use crate::volume::source::{fs_group, mounted};
use crate::volume::tmpfs::POD_TMPFS_SIZE;

/// The name of the directory on a pod's tmpfs for the copies of files that containers mount by subPath.
pub(super) const COPIES: &str = "subpath-copies";

/// Mounts a tmpfs that only serves the checks at the node's start. Returns its path for [`remove_probe`].
pub(super) fn mount_probe(config: &NodeConfig) -> io::Result<PathBuf> {
    let path = config.root.join("mount-check");
    mount_once(config, &path, POD_TMPFS_SIZE)?;
    Ok(path)
}

pub(super) fn remove_probe(config: &NodeConfig, path: &Path) -> io::Result<()> {
    config.mounter.detach(path)?;
    fs::remove_dir(path)
}

/// Mounts a tmpfs of `size` bytes at `path`, unless one is already mounted there.
fn mount_once(config: &NodeConfig, path: &Path, size: u64) -> io::Result<()> {
    fs::create_dir_all(path)?;
    if config.mounter.is_mount_point(path)? && config.mounter.in_memory(path)? {
        return Ok(());
    }
    config.mounter.mount_tmpfs(path, size)
}

/// Mounts the pod's tmpfs and creates its emptyDirs, unless they exist.
pub(crate) fn prepare(agent: &Agent, uid: &str, pod: &Pod) -> io::Result<()> {
    let config = &agent.config;
    let directory = agent.pod_directory(uid);
    mount_once(config, &directory, POD_TMPFS_SIZE)?;

    // This file keeps later calls from resetting the modes of emptyDirs that containers already use.
    let marker = directory.join("ready");
    if marker.exists() {
        return Ok(());
    }

    // ConfigMaps often hold scripts.
    config.mounter.allow_execution(&directory)?;
    for volume in mounted(pod) {
        let Some((source, path)) = volume.empty_dir.as_ref().zip(empty_dir(agent, pod, &volume.name)) else {
            continue;
        };

        fs::create_dir_all(&path)?;
        let in_memory = path.starts_with(&directory);
        if in_memory {
            let size = source.size_limit.as_ref().and_then(|size| resources::number("memory", size));
            mount_once(config, &path, size.unwrap_or_else(machine::memory).unsigned_abs())?;
            config.mounter.allow_execution(&path)?;
        }

        std::os::unix::fs::chown(&path, None, fs_group(pod))?;
        // The kubelet leaves the sticky bit that a new tmpfs has.
        let default_mode = if in_memory { 0o1777 } else { 0o777 };
        let group_bits = if fs_group(pod).is_some() { 0o2770 } else { 0 };
        let mode = source.mode.map_or(default_mode, i32::unsigned_abs) | group_bits;
        fs::set_permissions(&path, fs::Permissions::from_mode(mode))?;
    }
    fs::write(marker, "")
}

/// The directory of the pod's volume `name`, if that is an emptyDir.
pub(super) fn empty_dir(agent: &Agent, pod: &Pod, name: &str) -> Option<PathBuf> {
    let source = mounted(pod).into_iter().find(|volume| volume.name == name)?.empty_dir.as_ref()?;
    Some(match source.medium.as_deref() {
        Some("Memory") => agent.pod_directory(&pod.uid()?).join("memory").join(name),
        _ => scratch(agent, &pod.uid()?).join(name),
    })
}

/// The directory on the disk that holds a pod's emptyDirs.
fn scratch(agent: &Agent, uid: &str) -> PathBuf {
    agent.config.root.join("scratch").join(uid)
}

/// Wipes the Secret files of a pod whose containers have stopped, and removes its volumes.
pub(crate) async fn release(agent: &Agent, uid: &str) -> Result<(), String> {
    let directory = agent.pod_directory(uid);
    let scratch = scratch(agent, uid);
    let mounter = agent.config.mounter.clone();

    let release = move || {
        if directory.exists() && mounter.is_mount_point(&directory)? {
            ["volumes", COPIES].iter().try_for_each(|name| tolerate_missing(wipe(&directory.join(name))))?;
            // This also detaches every mount below it.
            mounter.detach(&directory)?;
        }
        tolerate_missing(fs::remove_dir_all(scratch))
    };
    blocking(release).await.map_err(|error| error.to_string())
}

/// Removes the directory on which a pod's tmpfs was mounted. Whatever is in it is not the node's, and stays.
pub(crate) fn remove_mount_point(directory: &Path) -> io::Result<()> {
    match fs::remove_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => {
            tracing::warn!("{} holds files of another program and is kept", directory.display());
            Ok(())
        }
        removed => tolerate_missing(removed),
    }
}

pub(crate) fn logs_root(agent: &Agent) -> PathBuf {
    agent.config.file.pod_logs_dir.clone().unwrap_or_else(|| agent.config.root.join("logs"))
}

/// The directory of a pod's logs, which is named `NAMESPACE_NAME_UID` as in the kubelet.
pub(super) fn log_directory(agent: &Agent, pod: &Pod) -> PathBuf {
    let parts = [pod.namespace(), pod.metadata.name.clone(), pod.uid()];
    logs_root(agent).join(parts.map(Option::unwrap_or_default).join("_"))
}

pub(crate) fn log_file(agent: &Agent, pod: &Pod, container: &str, attempt: u64) -> PathBuf {
    log_directory(agent, pod).join(container).join(format!("{attempt}.log"))
}

/// Removes the log directories below `root` that belong to the pod with this UID.
pub(crate) fn remove_logs(root: &Path, uid: &str) -> io::Result<()> {
    let entries = fs::read_dir(root).into_iter().flatten().flatten();
    let mut own = entries.filter(|entry| entry.file_name().to_string_lossy().ends_with(&format!("_{uid}")));
    own.try_for_each(|entry| fs::remove_dir_all(entry.path()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_below_a_pods_mount_point_are_never_removed() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("uid");
        let file = directory.join("data");
        fs::create_dir(&directory).unwrap();
        fs::write(&file, "kept").unwrap();

        remove_mount_point(&directory).unwrap();
        assert_eq!(fs::read_to_string(&file).unwrap(), "kept");

        fs::remove_file(file).unwrap();
        for _ in 0..2 {
            remove_mount_point(&directory).unwrap();
            assert!(!directory.exists());
        }
    }
}
