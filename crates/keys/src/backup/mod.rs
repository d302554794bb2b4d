//! Reads stored data from files: snapshots of etcd and Coffer, kine's SQLite database and Coffer's data file,
//! also when they are compressed, archived or piped. Formats are recognised by content. The input is never written.

mod kine;
mod unpack;
mod zstd;

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use coffer_crypto::ENCRYPTED_PREFIX;
use coffer_store::embedded::{OpenError, SnapshotFile, StoreFile};
use coffer_store::kv::Revision;
use coffer_store::snapshot::{Record, Snapshot, SnapshotError};
use coffer_types::{SecretBytes, Value};

use self::kine::Kine;
use self::unpack::{Database, Format, Member};
use crate::audit::free_pages::Search;
use crate::audit::samples::Samples;
use crate::audit::snapshot::{self, HashCheck, History};
use crate::audit::{Auditor, Engine, Report};

/// The most that is read from a pipe, or unpacked at each level of an archive: twice etcd's largest
/// recommended database. Plain files have no limit.
pub(crate) const MAX_UNPACKED_BYTES: u64 = 16 << 30;

/// Why a backup cannot be read. No message quotes stored data.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// Reading or unpacking failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The file is a damaged etcd snapshot.
    #[error(transparent)]
    Etcd(#[from] SnapshotError),
    /// The file is a damaged embedded store.
    #[error(transparent)]
    Store(#[from] OpenError),
    /// The file has no known format.
    #[error("it contains no etcd snapshot, Coffer snapshot or kine database")]
    Unrecognised,
    /// An archive contains at least these two databases.
    #[error("it contains several databases, such as {0:?} and {1:?}; extract one")]
    Several(String, String),
}

/// Stored data in a file. All methods block.
pub struct Backup(Source);

enum Source {
    Etcd(Snapshot<File>),
    Coffer(SnapshotFile),
    Store(Box<StoreFile>),
    Kine(Kine),
}

impl From<StoreFile> for Backup {
    fn from(store: StoreFile) -> Self {
        Self(Source::Store(Box::new(store)))
    }
}

impl Backup {
    /// Opens a file or a named pipe. Unpacked data goes to unnamed, private files in `scratch`.
    ///
    /// # Errors
    /// The file is unreadable or damaged, or does not contain exactly one database.
    pub fn open(path: &Path, scratch: &Path) -> Result<Self, BackupError> {
        let mut file = File::open(path)?;
        if !file.metadata()?.is_file() {
            return Self::read(&mut file, scratch);
        }

        let head = unpack::head(&mut file)?;
        match Format::of(&head) {
            Some(Format::Database(Database::Sqlite)) => Ok(Self(Source::Kine(Kine::open(path, scratch)?))),
            Some(Format::Database(kind)) => {
                Self::from_member(Member { name: path.display().to_string(), kind, file, log: None }, scratch)
            }
            Some(_) => Self::read(&mut head.chain(file), scratch),
            // bbolt has a second header, in case the first is damaged.
            None => match Snapshot::open(file) {
                Err(SnapshotError::NotASnapshot) => Err(BackupError::Unrecognised),
                opened => Ok(Self(Source::Etcd(opened?))),
            },
        }
    }

    /// Reads a backup from a stream. Unpacked data goes to unnamed, private files in `scratch`.
    ///
    /// # Errors
    /// The stream is unreadable or damaged, or does not contain exactly one database.
    pub fn read(input: &mut dyn Read, scratch: &Path) -> Result<Self, BackupError> {
        Self::from_member(unpack::database(input, scratch, MAX_UNPACKED_BYTES)?, scratch)
    }

    fn from_member(Member { name, kind, file, log }: Member, scratch: &Path) -> Result<Self, BackupError> {
        Ok(match kind {
            Database::Etcd => Self(Source::Etcd(Snapshot::open(file)?)),
            Database::Coffer => Self(Source::Coffer(SnapshotFile::open(file)?)),
            Database::Store => StoreFile::from_file(file, Path::new(&name))?.into(),
            Database::Sqlite => Self(Source::Kine(Kine::from_files(file, log, scratch)?)),
        })
    }

    /// Returns the snapshot, if `coffer snapshot save` wrote this backup.
    pub fn coffer_snapshot(&self) -> Option<&SnapshotFile> {
        match &self.0 {
            Source::Coffer(snapshot) => Some(snapshot),
            _ => None,
        }
    }

    /// Whether this is a database of etcd without a hash: a member's own file, or a snapshot that has lost its end.
    pub fn lacks_hash(&self) -> bool {
        matches!(&self.0, Source::Etcd(file) if !file.has_hash())
    }

    /// Audits everything below the auditor's prefix. `hash` and `progress` apply to etcd snapshots.
    ///
    /// # Errors
    /// The file is unreadable or damaged.
    pub fn audit(
        &self,
        auditor: &Auditor,
        hash: HashCheck,
        progress: &mut dyn FnMut(u64, u64),
    ) -> Result<Report, BackupError> {
        self.audit_observed(auditor, hash, progress, &mut |_| {})
    }

    /// Audits everything below the auditor's prefix, and also passes each record to `observe` once, whatever its
    /// prefix.
    pub(crate) fn audit_observed(
        &self,
        auditor: &Auditor,
        hash: HashCheck,
        progress: &mut dyn FnMut(u64, u64),
        observe: &mut dyn FnMut(&Record<'_>),
    ) -> Result<Report, BackupError> {
        Ok(match &self.0 {
            Source::Etcd(file) => snapshot::audit_observed(file, auditor, hash, progress, observe)?,
            source => snapshot::read(source, auditor, progress, observe)?,
        })
    }

    /// Visits every record, including replaced values and deletions.
    pub(crate) fn records(&self, visit: &mut dyn FnMut(Record<'_>)) -> Result<(), BackupError> {
        Ok(self.0.visit(visit)?)
    }

    /// Visits the key and stored value of everything that is not deleted, in no particular order.
    ///
    /// # Errors
    /// The file is unreadable or damaged.
    pub fn live(&self, visit: &mut dyn FnMut(&[u8], &[u8])) -> Result<(), BackupError> {
        if let Source::Etcd(file) = &self.0 {
            file.check_hash()?;
        }

        let mut newest: HashMap<Vec<u8>, (Revision, i64)> = HashMap::new();
        self.0.visit(&mut |record| {
            let known = newest.entry(record.key.to_vec()).or_default();
            *known = (record.revision, record.sub).max(*known);
        })?;
        Ok(self.0.visit(&mut |record| {
            if !record.deleted && newest.get(record.key) == Some(&(record.revision, record.sub)) {
                visit(record.key, record.value);
            }
        })?)
    }

    /// Returns the revision and stored value of one key, unless it is absent or deleted.
    ///
    /// This reads the whole file, which is not ordered by key.
    ///
    /// # Errors
    /// The file is unreadable or damaged.
    pub fn value(&self, key: &[u8]) -> Result<Option<(Revision, SecretBytes)>, BackupError> {
        let mut newest = None;
        let mut value = None;
        self.0.visit(&mut |record| {
            let at = Some((record.revision, record.sub));
            if record.key == key && newest < at {
                newest = at;
                value = (!record.deleted).then(|| (record.revision, SecretBytes::new(record.value.to_vec())));
            }
        })?;
        Ok(value)
    }
}

impl Source {
    fn visit(&self, visit: &mut dyn FnMut(Record<'_>)) -> Result<(), SnapshotError> {
        match self {
            Self::Etcd(file) => file.records(visit, &mut |_| {}, &mut |_| {}),
            Self::Coffer(file) => Ok(file.records(visit)?),
            Self::Store(file) => Ok(file.records(visit)?),
            Self::Kine(database) => Ok(database.records(visit)?),
        }
    }
}

impl History for Source {
    fn min_revision(&self) -> Revision {
        match self {
            Self::Etcd(file) => file.compacted(),
            Self::Coffer(file) => file.revision(),
            Self::Store(file) => file.revision(),
            Self::Kine(_) => 0,
        }
    }

    fn engine(&self) -> Engine {
        match self {
            Self::Etcd(_) => Engine::Etcd,
            Self::Coffer(_) | Self::Store(_) => Engine::Embedded,
            Self::Kine(_) => Engine::Kine,
        }
    }

    fn scan(
        &self,
        visit: &mut dyn FnMut(Record<'_>),
        search: &mut Search<'_>,
        progress: &mut dyn FnMut(u64, u64),
    ) -> Result<(), SnapshotError> {
        match self {
            Self::Etcd(file) => return file.scan(visit, search, progress),
            // This format has only live records.
            Self::Coffer(_) => {}
            Self::Store(file) => file.file_content(&mut |bytes| search.read(bytes))?,
            Self::Kine(database) => database.file_content(&mut |bytes| search.read(bytes))?,
        }
        self.visit(visit)
    }

    fn scan_pages(
        &self,
        _: Vec<u64>,
        visit: &mut dyn FnMut(Record<'_>),
        _: &mut dyn FnMut(u64, u64),
    ) -> Result<(), SnapshotError> {
        self.visit(visit)
    }

    fn has_middle_of_secret(&self, auditor: &Auditor) -> Result<bool, SnapshotError> {
        match self {
            Self::Store(file) => Ok(file.has_freed_plaintext()?),
            Self::Kine(database) if auditor.has_keys() => Ok(has_sample_of_secret(database, auditor)?),
            Self::Etcd(_) | Self::Coffer(_) | Self::Kine(_) => Ok(false),
        }
    }
}

/// Whether a sample of kine's files is part of an encrypted Secret, and of no object in plaintext.
fn has_sample_of_secret(database: &Kine, auditor: &Auditor) -> io::Result<bool> {
    let mut samples = database.samples()?;
    database.records(&mut |record| {
        let secret = Samples::applies_to(record.value).then(|| auditor.secret(record.key, record.value));
        let secret = secret.flatten();
        let data = secret.iter().filter_map(|secret| secret.get("data")?.as_object()).flatten();
        for (_, value) in data {
            if let Value::Bytes(bytes) = value {
                samples.compare(bytes.expose());
            }
        }
    })?;
    if samples.has_match() {
        database.records(&mut |record| {
            if !record.value.starts_with(ENCRYPTED_PREFIX) {
                samples.explain(record.value);
            }
        })?;
    }
    Ok(samples.has_match())
}
