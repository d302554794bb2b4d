//! Files in memory, and their tar archive. The same files always give the same bytes.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::Path;

use anyhow::Context as _;
use sha2::{Digest as _, Sha256};
use tar::EntryType;

struct Entry {
    kind: EntryType,
    mode: u32,
    /// The user and the group.
    owner: u64,
    /// A file's content or a link's target.
    content: Vec<u8>,
}

/// Entries by their relative paths. Parent directories are added as needed and belong to root.
#[derive(Default)]
pub(super) struct Tree(BTreeMap<String, Entry>);

impl Tree {
    pub(super) fn file(&mut self, path: &str, content: impl Into<Vec<u8>>) {
        self.add(path, Entry { kind: EntryType::Regular, mode: 0o644, owner: 0, content: content.into() });
    }

    pub(super) fn program(&mut self, path: &str, content: Vec<u8>) {
        self.add(path, Entry { kind: EntryType::Regular, mode: 0o755, owner: 0, content });
    }

    pub(super) fn link(&mut self, path: &str, target: &str) {
        self.add(path, Entry { kind: EntryType::Symlink, mode: 0o777, owner: 0, content: target.into() });
    }

    pub(super) fn directory(&mut self, path: &str, mode: u32, owner: u64) {
        self.add(path, Entry { kind: EntryType::Directory, mode, owner, content: Vec::new() });
    }

    fn add(&mut self, path: &str, entry: Entry) {
        if let Some((parent, _)) = path.rsplit_once('/')
            && !self.0.contains_key(parent)
        {
            self.directory(parent, 0o755, 0);
        }
        self.0.insert(path.to_owned(), entry);
    }

    /// Moves the files and links into a directory. Directories lose their entries, with which tar would change
    /// the owners and modes of existing ones, and replace links to them.
    pub(super) fn below(self, directory: &str) -> Self {
        let files = self.0.into_iter().filter(|(_, entry)| !entry.kind.is_dir());
        Self(files.map(|(path, entry)| (format!("{directory}/{path}"), entry)).collect())
    }

    /// The regular files' checksums, as `sha256sum --check` reads them.
    pub(super) fn checksums(&self) -> String {
        let files = self.0.iter().filter(|(_, entry)| entry.kind.is_file());
        files.map(|(path, entry)| format!("{}  {path}\n", sha256(&entry.content))).collect()
    }

    /// A tar archive whose entries are sorted and have the modification time `time`.
    pub(super) fn tar(&self, time: jiff::Timestamp) -> anyhow::Result<Vec<u8>> {
        let mut archive = tar::Builder::new(Vec::new());
        for (path, entry) in &self.0 {
            let mut header = tar::Header::new_gnu();
            header.set_entry_type(entry.kind);
            header.set_mode(entry.mode);
            header.set_uid(entry.owner);
            header.set_gid(entry.owner);
            header.set_mtime(time.as_second().try_into()?);
            if entry.kind.is_symlink() {
                header.set_size(0);
                archive.append_link(&mut header, path, str::from_utf8(&entry.content)?)?;
            } else {
                header.set_size(entry.content.len() as u64);
                archive.append_data(&mut header, path, entry.content.as_slice())?;
            }
        }
        Ok(archive.into_inner()?)
    }

    /// Writes the entries into a directory. Only root can give them their owners.
    pub(super) fn unpack(&self, directory: &Path, time: jiff::Timestamp) -> anyhow::Result<()> {
        let tar = self.tar(time)?;
        let mut archive = tar::Archive::new(tar.as_slice());
        archive.set_preserve_permissions(true);
        archive.set_preserve_ownerships(rustix::process::geteuid().is_root());
        archive.unpack(directory).with_context(|| format!("cannot write to {}", directory.display()))
    }
}

pub(super) fn sha256(content: &[u8]) -> String {
    Sha256::digest(content).iter().map(|byte| format!("{byte:02x}")).collect()
}

pub(super) fn gzip(content: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    encoder.write_all(content)?;
    encoder.finish()
}

pub(super) fn read(path: impl AsRef<Path>) -> anyhow::Result<Vec<u8>> {
    std::fs::read(&path).with_context(|| format!("cannot read {}", path.as_ref().display()))
}
