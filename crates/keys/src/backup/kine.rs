//! kine's SQLite database, the default store of k3s: one row per revision.
//!
//! SQLite creates files beside a database even to read it, so it only ever opens a private copy.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read, Seek as _};
use std::path::Path;

use coffer_store::snapshot::Record;
use rusqlite::Connection;

use crate::audit::samples::Samples;

/// How many times a database is copied before giving up, if a server keeps checkpointing it.
const ATTEMPTS: usize = 5;
/// The size of the write-ahead log's header, which changes whenever the log starts over.
const LOG_HEADER: u64 = 32;
/// The size of the header that precedes each page in the log.
const FRAME_HEADER: usize = 24;
/// The distance between the samples of a page, and of the space that a page does not use.
const PAGE_DISTANCE: usize = 1024;
const UNUSED_DISTANCE: usize = 128;
/// The size of one read when the files are searched.
const CHUNK: usize = 1 << 20;

/// Selects all rows. A row also contains the value that it replaced, which is selected if its own row was compacted.
const ROWS: &str = "SELECT id, CAST(name AS BLOB), deleted, CAST(value AS BLOB), \
    CASE WHEN NOT EXISTS (SELECT 1 FROM kine AS previous WHERE previous.id = kine.prev_revision) \
    THEN CAST(old_value AS BLOB) END FROM kine";

pub(super) struct Kine {
    connection: Connection,
    /// The copies of the database and of its log. They are closed after the connection, which checkpoints them then.
    files: Vec<File>,
    /// On Windows, the directory of the copy, which cannot be removed while the copy is open.
    _copy: Option<tempfile::TempDir>,
}

impl Kine {
    /// Opens a database with its write-ahead log. A server may be using them.
    pub(super) fn open(path: &Path, scratch: &Path) -> io::Result<Self> {
        let mut log_path = path.canonicalize()?.into_os_string();
        log_path.push("-wal");
        let log = || match File::open(&log_path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            opened => opened.map(Some),
        };

        // A copy stays consistent while the server appends to the log, but not across a checkpoint. That changes the
        // database's modification time or the log's header.
        let checkpoint = || {
            let mut header = Vec::new();
            log()?.map(|log| log.take(LOG_HEADER).read_to_end(&mut header)).transpose()?;
            io::Result::Ok((fs::metadata(path)?.modified()?, header))
        };

        for _ in 0..ATTEMPTS {
            let before = checkpoint()?;
            let opened = Self::from_files(File::open(path)?, log()?, scratch);
            if checkpoint()? == before {
                return opened;
            }
        }
        Err(io::Error::other("the database keeps changing; copy it first with: sqlite3 FILE '.backup COPY'"))
    }

