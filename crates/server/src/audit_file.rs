//! The audit log's file, rotated under kube-apiserver's names: `audit-2026-01-02T03-04-05.000.log`.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use coffer_store::platform::OpenOptionsExt as _;
use coffer_types::time::{Clock, Timestamp};
use flate2::Compression;
use flate2::write::GzEncoder;

const TIME_FORMAT: &str = "%Y-%m-%dT%H-%M-%S%.3f";

/// The limits at which the audit log's file is rotated and its old files, the backups, are deleted. Zero means no
/// limit.
#[derive(Debug, Clone, Copy, Default)]
pub struct Rotation {
    /// The size at which the file is rotated.
    pub max_bytes: u64,
    /// The number of backups to keep.
    pub max_backups: usize,
    /// The age at which a backup is deleted.
    pub max_age: Duration,
    /// Whether backups are compressed with gzip.
    pub compress: bool,
}

/// An open audit log.
pub struct AuditFile {
    file: File,
    backups: Backups,
    clock: Arc<dyn Clock>,
    /// Compresses and deletes backups, so that requests do not wait for it.
    cleanup: Option<JoinHandle<()>>,
}

impl AuditFile {
    /// Opens a file for appending. Pipes, devices and symbolic links are never rotated.
    ///
    /// # Errors
    /// When the file cannot be opened.
    pub fn open(path: &Path, rotation: Rotation, clock: Arc<dyn Clock>) -> io::Result<Self> {
        let file = append(path)?;
        let rotation = if path.symlink_metadata()?.is_file() { rotation } else { Rotation::default() };
        let backups = Backups { log: Path::new(".").join(path), rotation };
        let mut log = Self { file, backups, clock, cleanup: None };
        log.start_cleanup()?;
        Ok(log)
    }

    /// Appends one line. If rotation fails, the line goes to the current file.
    ///
    /// # Errors
    /// When the line was not written.
    pub fn write(&mut self, line: &[u8]) -> io::Result<()> {
        if let Err(error) = self.rotate_if_full(line.len() as u64) {
            tracing::warn!(%error, "cannot rotate the audit log");
        }
        self.file.write_all(line)
    }

    /// Rotates the file if appending `bytes` would exceed its size limit. An empty file is never rotated.
    fn rotate_if_full(&mut self, bytes: u64) -> io::Result<()> {
        let limit = self.backups.rotation.max_bytes;
        let size = if limit == 0 { 0 } else { self.file.metadata()?.len() };
        if size == 0 || size + bytes <= limit {
            return Ok(());
        }

        self.await_cleanup();
        // A backup must sort after the others, even if the clock has not advanced.
        let earliest =
            self.backups.list()?.last().and_then(|(time, _)| time.checked_add(Duration::from_millis(1)).ok());
        let time = self.clock.now().max(earliest.unwrap_or_default());

        if self.backups.log.exists() {
            fs::rename(&self.backups.log, self.backups.path(time))?;
        }
        self.file = append(&self.backups.log)?;
        self.start_cleanup()
    }

    fn start_cleanup(&mut self) -> io::Result<()> {
        let backups = self.backups.clone();
        let now = self.clock.now();
        self.cleanup = Some(std::thread::Builder::new().spawn(move || {
            if let Err(error) = backups.clean(now) {
                tracing::warn!(%error, "cannot compress or delete old audit logs");
            }
        })?);
        Ok(())
    }

    fn await_cleanup(&mut self) {
        drop(self.cleanup.take().map(JoinHandle::join));
    }
}

/// The rotated files of one log, which are stored in the log's directory.
#[derive(Clone)]
struct Backups {
    log: PathBuf,
    rotation: Rotation,
}

impl Backups {
    fn path(&self, time: Timestamp) -> PathBuf {
        let mut name = self.log.file_stem().unwrap_or_default().to_owned();
        name.push(format!("-{}", time.strftime(TIME_FORMAT)));
        self.log.with_file_name(name).with_added_extension(self.log.extension().unwrap_or_default())
    }

    /// Returns the time in a file's name, if the file is a backup of this log.
    fn time(&self, path: &Path) -> Option<Timestamp> {
        let name = path.file_name()?.to_str()?.get(self.log.file_stem()?.len() + 1..)?;
        let (date, time) = name.get(.."2026-01-02T03-04-05.000".len())?.split_once('T')?;
        let time = format!("{date}T{}Z", time.replace('-', ":")).parse().ok()?;
        let plain = self.path(time);
        (path == plain || path == plain.with_added_extension("gz")).then_some(time)
    }

    /// Returns the backups, oldest first.
    fn list(&self) -> io::Result<Vec<(Timestamp, PathBuf)>> {
        let paths = fs::read_dir(self.log.with_file_name(""))?.flatten().map(|entry| entry.path());
        let mut backups = Vec::from_iter(paths.filter_map(|path| Some((self.time(&path)?, path))));
        backups.sort();
        // An interrupted compression leaves two files. The uncompressed one counts.
        backups.dedup_by_key(|(time, _)| *time);
        Ok(backups)
    }

    /// Deletes the backups that exceed the limit on number or age, and compresses the others if that is configured.
    fn clean(&self, now: Timestamp) -> io::Result<()> {
        let Rotation { max_backups, max_age, compress, .. } = self.rotation;
        let oldest = now.checked_sub(max_age).ok().filter(|_| !max_age.is_zero());
        for (newer, (time, path)) in self.list()?.into_iter().rev().enumerate() {
            let is_surplus = max_backups != 0 && max_backups <= newer;
            let is_expired = Some(time) < oldest;
            if is_surplus || is_expired {
                fs::remove_file(path)?;
            } else if compress && path == self.path(time) {
                gzip(&path)?;
            }
        }
        Ok(())
    }
}

fn append(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(0o600).open(path)
}

fn gzip(path: &Path) -> io::Result<()> {
    let target = append(&path.with_added_extension("gz"))?;
    target.set_len(0)?;
    let mut encoder = GzEncoder::new(target, Compression::default());
    io::copy(&mut File::open(path)?, &mut encoder)?;
    encoder.finish()?.sync_all()?;
    fs::remove_file(path)
}
