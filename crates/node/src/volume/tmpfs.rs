//! Chooses and clears the directory of the node's volumes, which is always on a tmpfs and never on a disk.

use std::io;
use std::path::{Path, PathBuf};

use coffer_types::time::Clock;

use super::mounter::Mounter;
use super::unmount::{self, Detached};

/// The directory of this node's volumes, which is chosen once at the start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Place {
    /// The node's root directory, on which a tmpfs is mounted.
    Mounted(PathBuf),
    /// A directory inside an existing tmpfs, which is not a mount of its own.
    Existing(PathBuf),
}

impl Place {
    /// The directory that contains all volumes.
    pub fn directory(&self) -> &Path {
        match self {
            Self::Mounted(path) | Self::Existing(path) => path,
        }
    }

    /// Describes the location for a pod's status, in words that continue "secret volumes are".
    pub fn describe(&self) -> String {
        match self {
            Self::Mounted(path) => format!("on a tmpfs mounted at {}", path.display()),
            Self::Existing(path) => format!(
                "in {}, a directory of an existing tmpfs, because this process may not mount one",
                path.display()
            ),
        }
    }
}

/// The node has no tmpfs that it can use for volumes, so it does not start.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct NoMemory(NoMemoryCause);

#[derive(Debug, thiserror::Error)]
enum NoMemoryCause {
    #[error(
        "no tmpfs for secret volumes: mounting one at {} failed ({mount}), and none of {} is a directory on a tmpfs; \
         run with the right to mount (CAP_SYS_ADMIN) or name a directory on a tmpfs with --root-dir",
        root.display(),
        candidates.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(", ")
    )]
    NoTmpfs { root: PathBuf, mount: String, candidates: Vec<PathBuf> },
    /// The message of an [`InUse`].
    /// That type can hold an I/O error, which would keep [`NoMemory`] from being `UnwindSafe`.
    #[error("{0}")]
    InUse(String),
}

/// Why a node without a container runtime must neither mount over its root directory nor wipe it: containers from an
/// earlier run may still use volumes there.
#[derive(Debug, thiserror::Error)]
pub enum InUse {
    /// A node with a runtime has left this mount point of a pod.
    #[error("containers may still use the volumes that are mounted at {}", .0.display())]
    Mounted(PathBuf),
    /// The mounts could not be listed.
    #[error("cannot list the mounts: {0}")]
    Unknown(io::Error),
}

/// Checks that no container may still use a volume below `root`. A node with a runtime mounts a tmpfs for each pod, so
/// any such mount is an error.
pub fn check_unused(mounter: &dyn Mounter, root: &Path) -> Result<(), InUse> {
    let pods = root.join(PODS);
    let points = mounter.mount_points_below(&pods).map_err(InUse::Unknown)?;
    // An administrator may have given the directory of all pods a file system of its own.
    match points.into_iter().find(|point| !point.ends_with(PODS)) {
        Some(point) => Err(InUse::Mounted(point)),
        None => Ok(()),
    }
}

/// The size limit in bytes of the tmpfs that all pods share on a node without a runtime.
pub(crate) const TMPFS_SIZE: u64 = 512 * 1024 * 1024;

/// The limit on the current files of one pod's volumes, in bytes.
const POD_FILES_LIMIT: u64 = 32 * 1024 * 1024;
/// How many old versions of a volume stay for slow readers while a new one is written.
pub(crate) const RETIRED_VERSIONS: usize = 2;
/// The size of a pod's own tmpfs: the old versions, the current one, the next one, and subPath copies.
pub(crate) const POD_TMPFS_SIZE: u64 = POD_FILES_LIMIT * (RETIRED_VERSIONS as u64 + 3);

/// The current files of a pod's volumes would exceed [`POD_FILES_LIMIT`].
#[derive(Debug, thiserror::Error)]
#[error("the pod's volumes exceed their limit of {} MiB", POD_FILES_LIMIT >> 20)]
pub(crate) struct PodTooLarge;

/// Checks that a pod's volume files of this total size are within the limit.
pub(crate) fn check_pod_size(bytes: u64) -> Result<(), PodTooLarge> {
    if POD_FILES_LIMIT < bytes {
        return Err(PodTooLarge);
    }
    Ok(())
}

