//! A container's mounts.
//!
//! A subPath of a written volume is a copy on the pod's tmpfs, so it stays whole when the volume is updated.
//! A subPath of an emptyDir is a bind mount of a descriptor that was opened inside the volume.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};
use std::{fs, io};

use k8s_openapi::api::core::v1::{Container, VolumeMount};

use super::storage;
use super::supervisor::Supervisor;
use crate::agent::materialised::Materialised;
use crate::cri::messages::Mount;
use crate::env::Environment;
use crate::env::limits::{Budget, BudgetExceeded};
use crate::files::{tolerate_missing, wipe_and_remove};
use crate::volume::atomic_writer::{AtomicWriter, DATA};
use crate::volume::directory::DirectoryId;
use crate::volume::payload::Payload;
use crate::volume::source::fs_group;
use crate::volume::sub_path::{self, clean};
use crate::volume::{beneath, nested};

/// Why the mounts of a container cannot be prepared.
/// No message shows an expanded subPath, which may come from a Secret.
#[derive(Debug, thiserror::Error)]
pub(super) enum MountError {
    #[error("the pod's volumes were unmounted or removed, and are being set up again")]
    VolumesGone,
    #[error("cannot find volume {volume:?} to mount into container {container:?}")]
    UnknownVolume { volume: String, container: String },
    #[error("volume {volume:?}: {cause}")]
    NoFiles { volume: String, cause: String },
    #[error("failed to prepare subPath for volumeMount {volume:?} of container {container:?}: {cause}")]
    SubPath { volume: String, container: String, cause: io::Error },
    #[error("the subPath of volumeMount {0:?} must be relative and must not contain '..'")]
    SubPathEscapes(String),
    #[error("missing value for {}", .0.join(", "))]
    MissingVariables(Vec<String>),
    #[error(transparent)]
    Expansion(#[from] BudgetExceeded),
    #[error("cannot prepare the mounts: {0}")]
    Files(io::Error),
}

impl Supervisor<'_> {
    /// Returns the device and inode of each volume directory that the node has written for the pod. It fails if one has
    /// gone since it was written, because the runtime would mount an empty directory in its place, and copies for
    /// subPaths would be written to the disk.
    pub(super) fn directories(
        &self,
        volumes: &BTreeMap<String, Materialised>,
    ) -> Result<BTreeMap<String, DirectoryId>, MountError> {
        let unchanged = |(name, volume): (&String, &Materialised)| {
            let present = DirectoryId::of(volume.directory.as_ref()?).ok()?;
            (volume.id == Some(present)).then(|| (name.clone(), present))
        };
        let is_mounted = self.agent.config.mounter.is_mount_point(&self.directory()).unwrap_or(false);

        match volumes.iter().map(unchanged).collect() {
            Some(directories) if is_mounted => Ok(directories),
            _ => {
                self.handle.deliver.notify_one();
                Err(MountError::VolumesGone)
            }
        }
    }

    /// Prepares the mounts of a container that is not running.
    pub(super) fn mounts(
        &self,
        container: &Container,
        environment: &Environment,
        volumes: &BTreeMap<String, Materialised>,
    ) -> Result<Vec<Mount>, MountError> {
        let mut mounts = Vec::new();
        let mut of_written_volumes = Vec::new();
        for (index, mount) in container.volume_mounts.iter().flatten().enumerate() {
            let written = volumes.get(&mount.name);
            let host_path = self.host_path(container, index, mount, environment, written)?;
            mounts.push(Mount {
                readonly: written.is_some() || mount.read_only == Some(true),
                propagation: i32::from(mount.mount_propagation.as_deref() == Some("HostToContainer")),
                ..self.mount(&mount.mount_path, &host_path)
            });
            if written.is_some() {
                of_written_volumes.push(index);
            }
        }

        self.add_files(container, &mut mounts).map_err(MountError::Files)?;
        for index in of_written_volumes {
            create_mount_points(&mounts[index], &mounts).map_err(MountError::Files)?;
        }
        Ok(mounts)
    }

    /// Returns the path on the node that the container's mount number `index` binds, after preparing its subPath.
    /// `written` is the volume if the node writes its files, and `None` for an emptyDir.
    fn host_path(
        &self,
        container: &Container,
        index: usize,
        mount: &VolumeMount,
        environment: &Environment,
        written: Option<&Materialised>,
    ) -> Result<PathBuf, MountError> {
        let volume = written
            .and_then(|written| written.directory.clone())
            .or_else(|| storage::empty_dir(self.agent, &self.pod, &mount.name))
            .ok_or_else(|| MountError::UnknownVolume {
                volume: mount.name.clone(),
                container: container.name.clone(),
            })?;
        let path = expanded_sub_path(mount, environment)?;
        if sub_path::of(mount).is_none() {
            return Ok(volume);
        }

        let slot = format!("{}/{index}", container.name);
        let failed = |cause| MountError::SubPath {
            volume: mount.name.clone(),
            container: container.name.clone(),
            cause,
        };
        let Some(written) = written else {
            return self.bind_sub_path(&slot, &volume, &clean(&path)).map_err(failed);
        };

        // The subPath is a copy of the volume's newest files, or of its earlier ones if the last update has failed.
        let newest = written.payload().or_else(|failure| written.kept().ok_or(failure));
        let files = newest
            .and_then(|files| sub_path::select(files, mount, &path))
            .map_err(|cause| MountError::NoFiles { volume: mount.name.clone(), cause })?;
        let copy = self.copy_sub_path(&slot, &files).map_err(failed)?;
        Ok(copy.join(sub_path::in_version(&path)))
    }

