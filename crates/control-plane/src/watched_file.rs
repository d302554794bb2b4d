//! Reads a file and reports its changes.
//!
//! The file's directories are watched instead of the file itself, because an editor or a deployment replaces the file,
//! and a mounted ConfigMap swaps a symlink next to it. Some changes cause no notification, such as those on a network
//! file system or in a directory that is created later. Callers therefore also read the file periodically.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::fs::File;
use std::io::Read;
#[cfg(unix)]
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use coffer_server::encryption::{ConfigFile, SETTLE};
use coffer_types::SecretBytes;
use coffer_types::time::Clock;
use notify::event::{AccessKind, AccessMode};
use notify::{EventKind, RecommendedWatcher, RecursiveMode, Watcher};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The size limit of a watched file. No configuration is larger, and it keeps a device or a log that was named by
/// mistake from being read to its end.
const MAX_BYTES: u64 = 4 << 20;
/// The limit on symlinks that are followed to resolve one path, as in the kernel.
const MAX_SYMLINKS: usize = 40;

/// The error message for a bind-mounted file whose source has been replaced.
#[cfg(unix)]
const REPLACED: &str = "the file is a bind mount whose source was replaced, so the new content is not visible: mount its directory";

/// A file on disk whose changes are reported through [`ConfigFile`].
pub struct WatchedFile {
    path: PathBuf,
    changed: Arc<Notify>,
    watches: Mutex<Watches>,
}

/// The file system notifications that are registered for one file.
#[derive(Default)]
struct Watches {
    /// The source of notifications, or `None` if the system could not provide one.
    watcher: Option<RecommendedWatcher>,
    /// The directory entries whose events matter. The watcher's callback shares them.
    entries: Arc<Mutex<Vec<PathEntry>>>,
    /// The watched directories with their identities, so that a new directory of the same name gets a new watch.
    directories: Vec<(PathBuf, u64)>,
}

/// A directory entry that determines which file a path resolves to: the file's own, or that of a symlink on the way.
#[derive(Debug, Clone, PartialEq, Eq)]
struct PathEntry {
    directory: PathBuf,
    name: OsString,
}

impl WatchedFile {
    /// Starts watching the file at `path`, which need not exist yet.
    pub fn new(path: &Path) -> Self {
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let file = Self { path, changed: Arc::default(), watches: Mutex::default() };
        file.watch();
        if is_bind_mount(&file.path) {
            tracing::warn!(
                file = %file.path.display(),
                "the file is a bind mount, so replacing its source has no effect: mount its directory"
            );
        }
        file
    }

    /// Resolves the path again, and moves the watches to the directories that it now passes through.
    pub fn watch(&self) {
        let mut watches = self.watches.lock();
        if watches.watcher.is_none() {
            watches.watcher = self.watcher(&watches.entries);
        }

        let entries = path_entries(&self.path);
        let mut directories: Vec<(PathBuf, u64)> = Vec::new();
        for PathEntry { directory, .. } in &entries {
            let Ok(metadata) = std::fs::metadata(directory) else { continue };
            if directories.iter().all(|(known, _)| known != directory) {
                directories.push((directory.clone(), identity(&metadata)));
            }
        }
        *watches.entries.lock() = entries;

        let Watches { watcher: Some(watcher), directories: old, .. } = &mut *watches else { return };
        for (directory, _) in old.iter().filter(|known| !directories.contains(known)) {
            // This fails if the directory was deleted, which has already removed its watch.
            let _ = watcher.unwatch(directory);
        }
        directories.retain(|known| {
            old.contains(known) || watcher.watch(&known.0, RecursiveMode::NonRecursive).is_ok()
        });
        *old = directories;
    }

