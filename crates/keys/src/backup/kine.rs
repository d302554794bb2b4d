//! kine's SQLite database, the default store of k3s: one row per revision.
//!
//! SQLite creates files beside a database even to read it, so it only ever opens a private copy.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

use coffer_store::snapshot::Record;
use rusqlite::Connection;

/// How many times a database is copied before giving up, if a server keeps checkpointing it.
const ATTEMPTS: usize = 5;
/// The size of the write-ahead log's header, which changes whenever the log starts over.
const LOG_HEADER: u64 = 32;

/// Selects all rows. A row also contains the value that it replaced, which is selected if its own row was compacted.
const ROWS: &str = "SELECT id, CAST(name AS BLOB), deleted, CAST(value AS BLOB), \
    CASE WHEN NOT EXISTS (SELECT 1 FROM kine AS previous WHERE previous.id = kine.prev_revision) \
    THEN CAST(old_value AS BLOB) END FROM kine";

pub(super) struct Kine {
    connection: Connection,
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
    pub(super) fn from_files(mut database: File, log: Option<File>, scratch: &Path) -> io::Result<Self> {
        // Except on Windows, the directory is removed on return. The connection keeps its files open.
        let mut builder = tempfile::Builder::new();
        #[cfg(unix)]
        builder.permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700));
        let directory = builder.prefix("coffer-").tempdir_in(scratch)?;
        let path = directory.path().join("db");
        io::copy(&mut database, &mut File::create(&path)?)?;
        if let Some(mut log) = log {
            io::copy(&mut log, &mut File::create(directory.path().join("db-wal"))?)?;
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
        Ok(Self { connection, _copy: cfg!(windows).then_some(directory) })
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

/// Converts an error and keeps only its code, because SQLite's messages can quote the file's content.
fn unreadable(error: rusqlite::Error) -> io::Error {
    let cause = error.sqlite_error().map_or_else(|| "unexpected columns".to_owned(), ToString::to_string);
    io::Error::other(format!("the SQLite database cannot be read: {cause}"))
}