    fn mount(&self, inside: &str, host: &Path) -> Mount {
        Mount {
            container_path: Path::new("/").join(inside).display().to_string(),
            host_path: host.display().to_string(),
            selinux_relabel: self.runtime.modules.selinux,
            ..Mount::default()
        }
    }

    /// Copies the files that a subPath selects, so that updates of the volume do not affect them, and returns their
    /// directory. `slot` names the mount as `CONTAINER/INDEX`.
    fn copy_sub_path(&self, slot: &str, files: &Payload) -> io::Result<PathBuf> {
        let directory = self.directory().join(storage::COPIES).join(slot);
        wipe_and_remove(&directory)?;
        fs::create_dir_all(&directory)?;

        let config = &self.agent.config;
        AtomicWriter {
            files: &*config.files,
            directory: &directory,
            group: fs_group(&self.pod),
            retired: &BTreeSet::new(),
        }
        .write(files, config.clock.now(), 0)
        .map_err(io::Error::other)?;
        Ok(directory.join(DATA))
    }

    /// Bind-mounts the subPath `path` of an emptyDir, and returns the mount point. `slot` names the mount as
    /// `CONTAINER/INDEX`.
    fn bind_sub_path(&self, slot: &str, volume: &Path, path: &Path) -> io::Result<PathBuf> {
        let mounter = &self.agent.config.mounter;
        let source = beneath::open_or_create(volume, path)?;
        let target = self.directory().join("volume-subpaths").join(slot);

        // An earlier run of the container may have left its mount.
        if target.exists() && mounter.is_mount_point(&target)? {
            mounter.detach(&target)?;
        }
        tolerate_missing(fs::remove_file(&target).or_else(|_| fs::remove_dir(&target)))?;

        create_mount_point(&target, source.metadata()?.is_dir())?;
        mounter.bind(&beneath::pinned(&source), &target)?;
        Ok(target)
    }

    /// Adds `/etc/hosts` and the termination message file, unless the container mounts something there.
    fn add_files(&self, container: &Container, mounts: &mut Vec<Mount>) -> io::Result<()> {
        let directory = self.container_directory(&container.name);
        tolerate_missing(fs::remove_dir_all(&directory))?;
        fs::create_dir_all(&directory)?;

        let message_path = container.termination_message_path.as_deref().unwrap_or_default();
        let files =
            [("/etc/hosts", "hosts", self.hosts(), 0o644), (message_path, "message", String::new(), 0o666)];
        for (inside, name, content, mode) in files {
            let is_mounted = mounts.iter().any(|mount| mount.container_path == inside);
            if !inside.is_empty() && !is_mounted {
                let path = directory.join(name);
                fs::write(&path, content)?;
                fs::set_permissions(&path, fs::Permissions::from_mode(mode))?;
                mounts.push(self.mount(inside, &path));
            }
        }
        Ok(())
    }

    /// The directory that holds a container's hosts file and termination message.
    pub(super) fn container_directory(&self, name: &str) -> PathBuf {
        self.directory().join("containers").join(name)
    }
}

/// Returns the mount's `subPath` or its expanded `subPathExpr`; the result is empty if it has neither.
fn expanded_sub_path(mount: &VolumeMount, environment: &Environment) -> Result<String, MountError> {
    let missing = RefCell::new(BTreeSet::new());
    let expanded = Budget::default().expand(mount.sub_path_expr.as_deref().unwrap_or_default(), |name| {
        let value = environment.get(name).filter(|value| !value.is_empty());
        if value.is_none() {
            missing.borrow_mut().insert(name.to_owned());
        }
        value
    })?;
    let missing = missing.into_inner();
    if !missing.is_empty() {
        return Err(MountError::MissingVariables(missing.into_iter().collect()));
    }

    let path = mount.sub_path.clone().unwrap_or_default() + &String::from_utf8_lossy(expanded.expose());
    if !stays_in_volume(&clean(&path)) {
        return Err(MountError::SubPathEscapes(mount.name.clone()));
    }
    Ok(path)
}

fn stays_in_volume(path: &Path) -> bool {
    path.components().all(|part| matches!(part, Component::Normal(_)))
}

/// Creates the mount points inside a read-only volume, where the runtime cannot.
fn create_mount_points(outer: &Mount, mounts: &[Mount]) -> io::Result<()> {
    for inner in mounts {
        if let Some(rest) = nested::relative(inner.container_path.as_ref(), outer.container_path.as_ref()) {
            // A privileged container can make the volume writable and leave symlinks in it.
            let volume = Path::new(&outer.host_path);
            let parent = beneath::open_or_create(volume, rest.parent().unwrap_or(&rest))?;
            let point = beneath::pinned(&parent).join(rest.file_name().unwrap_or_default());
            create_mount_point(&point, Path::new(&inner.host_path).is_dir())?;
        }
    }
    Ok(())
}

fn create_mount_point(path: &Path, is_directory: bool) -> io::Result<()> {
    fs::create_dir_all(path.parent().unwrap_or(path))?;
    let created = if is_directory { fs::create_dir(path) } else { fs::File::create_new(path).map(drop) };
    match created {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        created => created,
    }
}