    /// Creates a watcher that wakes [`ConfigFile::changed`] for each event that affects one of `entries`.
    fn watcher(&self, entries: &Arc<Mutex<Vec<PathEntry>>>) -> Option<RecommendedWatcher> {
        let entries = entries.clone();
        let changed = self.changed.clone();
        let watcher = notify::recommended_watcher(move |event: notify::Result<notify::Event>| {
            let may_have_changed = match event {
                Ok(event) => event.need_rescan() || may_change_content(&event, &entries.lock()),
                // After an error, an event may have been lost.
                Err(_) => true,
            };
            if may_have_changed {
                changed.notify_one();
            }
        });
        watcher
            .map_err(|error| {
                tracing::warn!(%error, "file notifications are unavailable; polling every minute");
            })
            .ok()
    }
}

#[async_trait]
impl ConfigFile for WatchedFile {
    async fn read(&self) -> Result<SecretBytes, String> {
        // The watches are updated first, so that a change during the read is reported.
        self.watch();

        let read = || {
            let mut bytes = Vec::new();
            let file = File::open(&self.path)?;
            // Without links, the file is gone from its source directory and only the mount keeps it alive.
            #[cfg(unix)]
            if file.metadata()?.nlink() == 0 && is_bind_mount(&self.path) {
                return Err(std::io::Error::other(REPLACED));
            }
            file.take(MAX_BYTES + 1).read_to_end(&mut bytes)?;
            Ok(SecretBytes::new(bytes))
        };
        let bytes = read().map_err(|error: std::io::Error| error.to_string())?;
        if MAX_BYTES < bytes.len() as u64 {
            return Err(format!("it is larger than {MAX_BYTES} bytes"));
        }
        Ok(bytes)
    }

    async fn changed(&self) {
        self.changed.notified().await;
    }
}

/// Waits until one of `files` may have changed. It returns after a minute at the latest, because not every file system
/// has notifications.
pub(crate) async fn any_changed(files: &[WatchedFile], clock: &dyn Clock) {
    tokio::select! {
        _ = futures::future::select_all(files.iter().map(|file| file.changed())) => clock.sleep(SETTLE).await,
        () = clock.sleep(Duration::from_secs(60)) => {}
    }
}

/// Whether `event` may have changed the content of the file whose path resolves through `entries`.
fn may_change_content(event: &notify::Event, entries: &[PathEntry]) -> bool {
    match event.kind {
        // Reading the file, as this process does, changes nothing.
        EventKind::Access(kind) if kind != AccessKind::Close(AccessMode::Write) => return false,
        _ => {}
    }
    event.paths.iter().any(|path| {
        entries.iter().any(|entry| {
            path == &entry.directory
                || (path.parent() == Some(&entry.directory) && path.file_name() == Some(&entry.name))
        })
    })
}

/// Resolves an absolute path as the kernel does, and returns the directory entries of its last component and of each
/// symlink on the way.
fn path_entries(path: &Path) -> Vec<PathEntry> {
    let mut entries = Vec::new();
    let mut links = 0;
    let mut resolved = PathBuf::from("/");
    let mut rest: VecDeque<OsString> = names(path);

    while let Some(name) = rest.pop_front() {
        if name == ".." {
            resolved.pop();
            continue;
        }

        let entry = resolved.join(&name);
        let target = std::fs::read_link(&entry).ok();
        if target.is_some() || rest.is_empty() {
            entries.push(PathEntry { directory: resolved.clone(), name });
        }
        let Some(target) = target else {
            resolved = entry;
            continue;
        };

        // The components of the symlink's target are resolved before the rest of the path.
        links += 1;
        if MAX_SYMLINKS < links {
            break;
        }
        if target.is_absolute() {
            resolved = PathBuf::from("/");
        }
        for name in names(&target).into_iter().rev() {
            rest.push_front(name);
        }
    }
    entries
}

/// Splits `path` into its names, keeping `..` and dropping the root and `.`.
fn names(path: &Path) -> VecDeque<OsString> {
    let names = path.components().filter_map(|component| match component {
        Component::Normal(name) => Some(name.to_owned()),
        Component::ParentDir => Some("..".into()),
        Component::RootDir | Component::CurDir | Component::Prefix(_) => None,
    });
    names.collect()
}

