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
use crate::env::limits::Budget;
use crate::files::{tolerate_missing, wipe_and_remove};
use crate::volume::atomic_writer::{AtomicWriter, DATA};
use crate::volume::directory::DirectoryId;
use crate::volume::payload::Payload;
use crate::volume::source::fs_group;
use crate::volume::sub_path::{self, clean};
use crate::volume::{beneath, nested};

impl Supervisor<'_> {
    /// The identities of the pod's written volumes. It fails if one has gone since it was written, because the runtime
    /// would mount an empty directory in its place, and copies for subPaths would be written to the disk.
    pub(super) fn directories(
        &self,
        volumes: &BTreeMap<String, Materialised>,
    ) -> Result<BTreeMap<String, DirectoryId>, String> {
        let unchanged = |(name, volume): (&String, &Materialised)| {
            let present = DirectoryId::of(volume.directory.as_ref()?).ok()?;
            (volume.id == Some(present)).then(|| (name.clone(), present))
        };
        let is_mounted = self.agent.config.mounter.is_mount_point(&self.directory()).unwrap_or(false);

        match volumes.iter().map(unchanged).collect() {
            Some(directories) if is_mounted => Ok(directories),
            _ => {
                self.handle.deliver.notify_one();
                Err("the pod's volumes were unmounted or removed, and are being set up again".to_owned())
            }
        }
    }

    /// Prepares the mounts of a container that is not running.
    pub(super) fn mounts(
        &self,
        container: &Container,
        environment: &Environment,
        volumes: &BTreeMap<String, Materialised>,
    ) -> Result<Vec<Mount>, String> {
        let (mut mounts, mut written) = (Vec::new(), Vec::new());
        for (index, mount) in container.volume_mounts.iter().flatten().enumerate() {
            let slot = format!("{}/{index}", container.name);
            let failed = |error: io::Error| {
                format!(
                    "failed to prepare subPath for volumeMount {:?} of container {:?}: {error}",
                    mount.name, container.name
                )
            };
            let made = volumes.get(&mount.name);
            let volume = made
                .and_then(|made| made.directory.clone())
                .or_else(|| storage::empty_dir(self.agent, &self.pod, &mount.name));
            let volume = volume.ok_or_else(|| {
                format!("cannot find volume {:?} to mount into container {:?}", mount.name, container.name)
            })?;
            let path = expanded_sub_path(mount, environment)?;
            let host = match made {
                _ if sub_path::of(mount).is_none() => volume,
                Some(made) => {
                    let newest = made.payload.as_ref().or(made.kept.as_ref());
                    let files = newest
                        .ok_or_else(|| made.failure.clone().unwrap_or_default())
                        .and_then(|files| sub_path::select(files, mount, &path))
                        .map_err(|error| format!("volume {:?}: {error}", mount.name))?;
                    self.copy(&slot, &files).map_err(failed)?.join(sub_path::in_version(&path))
                }
                None => self.bind(&slot, &volume, &clean(&path)).map_err(failed)?,
            };
            mounts.push(Mount {
                readonly: made.is_some() || mount.read_only == Some(true),
                propagation: i32::from(mount.mount_propagation.as_deref() == Some("HostToContainer")),
                ..self.mount(&mount.mount_path, &host)
            });
            written.extend(made.map(|_| index));
        }
        self.add_files(container, &mut mounts)
            .and_then(|()| written.iter().try_for_each(|index| create_mount_points(&mounts[*index], &mounts)))
            .map_err(|error| format!("cannot prepare the mounts: {error}"))?;
        Ok(mounts)
    }

    fn mount(&self, inside: &str, host: &Path) -> Mount {
        Mount {
            container_path: Path::new("/").join(inside).display().to_string(),
            host_path: host.display().to_string(),
            selinux_relabel: self.runtime.modules.selinux,
            ..Mount::default()
        }
    }

    fn copy(&self, slot: &str, files: &Payload) -> io::Result<PathBuf> {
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

    fn bind(&self, slot: &str, volume: &Path, path: &Path) -> io::Result<PathBuf> {
        let mounter = &self.agent.config.mounter;
        let source = beneath::open_or_create(volume, path)?;
        let target = self.directory().join("volume-subpaths").join(slot);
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
        let message = container.termination_message_path.as_deref().unwrap_or_default();
        for (inside, name, content, mode) in
            [("/etc/hosts", "hosts", self.hosts(), 0o644), (message, "message", String::new(), 0o666)]
        {
            if !inside.is_empty() && mounts.iter().all(|mount| mount.container_path != inside) {
                let path = directory.join(name);
                fs::write(&path, content)?;
                fs::set_permissions(&path, fs::Permissions::from_mode(mode))?;
                mounts.push(self.mount(inside, &path));
            }
        }
        Ok(())
    }

    pub(super) fn container_directory(&self, name: &str) -> PathBuf {
        self.directory().join("containers").join(name)
    }
}

/// The expanded subPath, or "". Errors do not show it, since it may come from a Secret.
fn expanded_sub_path(mount: &VolumeMount, environment: &Environment) -> Result<String, String> {
    let missing = RefCell::new(BTreeSet::new());
    let expanded = Budget::default().expand(mount.sub_path_expr.as_deref().unwrap_or_default(), |name| {
        let value = environment.get(name).filter(|value| !value.is_empty());
        missing.borrow_mut().extend(value.is_none().then(|| name.to_owned()));
        value
    })?;
    let missing: Vec<String> = missing.into_inner().into_iter().collect();
    if !missing.is_empty() {
        return Err(format!("missing value for {}", missing.join(", ")));
    }
    let path = mount.sub_path.clone().unwrap_or_default() + &String::from_utf8_lossy(expanded.expose());
    if !descends(&clean(&path)) {
        return Err(format!(
            "the subPath of volumeMount {:?} must be relative and must not contain '..'",
            mount.name
        ));
    }
    Ok(path)
}

fn descends(path: &Path) -> bool {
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

fn create_mount_point(path: &Path, directory: bool) -> io::Result<()> {
    fs::create_dir_all(path.parent().unwrap_or(path))?;
    match if directory { fs::create_dir(path) } else { fs::File::create_new(path).map(drop) } {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        created => created,
    }
}
