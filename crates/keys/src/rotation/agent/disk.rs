//! The configuration file of one node, with its history and backups.

use std::fs::{DirBuilder, File, Metadata, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use coffer_config::encryption::reload::content_hash;
use coffer_runtime::files;
use coffer_store::platform::{DirBuilderExt as _, OpenOptionsExt as _};
use coffer_types::SecretBytes;
use coffer_types::time::Timestamp;
use tempfile::{NamedTempFile, TempPath};

use super::access;
use super::decide::Layout;
use crate::key_file::disk::{read_bounded, sibling};
use crate::rotation::Error;
use crate::rotation::file::KeyFile;
use crate::rotation::layout::{KeyId, Rule, distinct};

/// A node's EncryptionConfiguration file as it was read, with the history file that keeps its former keys.
#[derive(Debug)]
pub struct NodeFile {
    path: PathBuf,
    metadata: Metadata,
    /// The file's bytes.
    pub content: SecretBytes,
    /// The file's rules, with the keys of the file and of its history.
    pub keys: KeyFile,
    /// The keys that the history has.
    recorded: Vec<KeyId>,
    /// Whether a crash has left the history's last line incomplete.
    history_is_torn: bool,
}

impl NodeFile {
    /// Reads and validates the file, following symbolic links.
    pub fn read(path: &Path) -> Result<Self, Error> {
        let path = path.canonicalize().map_err(failed("read", path))?;
        let content = read_bounded(&path).map_err(failed("read", &path))?;
        let metadata = path.metadata().map_err(failed("read", &path))?;
        let mut keys = KeyFile::parse(&path.display().to_string(), content.expose())?;

        let history_path = sibling(&path, "history.bak");
        let history = match read_bounded(&history_path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => SecretBytes::default(),
            other => other.map_err(failed("read", &history_path))?,
        };
        let recorded = keys.add_history(history.expose());
        let history_is_torn = history.expose().last().is_some_and(|byte| *byte != b'\n');
        Ok(Self { path, metadata, content, keys, recorded, history_is_torn })
    }

    /// Describes the file without its secrets. Call it before adding keys from Secrets, which would count as the node's
    /// own.
    pub(super) fn layout(&self) -> Layout {
        Layout {
            hash: content_hash(self.content.expose()),
            // This is the inode's change time. Unlike the modification time, a copy cannot preserve it.
            changed_at: access::changed_at(&self.metadata),
            rules: self.keys.rules.clone(),
            known: self.keys.keys().cloned().collect(),
        }
    }

    /// Whether the file already ends with an empty line, as after [`Self::pad`] has forced a reload.
    pub(super) fn is_padded(&self) -> bool {
        self.content.expose().ends_with(b"\n\n")
    }

    /// Appends an empty line, which changes the file's hash and makes the API server reload it. A server that publishes
    /// no hash proves only by the time of a reload that it has this file.
    pub fn pad(self) -> Result<Self, Error> {
        let content = SecretBytes::from([self.content.expose(), b"\n\n"].concat());
        self.replace(&self.path, &content).map_err(failed("replace", &self.path))?;
        Self::read(&self.path)
    }

    /// Replaces the file atomically, after the history has every key and a backup has the old content.
    pub fn write(self, rules: &[Rule], generation: u64, now: Timestamp) -> Result<Self, Error> {
        // The history is written first, so that the file's keys survive even if a later step fails and someone
        // then replaces the file by hand.
        let history = sibling(&self.path, "history.bak");
        let backups = sibling(&self.path, "bak");
        self.append_history(&history, rules, now).map_err(failed("write", &history))?;

        // The generation makes each hash unique, so that an earlier load is never taken for this one.
        let comment = format!("Managed by coffer keys, generation {generation}.");
        let content = self.keys.render(&self.path.display().to_string(), rules, &comment)?;
        if content.expose().trim_ascii_end() == self.content.expose().trim_ascii_end() {
            return Ok(self);
        }

        self.back_up(&backups, generation, now).map_err(failed("write to", &backups))?;
        self.replace(&self.path, &content).map_err(failed("replace", &self.path))?;
        tracing::info!(file = %self.path.display(), generation, "wrote the encryption configuration");
        Self::read(&self.path)
    }

    /// Appends each local key of the old and the new rules that the history lacks.
    fn append_history(&self, path: &Path, rules: &[Rule], now: Timestamp) -> io::Result<()> {
        let keys = self.keys.rules.iter().chain(rules).flat_map(|rule| &rule.keys);
        let new =
            distinct(keys.filter(|key| key.is_local() && self.keys.has(key) && !self.recorded.contains(key)));
        if new.is_empty() {
            return Ok(());
        }

        let mut file = OpenOptions::new().append(true).create(true).mode(0o600).open(path)?;
        if self.history_is_torn {
            file.write_all(b"\n")?;
        }
        for key in new {
            file.write_all(self.keys.history_line(&key, now).unwrap_or_default().expose())?;
        }
        file.sync_all()?;
        files::sync_directory(path)
    }

    fn back_up(&self, directory: &Path, generation: u64, now: Timestamp) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;

        // The name depends on the old file, so that retries of a failing write do not fill the disk.
        let written =
            self.metadata.modified().ok().and_then(|time| Timestamp::try_from(time).ok()).unwrap_or(now);
        let mut name = self.path.file_name().unwrap_or_default().to_owned();
        name.push(format!(".{}.{}", generation.saturating_sub(1), written.strftime("%Y%m%dT%H%M%SZ")));
        self.replace(&directory.join(name), &self.content)
    }

    /// Writes `content` to a temporary file with the owner of the node's encryption file, and renames that to `path`.
    fn replace(&self, path: &Path, content: &SecretBytes) -> io::Result<()> {
        let temporary = sibling(path, "coffer.tmp");
        // A crash or a failing disk can leave an earlier temporary file behind.
        match std::fs::remove_file(&temporary) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }

        let file = create_private(&temporary, content)?;
        let replaced = (path == self.path).then_some(path);
        access::copy(&self.metadata, replaced, &file)?;
        files::put_in_place(NamedTempFile::from_parts(file, TempPath::try_from_path(temporary)?), path)
    }
}

/// Writes a new file of mode 0600 durably. Fails if the file exists.
pub fn create_private(path: &Path, content: &SecretBytes) -> io::Result<File> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(content.expose())?;
    file.sync_all()?;
    files::sync_directory(path).map(|()| file)
}

/// Returns a function that turns an I/O error into `cannot VERB PATH: …`.
fn failed(verb: &str, path: &Path) -> impl FnOnce(io::Error) -> Error + use<> {
    let action = format!("cannot {verb} {}", path.display());
    move |error| {
        // A file that is a mount point cannot be replaced.
        let is_mount_point = error.kind() == io::ErrorKind::ResourceBusy;
        let advice = if is_mount_point { "; mount its directory, not the file" } else { "" };
        Error::Rejected(format!("{action}: {error}{advice}"))
    }
}
