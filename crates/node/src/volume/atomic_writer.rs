//! Files that change all at once: the layout and the steps of the kubelet's AtomicWriter.
//!
//! A volume holds `..data`, which is a link to a directory named after the time, and one link into `..data` for each
//! top-level name. A new payload is written into a new directory, and renaming a link over `..data` then switches
//! all files in one step.
//!
//! Unlike in the kubelet, the next write removes what a crash has left: a stale `..data_tmp`, and directories that
//! nothing points to. The caller removes the old directory later, so that a reader which has just resolved `..data`
//! still finds its file.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use coffer_types::time::Timestamp;

use super::payload::Payload;
use crate::files::{Files, tolerate_missing};

/// The name of the link in a volume that points to the directory of its current files. Readers go through it, so
/// replacing it updates all files at once.
pub const DATA: &str = "..data";
/// The temporary link that is renamed to [`DATA`] to switch versions.
pub(crate) const NEW_DATA: &str = "..data_tmp";
/// The longest path of a file in a volume, in bytes.
const MAX_PATH: usize = 4096;
/// The longest element of a path, in bytes.
const MAX_NAME: usize = 255;

/// Why a write has failed.
/// Readers still see one complete version, which is the old one unless `..data` was already switched.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WriteError {
    /// A path in the payload is not allowed. The message is the kubelet's.
    #[error("invalid path: {0}")]
    InvalidPath(String),
    /// A file operation has failed.
    #[error("{step} {path}: {source}")]
    Io {
        /// The operation, such as `create the directory`.
        step: &'static str,
        /// The path that the operation was applied to.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
}

/// The result of a successful write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Written {
    /// The volume already had exactly these files.
    Unchanged,
    /// The files were written to a new directory, to which the volume's `..data` link now points.
    Flipped {
        /// The directory of the old version, for [`AtomicWriter::remove_retired`].
        retired: Option<String>,
    },
}

/// Updates all files of one volume at once, as the kubelet does: it writes a new directory, and switches the `..data`
/// link to it. The caller must not run two writers on a volume at once.
pub(crate) struct AtomicWriter<'a> {
    /// The file system.
    pub files: &'a dyn Files,
    /// The volume's directory, which must exist.
    pub directory: &'a Path,
    /// The pod's `fsGroup`, which becomes the group of the files.
    pub group: Option<u32>,
    /// The directories of old versions that a write must keep, because readers may still be opening their files.
    pub retired: &'a BTreeSet<String>,
}