/// Chooses the directory for volumes. It is `root` if that is on a tmpfs or one can be mounted there, and otherwise a
/// directory in the first usable tmpfs among `candidates`, such as the user's runtime directory and /dev/shm.
/// It never falls back to a disk, and fails if containers [may use `root`](check_unused).
pub fn choose(
    mounter: &dyn Mounter,
    root: &Path,
    candidates: &[PathBuf],
    instance: &str,
) -> Result<Place, NoMemory> {
    check_unused(mounter, root).map_err(|in_use| NoMemory(NoMemoryCause::InUse(in_use.to_string())))?;

    let mounted = match private_directory(root) {
        Err(error) => Err(error),
        Ok(()) if mounter.in_memory(root).unwrap_or(false) => {
            let is_mount_point = mounter.is_mount_point(root).unwrap_or(false);
            return Ok(if is_mount_point {
                Place::Mounted(root.to_owned())
            } else {
                Place::Existing(root.to_owned())
            });
        }
        Ok(()) => mounter.mount_tmpfs(root, TMPFS_SIZE),
    };
    let mount_error = match mounted {
        Ok(()) => return Ok(Place::Mounted(root.to_owned())),
        Err(error) => error.to_string(),
    };

    for candidate in candidates {
        if mounter.in_memory(candidate).unwrap_or(false) {
            let directory = candidate.join(directory_name(instance));
            if private_directory(&directory).is_ok() && mounter.in_memory(&directory).unwrap_or(false) {
                return Ok(Place::Existing(directory));
            }
        }
    }
    Err(NoMemory(NoMemoryCause::NoTmpfs {
        root: root.to_owned(),
        mount: mount_error,
        candidates: candidates.to_vec(),
    }))
}

/// Wipes the volumes of a node that will not be restarted, both below `root` and in the directories that [`choose`]
/// could have chosen instead, and unmounts `root`. If the mount stays busy, it is detached and described in the result.
/// It leaves `root` alone and fails if containers [may use it](check_unused).
pub async fn clear(
    mounter: &dyn Mounter,
    clock: &dyn Clock,
    root: &Path,
    candidates: &[PathBuf],
    instance: &str,
) -> io::Result<Option<Detached>> {
    for candidate in candidates {
        crate::files::wipe_and_remove(&candidate.join(directory_name(instance)))?;
    }
    if !root.exists() {
        return Ok(None);
    }

    check_unused(mounter, root).map_err(io::Error::other)?;
    crate::files::wipe_and_remove(&root.join(PODS))?;

    if !mounter.is_mount_point(root)? {
        return Ok(None);
    }
    unmount::unmount(mounter, clock, root).await
}

/// The name of the directory that contains one directory per pod, as in the kubelet.
pub const PODS: &str = "pods";

fn directory_name(instance: &str) -> String {
    format!("coffer-node-{instance}")
}