/// Returns a number that distinguishes a directory from an earlier one of the same name.
fn identity(directory: &std::fs::Metadata) -> u64 {
    #[cfg(unix)]
    return directory.ino();
    #[cfg(windows)]
    std::os::windows::fs::MetadataExt::creation_time(directory)
}

/// Always false, because only Linux can mount a single file.
#[cfg(not(target_os = "linux"))]
fn is_bind_mount(_: &Path) -> bool {
    false
}

/// Whether the file itself is a mount point. Such a mount keeps showing the original file after its source is replaced.
#[cfg(target_os = "linux")]
fn is_bind_mount(path: &Path) -> bool {
    use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};
    statx(CWD, path, AtFlags::empty(), StatxFlags::empty())
        .is_ok_and(|found| found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    async fn wait_for_content(file: &WatchedFile, expected: &[u8]) {
        file.changed().await;
        // A change that takes several steps causes several notifications.
        while file.read().await.map(|bytes| bytes.expose().to_vec()).as_deref() != Ok(expected) {
            file.changed().await;
        }
    }

    /// A file that is replaced has another inode, which a watch of the file itself would miss.
    #[tokio::test]
    async fn every_way_to_change_a_file_is_reported() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("encryption.yaml");
        std::fs::write(&path, "one").expect("written");
        let file = WatchedFile::new(&path);
        assert_eq!(file.read().await.expect("can be read").expose(), b"one");

        // The file is truncated and rewritten.
        std::fs::write(&path, "two").expect("written");
        wait_for_content(&file, b"two").await;

        // The file is deleted and created again.
        std::fs::remove_file(&path).expect("removed");
        std::fs::write(&path, "three").expect("written");
        wait_for_content(&file, b"three").await;

        // Another file is renamed over it.
        let new = directory.path().join("new");
        std::fs::write(&new, "four").expect("written");
        std::fs::rename(&new, &path).expect("moved");
        wait_for_content(&file, b"four").await;
    }

    /// In a mounted ConfigMap, the file is a symlink through `..data`, and an update replaces `..data`.
    #[tokio::test]
    async fn a_swapped_symlink_is_reported() {
        let directory = tempfile::tempdir().expect("a directory");
        let at = |name: &str| directory.path().join(name);
        for (version, content) in [("..1", "one"), ("..2", "two")] {
            std::fs::create_dir(at(version)).expect("made");
            std::fs::write(at(version).join("encryption.yaml"), content).expect("written");
        }
        symlink("..1", at("..data")).expect("linked");
        symlink("..data/encryption.yaml", at("encryption.yaml")).expect("linked");
        let file = WatchedFile::new(&at("encryption.yaml"));
        assert_eq!(file.read().await.expect("can be read").expose(), b"one");

        symlink("..2", at("..data_tmp")).expect("linked");
        std::fs::rename(at("..data_tmp"), at("..data")).expect("flipped");
        wait_for_content(&file, b"two").await;

        // The symlink's new target is watched too.
        std::fs::write(at("..2").join("encryption.yaml"), "three").expect("written");
        wait_for_content(&file, b"three").await;
    }

    /// These need the right to mount.
    #[cfg(feature = "peers")]
    mod peers {
        use super::*;

        /// A bind mount of a single file.
        struct Mounted(PathBuf);

        impl Mounted {
            fn new(source: &Path, target: PathBuf) -> Self {
                std::fs::write(&target, "").expect("written");
                rustix::mount::mount_bind(source, &target).expect("this test needs the right to mount");
                Self(target)
            }
        }

        impl Drop for Mounted {
            fn drop(&mut self) {
                let _ = rustix::mount::unmount(&self.0, rustix::mount::UnmountFlags::DETACH);
            }
        }

        /// A write to the source of a bind-mounted file is visible. A replacement of the source is not, so the read fails
        /// instead of returning the old content.
        #[tokio::test]
        async fn a_file_replaced_behind_its_bind_mount_is_reported() {
            let directory = tempfile::tempdir().expect("a directory");
            let source = directory.path().join("encryption.yaml");
            std::fs::write(&source, "one").expect("written");
            let mounted = Mounted::new(&source, directory.path().join("mounted"));
            assert!(is_bind_mount(&mounted.0) && !is_bind_mount(&source));
            let file = WatchedFile::new(&mounted.0);
            let read = async || file.read().await.map(|bytes| bytes.expose().to_vec());
            assert_eq!(read().await, Ok(b"one".to_vec()));

            std::fs::write(&source, "two").expect("written");
            assert_eq!(read().await, Ok(b"two".to_vec()));

            let new = directory.path().join("new");
            std::fs::write(&new, "three").expect("written");
            std::fs::rename(&new, &source).expect("moved");
            assert_eq!(read().await, Err(REPLACED.to_owned()));

            // Through its directory, the replacement is visible.
            let file = WatchedFile::new(&source);
            assert_eq!(file.read().await.expect("can be read").expose(), b"three");
        }
    }

    #[tokio::test]
    async fn reading_is_no_change_and_neither_is_another_file() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("encryption.yaml");
        std::fs::write(&path, "one").expect("written");
        let file = WatchedFile::new(&path);
        for _ in 0..3 {
            file.read().await.expect("can be read");
            std::fs::write(directory.path().join("other"), "x").expect("written");
        }
        std::fs::write(&path, "two").expect("written");
        file.changed().await;

        // Only a write to the file itself counts as a change. The name in an event tells the files apart.
        let event = |kind, name: &str| {
            let paths = vec![directory.path().join(name)];
            notify::Event { kind, paths, attrs: notify::event::EventAttributes::default() }
        };
        let entries = path_entries(&directory.path().canonicalize().expect("a path").join("encryption.yaml"));
        let open = EventKind::Access(AccessKind::Open(AccessMode::Any));
        let written = EventKind::Access(AccessKind::Close(AccessMode::Write));
        assert!(!may_change_content(&event(open, "encryption.yaml"), &entries));
        assert!(!may_change_content(&event(written, "other"), &entries));
        assert!(may_change_content(&event(written, "encryption.yaml"), &entries));
    }

    #[test]
    fn a_path_is_decided_by_its_name_and_the_symlinks_on_the_way() {
        let directory = tempfile::tempdir().expect("a directory");
        let root = directory.path().canonicalize().expect("a path");
        std::fs::create_dir_all(root.join("real/deep")).expect("made");
        symlink("real/deep", root.join("link")).expect("linked");
        symlink(root.join("real/deep/../file"), root.join("real/deep/name")).expect("linked");
        let entry =
            |directory: &str, name: &str| PathEntry { directory: root.join(directory), name: name.into() };
        let found = path_entries(&root.join("link/name"));
        let expected = [entry("", "link"), entry("real/deep", "name"), entry("real", "file")];
        assert_eq!(
            found.iter().map(|entry| (entry.directory.join(""), &entry.name)).collect::<Vec<_>>(),
            expected.iter().map(|entry| (entry.directory.join(""), &entry.name)).collect::<Vec<_>>()
        );

        // A cycle of symlinks does not make the resolution loop forever.
        symlink("b", root.join("a")).expect("linked");
        symlink("a", root.join("b")).expect("linked");
        assert!(path_entries(&root.join("a")).len() <= MAX_SYMLINKS + 1);
    }

    #[tokio::test]
    async fn an_oversized_or_missing_file_is_an_error() {
        let file = WatchedFile::new(Path::new("/dev/zero"));
        assert_eq!(file.read().await.map(drop), Err(format!("it is larger than {MAX_BYTES} bytes")));
        let file = WatchedFile::new(Path::new("/nonexistent/encryption.yaml"));
        assert!(file.read().await.is_err());
    }
}