impl AtomicWriter<'_> {
    /// Updates the volume to hold exactly `payload`. `now` and `suffix` form the name of a new version's directory.
    pub(crate) fn write(
        &self,
        payload: &Payload,
        now: Timestamp,
        suffix: u32,
    ) -> Result<Written, WriteError> {
        self.write_around(&BTreeSet::new(), payload, now, suffix)
    }

    /// Updates a volume to hold exactly `payload`, where inside that volume containers have [other
    /// mounts](super::nested). No link is created at one of the `mount_points`, and the directories above them are real
    /// ones that hold links.
    pub(crate) fn write_around(
        &self,
        mount_points: &BTreeSet<PathBuf>,
        payload: &Payload,
        now: Timestamp,
        suffix: u32,
    ) -> Result<Written, WriteError> {
        let payload = normalized(payload)?;
        let current = self.current_version()?;
        self.remove_leftovers(current.as_deref())?;

        let wanted: BTreeSet<String> = payload.keys().flat_map(|path| with_parents(path)).collect();
        let found = match &current {
            Some(directory) => self.walk(&self.directory.join(directory), "")?,
            None => BTreeSet::new(),
        };
        let has_removed_paths = !found.is_subset(&wanted);
        let changed = current.is_none() || has_removed_paths || self.differs(&payload, current.as_deref());
        if !changed {
            // A crash right after the switch of `..data` may have left the links of the old version.
            self.create_links(&payload, mount_points)?;
            self.remove_links(Path::new(""), &wanted, mount_points)?;
            return Ok(Written::Unchanged);
        }

        let name = format!("..{}.{suffix}", now.strftime("%Y_%m_%d_%H_%M_%S"));
        self.write_directory(&name, &payload)?;
        self.switch_to(&name)?;
        self.create_links(&payload, mount_points)?;
        self.remove_links(Path::new(""), &wanted, mount_points)?;
        Ok(Written::Flipped { retired: current })
    }

    /// Removes the directory of an old version. If a link has replaced it, only the link is removed.
    pub(crate) fn remove_retired(&self, name: &str) -> Result<(), WriteError> {
        let path = self.directory.join(name);
        tolerate_missing(self.files.remove_tree(&path)).map_err(step_failed("remove", &path))
    }

    /// Returns the name of the directory that `..data` points to. A target that is not a version's name, such as one
    /// outside the volume, counts as none, so that nothing behind it is listed, compared or removed.
    fn current_version(&self) -> Result<Option<String>, WriteError> {
        let link = self.directory.join(DATA);
        match self.files.read_link(&link) {
            Ok(target) => Ok(Some(target.to_string_lossy().into_owned()).filter(|name| is_version(name))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(step_failed("read the link", &link)(error)),
        }
    }

    /// Removes what a crash has left: the temporary link, and versions that are neither current nor kept for their
    /// readers.
    fn remove_leftovers(&self, current: Option<&str>) -> Result<(), WriteError> {
        for (name, is_dir) in self.files.list(self.directory).map_err(step_failed("list", self.directory))? {
            let path = self.directory.join(&name);
            let is_in_use = Some(name.as_str()) == current || self.retired.contains(&name);
            if name == NEW_DATA {
                self.files.remove_file(&path).map_err(step_failed("remove", &path))?;
            } else if is_dir && name.starts_with("..") && !is_in_use {
                self.files.remove_tree(&path).map_err(step_failed("remove", &path))?;
            }
        }
        Ok(())
    }

    /// Lists the files and directories in `directory` recursively, with `prefix` before each relative path.
    fn walk(&self, directory: &Path, prefix: &str) -> Result<BTreeSet<String>, WriteError> {
        let mut paths = BTreeSet::new();

        let names = match self.files.list(directory) {
            Ok(names) => names,
            // If `..data` dangles, there is no old version.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(paths),
            Err(error) => return Err(step_failed("list", directory)(error)),
        };

        for (name, is_dir) in names {
            let path = if prefix.is_empty() { name.clone() } else { format!("{prefix}/{name}") };
            if is_dir {
                paths.extend(self.walk(&directory.join(&name), &path)?);
            }
            paths.insert(path);
        }
        Ok(paths)
    }

    /// Whether a file of `payload` is missing or has other content. As in the kubelet, modes are not compared.
    fn differs(&self, payload: &Payload, current: Option<&str>) -> bool {
        let Some(current) = current else { return true };
        payload.iter().any(|(path, file)| {
            let path = self.directory.join(current).join(path);
            !self.files.holds(&path, file.content.expose()).unwrap_or(false)
        })
    }

    /// Writes the directory of a new version, and removes it again if that fails.
    fn write_directory(&self, name: &str, payload: &Payload) -> Result<(), WriteError> {
        let root = self.directory.join(name);
        let written = self.write_files(&root, payload);
        if written.is_err() {
            // If this removal fails too, the next write repeats it.
            let _ = self.files.remove_tree(&root);
        }
        written
    }

    fn write_files(&self, root: &Path, payload: &Payload) -> Result<(), WriteError> {
        self.files.make_dir(root, 0o755).map_err(step_failed("create the directory", root))?;

        let mut created = BTreeSet::new();
        for (path, file) in payload {
            for parent in with_parents(path).into_iter().filter(|parent| parent != path) {
                if created.insert(parent.clone()) {
                    let directory = root.join(&parent);
                    self.files
                        .make_dir(&directory, 0o755)
                        .map_err(step_failed("create the directory", &directory))?;
                }
            }

            let path = root.join(path);
            self.files
                .write_new(&path, file.content.expose(), file.mode)
                .map_err(step_failed("write", &path))?;
            if let Some(owner) = file.owner {
                self.files.set_owner(&path, owner).map_err(step_failed("set the owner of", &path))?;
            }
        }

        match self.group {
            Some(group) => self.apply_group(group, root, true),
            None => Ok(()),
        }
    }

    /// Applies `fsGroup` to a tree. As in the kubelet, children come before their parent.
    fn apply_group(&self, group: u32, path: &Path, is_dir: bool) -> Result<(), WriteError> {
        if is_dir {
            for (name, is_dir) in self.files.list(path).map_err(step_failed("list", path))? {
                self.apply_group(group, &path.join(name), is_dir)?;
            }
        }
        self.files.set_group(path, group, is_dir).map_err(step_failed("set the group of", path))
    }

    /// Points `..data` to the directory `name` in one step, and removes that directory if this fails.
    fn switch_to(&self, name: &str) -> Result<(), WriteError> {
        let new = self.directory.join(NEW_DATA);
        let data = self.directory.join(DATA);
        let switched = self
            .files
            .symlink(Path::new(name), &new)
            .map_err(step_failed("link", &new))
            .and_then(|()| self.files.rename(&new, &data).map_err(step_failed("rename to", &data)));
        if switched.is_err() {
            let _ = self.files.remove_file(&new);
            let _ = self.files.remove_tree(&self.directory.join(name));
        }
        switched
    }

    /// Creates the missing links that lead to the payload's files. Existing entries are left as they are.
    fn create_links(&self, payload: &Payload, mount_points: &BTreeSet<PathBuf>) -> Result<(), WriteError> {
        // As in the kubelet, a link belongs to the owner of the first file below it that has an owner.
        let mut names: BTreeMap<&Path, Option<u32>> = BTreeMap::new();
        for (path, file) in payload {
            if let Some(name) = link_name(Path::new(path), mount_points) {
                let owner = names.entry(name).or_default();
                *owner = owner.or(file.owner);
            }
        }

        for (name, owner) in names {
            self.make_parents(name)?;
            let link = self.directory.join(name);
            // An entry that exists is either this link or the mount point of a nested mount.
            let is_missing =
                self.files.read_link(&link).is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
            if !is_missing {
                continue;
            }

            self.files.symlink(&link_target(name), &link).map_err(step_failed("link", &link))?;
            if let Some(owner) = owner {
                self.files.set_owner(&link, owner).map_err(step_failed("set the owner of", &link))?;
            }
            if let Some(group) = self.group {
                self.files.set_group(&link, group, false).map_err(step_failed("set the group of", &link))?;
            }
        }
        Ok(())
    }

    /// Creates the real directories above a link that is not at the top level.
    fn make_parents(&self, name: &Path) -> Result<(), WriteError> {
        let mut directory = self.directory.to_owned();
        for element in name.parent().into_iter().flatten() {
            directory.push(element);
            match self.files.make_dir(&directory, 0o755) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                    // A privileged container may have put a link there, which could lead out of the volume.
                    if self.files.read_link(&directory).is_ok() {
                        return Err(step_failed("create the directory", &directory)(error));
                    }
                }
                created => created.map_err(step_failed("create the directory", &directory))?,
            }
        }
        Ok(())
    }

    /// Removes the links in the subdirectory `below` whose paths are not `wanted`, including those that a
    /// crash has left.
    fn remove_links(
        &self,
        below: &Path,
        wanted: &BTreeSet<String>,
        mount_points: &BTreeSet<PathBuf>,
    ) -> Result<(), WriteError> {
        let directory = self.directory.join(below);
        for (name, is_dir) in self.files.list(&directory).map_err(step_failed("list", &directory))? {
            let name = below.join(name);
            let text = name.to_string_lossy();
            if is_dir && leads_to_mount_point(&name, mount_points) {
                self.remove_links(&name, wanted, mount_points)?;
            }
            if is_dir || text.starts_with("..") || wanted.contains(text.as_ref()) {
                continue;
            }

            let link = self.directory.join(&name);
            // Only the writer's own links, which point into `..data`, are removed.
            if self.files.read_link(&link).is_ok_and(|target| target == link_target(&name)) {
                self.files.remove_file(&link).map_err(step_failed("remove", &link))?;
            }
        }
        Ok(())
    }
}