/// Creates a directory that other users cannot enter.
/// An existing one must belong to this user, and is closed to others.
pub(crate) fn private_directory(path: &Path) -> io::Result<()> {
    use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
    std::fs::DirBuilder::new().recursive(true).mode(0o750).create(path)?;

    let metadata = std::fs::symlink_metadata(path)?;
    if !metadata.is_dir() || metadata.uid() != rustix::process::geteuid().as_raw() {
        return Err(io::Error::new(
            io::ErrorKind::PermissionDenied,
            format!("{} is not a directory of this user", path.display()),
        ));
    }
    if metadata.permissions().mode() & 0o007 != 0 {
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o750))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::holders::Holder;
    use super::*;
    use std::sync::Mutex;

    /// A mounter that mounts only if it `may_mount`, and treats every path that contains `shm` as a tmpfs.
    struct FakeMounter {
        may_mount: bool,
        mounted: Mutex<Vec<PathBuf>>,
    }

    impl Mounter for FakeMounter {
        fn mount_tmpfs(&self, path: &Path, _: u64) -> io::Result<()> {
            if !self.may_mount {
                return Err(io::Error::from_raw_os_error(1));
            }
            self.mounted.lock().expect("no panic").push(path.to_owned());
            Ok(())
        }

        fn unmount(&self, _: &Path) -> io::Result<()> {
            Ok(())
        }

        fn detach(&self, _: &Path) -> io::Result<()> {
            Ok(())
        }

        fn holders(&self, _: &Path) -> Vec<Holder> {
            Vec::new()
        }

        fn in_memory(&self, path: &Path) -> io::Result<bool> {
            Ok(path.to_string_lossy().contains("shm"))
        }

        fn is_mount_point(&self, path: &Path) -> io::Result<bool> {
            Ok(path.ends_with("shm"))
        }

        fn mount_points_below(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
            let mounted = self.mounted.lock().expect("no panic");
            Ok(mounted.iter().filter(|point| point.starts_with(path)).cloned().collect())
        }
    }

    /// Returns the chosen directory, relative to a temporary one, and the number of mounts that choosing it
    /// has created.
    fn place(may_mount: bool, root: &str, candidate: &str) -> Result<(Place, usize), NoMemory> {
        let base = tempfile::tempdir().expect("a directory");
        let candidate = base.path().join(candidate);
        std::fs::create_dir_all(&candidate).expect("made");
        let fake = FakeMounter { may_mount, mounted: Mutex::default() };
        let place = choose(&fake, &base.path().join(root), &[candidate], "n1")?;

        let strip = |path: &Path| path.strip_prefix(base.path()).expect("below").to_owned();
        let mounts = fake.mounted.lock().expect("no panic").len();
        let relative = match &place {
            Place::Mounted(path) => Place::Mounted(strip(path)),
            Place::Existing(path) => Place::Existing(strip(path)),
        };
        Ok((relative, mounts))
    }

    #[test]
    fn a_disk_is_never_chosen() {
        assert_eq!(place(true, "root", "shm").expect("a place"), (Place::Mounted("root".into()), 1));
        assert_eq!(
            place(false, "root", "shm").expect("a place"),
            (Place::Existing("shm/coffer-node-n1".into()), 0)
        );
        assert_eq!(place(false, "shm/x", "no").expect("a place"), (Place::Existing("shm/x".into()), 0));
        assert_eq!(place(true, "shm", "no").expect("a place"), (Place::Mounted("shm".into()), 0));
        let error = place(false, "root", "disk").expect_err("no tmpfs").to_string();
        assert!(error.contains("none of"), "{error}");
        assert!(error.contains("--root-dir"), "{error}");
    }

    #[tokio::test]
    async fn a_node_that_does_not_come_back_leaves_nothing() {
        let base = tempfile::tempdir().expect("a directory");
        let root = base.path().join("shm");
        let candidate = base.path().join("other");
        for directory in [root.join(PODS), candidate.join("coffer-node-n1").join(PODS)] {
            std::fs::create_dir_all(&directory).expect("made");
            std::fs::write(directory.join("password"), "x").expect("written");
        }

        let fake = FakeMounter { may_mount: true, mounted: Mutex::default() };
        let clock = coffer_sim::clock::SimClock::default();
        let candidates = [candidate.clone()];
        let done = clear(&fake, &clock, &root, &candidates, "n1").await.expect("cleared");
        assert_eq!(done, None);
        assert!(!root.join(PODS).exists());
        assert!(!candidate.join("coffer-node-n1").exists());

        let never = base.path().join("never");
        clear(&fake, &clock, &never, &candidates, "n1").await.expect("nothing to clear");
    }

    #[tokio::test]
    async fn the_mount_of_a_pod_is_neither_covered_nor_wiped() {
        let root = tempfile::tempdir().expect("a directory");
        let pod = root.path().join("pods/uid");
        std::fs::create_dir_all(&pod).expect("created");
        std::fs::write(pod.join("password"), "x").expect("written");
        let fake = FakeMounter { may_mount: true, mounted: Mutex::new(vec![pod.clone()]) };

        let error = choose(&fake, root.path(), &[], "n1").expect_err("in use").to_string();
        assert!(error.starts_with("containers may still use"), "{error}");
        let clock = coffer_sim::clock::SimClock::default();
        clear(&fake, &clock, root.path(), &[], "n1").await.expect_err("in use");
        assert_eq!(std::fs::read_to_string(pod.join("password")).expect("kept"), "x");

        // A reboot leaves the directories without their mounts.
        fake.mounted.lock().expect("no panic").clear();
        choose(&fake, root.path(), &[], "n1").expect("a place");
    }

    #[test]
    fn a_directory_that_is_open_to_others_is_closed() {
        use std::os::unix::fs::PermissionsExt;
        let base = tempfile::tempdir().expect("a directory");
        let path = base.path().join("open");
        std::fs::create_dir(&path).expect("made");
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o777)).expect("opened");
        private_directory(&path).expect("closed");
        let mode = std::fs::metadata(&path).expect("there").permissions().mode() & 0o777;
        assert_eq!(mode, 0o750);
    }
}