    /// Copies a database and its log into a private directory in `scratch`, opens the copy, and verifies it.
    pub(super) fn from_files(database: File, log: Option<File>, scratch: &Path) -> io::Result<Self> {
        // Except on Windows, the directory is removed on return. The connection keeps its files open.
        let mut builder = tempfile::Builder::new();
        #[cfg(unix)]
        builder.permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700));
        let directory = builder.prefix("coffer-").tempdir_in(scratch)?;
        let path = directory.path().join("db");
        let mut files = Vec::new();
        for (mut original, name) in [(database, "db")].into_iter().chain(log.map(|log| (log, "db-wal"))) {
            let mut copy = File::create_new(directory.path().join(name))?;
            io::copy(&mut original, &mut copy)?;
            files.push(copy);
        }

        let connection = Connection::open(path).map_err(unreadable)?;
        connection
            .execute_batch("PRAGMA locking_mode = EXCLUSIVE; PRAGMA query_only = ON")
            .map_err(unreadable)?;

        let holds =
            |query: &str| connection.query_row(query, [], |row| row.get::<_, bool>(0)).map_err(unreadable);
        if !holds("SELECT count(*) FROM pragma_table_list('kine') WHERE type = 'table'")? {
            return Err(io::Error::other("it is an SQLite database without kine's table"));
        }
        if !holds("SELECT quick_check = 'ok' FROM pragma_quick_check")? {
            return Err(io::Error::other("the SQLite database is damaged"));
        }
        Ok(Self { connection, files, _copy: cfg!(windows).then_some(directory) })
    }

    /// Returns the database and its log, each positioned at its start.
    fn files(&self) -> impl Iterator<Item = io::Result<&File>> {
        self.files.iter().map(|mut file| file.rewind().map(|()| file))
    }

    /// Passes all bytes of the database and of its log to `visit`, in order.
    pub(super) fn file_content(&self, visit: &mut dyn FnMut(&[u8])) -> io::Result<()> {
        for file in self.files() {
            let mut reader = BufReader::with_capacity(CHUNK, file?);
            while let chunk @ [_, ..] = reader.fill_buf()? {
                visit(chunk);
                let length = chunk.len();
                reader.consume(length);
            }
        }
        Ok(())
    }

    /// Samples every page of the database and of its log.
    pub(super) fn samples(&self) -> io::Result<Samples> {
        let page_size: u32 =
            self.connection.query_row("PRAGMA page_size", [], |row| row.get(0)).map_err(unreadable)?;
        let mut samples = Samples::default();
        for (file, (file_header, page_header)) in self.files().zip([(0, 0), (LOG_HEADER, FRAME_HEADER)]) {
            let mut reader = BufReader::with_capacity(CHUNK, file?);
            reader.seek(io::SeekFrom::Start(file_header))?;
            let mut frame = vec![0; page_header + page_size as usize];
            loop {
                match reader.read_exact(&mut frame) {
                    Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => break,
                    read => read?,
                }
                let page = &frame[page_header..];
                samples.add(page, PAGE_DISTANCE);
                unused_parts(page).into_iter().for_each(|part| samples.add(part, UNUSED_DISTANCE));
            }
        }
        Ok(samples)
    }

    pub(super) fn records(&self, visit: &mut dyn FnMut(Record<'_>)) -> io::Result<()> {
        self.rows(visit).map_err(unreadable)
    }

    fn rows(&self, visit: &mut dyn FnMut(Record<'_>)) -> rusqlite::Result<()> {
        let mut statement = self.connection.prepare(ROWS)?;
        let mut rows = statement.query([])?;
        while let Some(row) = rows.next()? {
            let bytes = |column: usize| row.get_ref(column).map(|value| value.as_blob().unwrap_or_default());
            let record = Record {
                revision: row.get(0)?,
                sub: 1,
                key: bytes(1)?,
                deleted: row.get(2)?,
                value: bytes(3)?,
                create_revision: 0,
                version: 0,
                lease: 0,
                page: 0,
            };

            let replaced = bytes(4)?;
            if !replaced.is_empty() {
                visit(Record { sub: 0, deleted: false, value: replaced, ..record });
            }
            visit(record);
        }
        Ok(())
    }
}

/// Returns the parts of a page that can keep what an earlier use has left there. SQLite's "Database File Format"
/// describes the layout.
fn unused_parts(page: &[u8]) -> Vec<&[u8]> {
    let number = |at: usize| Some(usize::from(u16::from_be_bytes(*page.get(at..)?.first_chunk()?)));
    let header = match page {
        // The last overflow page of a value has no successor, and its content may end anywhere.
        [0, 0, 0, 0, ..] => return vec![page],
        // These are the interior pages of a b-tree, and then its leaves.
        [2 | 5, ..] => 12,
        [10 | 13, ..] => 8,
        _ => return Vec::new(),
    };

    // A gap separates the offsets of the cells from the cells.
    let gap = number(3).zip(number(5)).and_then(|(cells, content)| page.get(header + 2 * cells..content));
    // Removed cells form a chain in ascending order. Each begins with the offset of the next, and its own length.
    let first = number(1).filter(|first| 0 < *first);
    let chain = std::iter::successors(first, |at| number(*at).filter(|next| at < next));
    gap.into_iter().chain(chain.filter_map(|at| page.get(at + 4..at + number(at + 2)?))).collect()
}

/// Converts an error and keeps only its code, because SQLite's messages can quote the file's content.
fn unreadable(error: rusqlite::Error) -> io::Error {
    let cause = error.sqlite_error().map_or_else(|| "unexpected columns".to_owned(), ToString::to_string);
    io::Error::other(format!("the SQLite database cannot be read: {cause}"))
}