/// The link through which readers reach `file`: its shortest prefix with no mount point below it.
/// A file that a mount point covers has none.
fn link_name<'a>(file: &'a Path, mount_points: &BTreeSet<PathBuf>) -> Option<&'a Path> {
    if file.ancestors().any(|prefix| mount_points.contains(prefix)) {
        return None;
    }
    let prefixes = file.ancestors().filter(|prefix| !prefix.as_os_str().is_empty());
    prefixes.take_while(|prefix| !leads_to_mount_point(prefix, mount_points)).last()
}

fn leads_to_mount_point(path: &Path, mount_points: &BTreeSet<PathBuf>) -> bool {
    mount_points.iter().any(|point| point.starts_with(path))
}

/// The relative target of the link `name`: `..data/a` for `a`, and `../..data/a/b` for `a/b`.
fn link_target(name: &Path) -> PathBuf {
    let up: PathBuf = name.iter().skip(1).map(|_| "..").collect();
    up.join(DATA).join(name)
}

/// Returns a function that adds the failed operation and its path to an I/O error.
fn step_failed(step: &'static str, path: &Path) -> impl FnOnce(io::Error) -> WriteError {
    let path = path.to_owned();
    move |source| WriteError::Io { step, path, source }
}

/// Whether a name could be that of a version's directory: one path element that begins with `..`.
fn is_version(name: &str) -> bool {
    let is_one_element = name.strip_prefix("..").is_some_and(|rest| !rest.is_empty() && !rest.contains('/'));
    is_one_element && name != DATA && name != NEW_DATA
}

fn first_element(path: &str) -> &str {
    path.split('/').next().unwrap_or(path)
}

/// Returns a path with all its parents: `a/b/c` gives `a`, `a/b` and `a/b/c`.
fn with_parents(path: &str) -> Vec<String> {
    let mut paths: Vec<String> = path.match_indices('/').map(|(index, _)| path[..index].to_owned()).collect();
    paths.push(path.to_owned());
    paths
}

/// Validates the paths of a payload, and returns a copy whose paths have no empty or `.` elements.
fn normalized(payload: &Payload) -> Result<Payload, WriteError> {
    let mut normalized = Payload::new();
    for (path, file) in payload {
        check_path(path).map_err(WriteError::InvalidPath)?;

        let elements: Vec<&str> =
            path.split('/').filter(|element| !element.is_empty() && *element != ".").collect();
        if elements.is_empty() {
            return Err(WriteError::InvalidPath(format!("must not be empty: {path:?}")));
        }
        normalized.insert(elements.join("/"), file.clone());
    }
    Ok(normalized)
}

/// Applies the kubelet's rules to a path before it is normalized, in the kubelet's order and with its messages.
fn check_path(path: &str) -> Result<(), String> {
    if path.is_empty() {
        return Err("must not be empty: \"\"".to_owned());
    }
    if path.starts_with('/') {
        return Err(format!("must be relative path: {path}"));
    }
    if path.len() > MAX_PATH {
        return Err(format!("must be less than or equal to {MAX_PATH} characters"));
    }
    for element in path.split('/') {
        if element == ".." {
            return Err(format!("must not contain '..': {path}"));
        }
        if element.len() > MAX_NAME {
            return Err(format!("filenames must be less than or equal to {MAX_NAME} characters"));
        }
    }
    if first_element(path).starts_with("..") {
        return Err(format!("must not start with '..': {path}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
